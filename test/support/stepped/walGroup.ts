/**
 * Runs a group of replica cores with real WALs and one message queue per pair of nodes. Disk writes
 * complete during `settle`. In a group that is not durable, nodes have no disks.
 */
import { toHex } from "../../../src/base/bytes.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { checkStoreId } from "../../../src/link/checkHello.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { ReplicaCore } from "../../../src/replica/replicaCore.ts"
import { type StorageProblem, Wal } from "../../../src/replica/wal/wal.ts"
import type { ProtocolSpec } from "../../../src/server/types/protocol.ts"
import type { Hello } from "../../../src/wire/channelHello.ts"
import { decodeLane } from "../../../src/wire/messages/laneKey.ts"
import type { PeerMessage, Reply, Request } from "../../../src/wire/messages/message.ts"
import { SteppedDisk } from "../storage/wal.ts"

const NONE = new Uint8Array(0)
const HELLO: Hello = {
  version: 1,
  group: "demo",
  groupDigest: NONE,
  node: 0,
  clientKey: NONE,
  storeId: NONE,
  incarnation: NONE,
  expiryWatermarkMs: 0,
  receivedSequence: 0,
  clockMs: 0
}

/** One run of a node's process. */
interface Incarnation {
  readonly core: ReplicaCore
  readonly storeId: Uint8Array
}

export class ReplicaCoreGroup {
  readonly ids: ReadonlyArray<NodeId>
  readonly disks = new Map<NodeId, SteppedDisk>()
  readonly replies: Array<{ readonly from: NodeId; readonly reply: Reply }> = []
  /** The links that one side rejected, each with the reason. */
  readonly refused: Array<string> = []
  readonly halted: Array<string> = []
  atMs = 10_000
  private readonly running = new Map<NodeId, Incarnation>()
  private readonly queues = new Map<string, Array<PeerMessage>>()
  /** The protocol of nodes that boot from now on. */
  protocol: ProtocolSpec
  private readonly options: { readonly durable: boolean; readonly limits: Limits }
  /** Byzantine nodes. They run no code, and the test sends messages for them. */
  private readonly faulty: ReadonlyArray<NodeId>
  private boots = 0

  constructor(
    protocol: ProtocolSpec,
    n: number,
    more: { faulty?: ReadonlyArray<NodeId>; durable?: boolean; limits?: Partial<Limits> } = {}
  ) {
    const { faulty = [], durable = true, limits } = more
    this.protocol = protocol
    this.options = { durable, limits: { ...LIMITS, ...limits } }
    this.faulty = faulty
    this.ids = Array.from({ length: n }, (_, i) => i + 1)
    for (const id of this.ids) {
      if (faulty.includes(id)) continue
      if (durable) this.disks.set(id, new SteppedDisk())
      this.boot(id, true)
    }
    for (const a of this.ids) for (const b of this.ids) if (a < b) this.link(a, b)
    this.settle()
  }

  alive(id: NodeId): boolean {
    return this.running.has(id)
  }

  core(id: NodeId): ReplicaCore {
    return this.running.get(id)!.core
  }

  /** Starts a new incarnation on the node's disk. Set `init` for the node's first start. */
  boot(id: NodeId, init = false): StorageProblem | undefined {
    const { durable, limits } = this.options
    // Generate a store ID on every start. A node with a disk keeps its original ID instead.
    const drawn = new Uint8Array(16).fill(++this.boots)
    const disk = this.disks.get(id)
    const log = disk && Wal.open({ disk, limits, init, storeId: drawn, owner: `node ${id}` })
    if (durable && !(log instanceof Wal)) return log
    const storeId = log instanceof Wal ? log.storeId : drawn
    let live = true
    const core = new ReplicaCore({
      self: id,
      system: makeQuorumSystem(this.ids, this.faulty.length > 0 ? "byzantine" : "crash"),
      protocols: [this.protocol],
      limits,
      wal: log instanceof Wal ? log : undefined,
      isEffect: () => false,
      ports: {
        clock: { nowMs: () => this.atMs },
        sendToPeer: (peer, message) => {
          if (live) this.queues.get(`${id}>${peer}`)?.push(message)
        },
        sendToClient: (_, reply) => void this.replies.push({ from: id, reply }),
        run: () => {},
        interrupt: () => {},
        report: () => {},
        halt: (reason) => {
          live = false
          this.halted.push(`${id}: ${reason}`)
        },
        wake: () => {},
        wakeAt: () => {}
      }
    })
    this.running.set(id, { core, storeId })
    return core.boot()
  }

  /** Crashes a node. Messages in flight are lost, but pending disk writes complete. */
  crash(id: NodeId): void {
    for (const other of this.ids) if (other !== id) this.cut(id, other)
    this.disks.get(id)?.settle()
    this.running.delete(id)
  }

  /** Links two nodes. Returns false if either rejects the other because its store ID changed. */
  link(a: NodeId, b: NodeId): boolean {
    if (this.refuses(a, b) || this.refuses(b, a)) return false
    this.queues.set(`${a}>${b}`, [])
    this.queues.set(`${b}>${a}`, [])
    this.running.get(a)?.core.peerUp(b, toHex(this.storeId(b)))
    this.running.get(b)?.core.peerUp(a, toHex(this.storeId(a)))
    return true
  }

  private refuses(a: NodeId, b: NodeId): boolean {
    const first = this.options.durable && this.running.get(a)?.core.engine.storeIds.get(b)
    if (typeof first !== "string") return false
    const goodbye = checkStoreId(first, { ...HELLO, node: b, storeId: this.storeId(b) })
    if (goodbye !== undefined) this.refused.push(`${a} refuses ${b}: ${goodbye.code}`)
    return goodbye !== undefined
  }

  private storeId(id: NodeId): Uint8Array {
    return this.running.get(id)?.storeId ?? new Uint8Array(16).fill(200 + id)
  }

  cut(a: NodeId, b: NodeId): void {
    if (!this.queues.delete(`${a}>${b}`)) return
    this.queues.delete(`${b}>${a}`)
    this.running.get(a)?.core.peerDown(b)
    this.running.get(b)?.core.peerDown(a)
  }

  call(id: NodeId, request: Request): void {
    this.running.get(id)?.core.handleClientMessage(1, request)
  }

  /** Sends a message on behalf of a Byzantine node. */
  sendAs(from: NodeId, to: NodeId, message: PeerMessage): void {
    this.running.get(to)!.core.receive(from, message)
  }

  /** Runs all nodes until no message is left, except those that `only` holds back. */
  settle(only: (from: NodeId, to: NodeId, message: PeerMessage) => boolean = () => true): void {
    for (let moved = true; moved; ) {
      for (const [id, { core }] of this.running) {
        core.tick()
        while (core.drain());
        this.disks.get(id)?.settle()
        core.drain()
      }
      moved = false
      for (const [pair, queue] of this.queues) {
        const [from, to] = pair.split(">").map(Number) as [NodeId, NodeId]
        while (queue[0] !== undefined && only(from, to, queue[0])) {
          this.running.get(to)?.core.receive(from, queue.shift()!)
          if (!this.running.has(to)) queue.length = 0
          moved = true
        }
      }
    }
  }

  answers(): ReadonlyArray<string> {
    return this.replies.map(({ from, reply }) => `${from}: ${reply.code ?? decodeLane(reply.body)}`)
  }
}
