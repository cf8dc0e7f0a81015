/**
 * A `SteppedGroup` whose engines run inside replica cores with real WALs, for tests in which the
 * order of disk writes matters. Disk writes complete during `settle`.
 */

import { toHex } from "../../../src/base/bytes.ts"
import type { Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { checkStoreId } from "../../../src/link/checkHello.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { makeCore } from "../../../src/server/node.ts"
import type { ReplicaCore } from "../../../src/server/replicaCore.ts"
import { type StorageProblem, Wal } from "../../../src/server/wal/wal.ts"
import type { Hello } from "../../../src/wire/channelHello.ts"
import { SteppedDisk } from "../storage/wal.ts"
import { SteppedGroup, type SteppedInput } from "./steppedGroup.ts"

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

export interface WalGroupOptions {
  /** Byzantine nodes. They run no code, and the test sends messages for them. */
  readonly faulty?: ReadonlyArray<NodeId>
  /** Whether the nodes have disks. Defaults to true. */
  readonly durable?: boolean
  readonly limits?: Partial<Limits>
}

export class WalGroup extends SteppedGroup {
  readonly disks = new Map<NodeId, SteppedDisk>()
  /** The cores of the nodes that are running. */
  readonly cores = new Map<NodeId, ReplicaCore>()
  /** The links that one side rejected, each with the reason. */
  readonly refused: Array<string> = []
  readonly halted: Array<string> = []
  override atMs = 10_000
  private readonly storeIds = new Map<NodeId, Uint8Array>()
  private boots = 0

  constructor(protocol: ProtocolSpec, size: number, options: WalGroupOptions = {}) {
    const { faulty = [], durable = true, limits } = options
    super(protocol, size, faulty.length > 0 ? "byzantine" : "crash", limits, { start: false })
    for (const id of this.ids) {
      this.storeIds.set(id, new Uint8Array(16).fill(200 + id))
      if (faulty.includes(id)) continue
      if (durable) this.disks.set(id, new SteppedDisk())
      this.open(id, true)
    }
    this.linkAll()
    this.settle()
  }

  /** Opens the node's WAL and boots a core from it. Set `init` for the node's first start. */
  open(id: NodeId, init = false): StorageProblem | undefined {
    const { limits, system } = this
    // Generate a store ID on every start. A node with a disk keeps its original ID instead.
    const storeId = new Uint8Array(16).fill(++this.boots)
    const disk = this.disks.get(id)
    const wal = disk && Wal.open({ disk, limits, init, storeId, owner: `node ${id}` })
    if (wal !== undefined && !(wal instanceof Wal)) return wal
    let isLive = true
    const { core, engine } = makeCore({
      self: id,
      system,
      protocols: [this.protocol],
      limits,
      wal,
      isEffect: () => false,
      ports: {
        clock: { nowMs: () => this.atMs },
        sendToPeer: (peer, message) => {
          if (isLive) this.queues.get(`${id}>${peer}`)?.push(message)
        },
        sendToClient: (route, reply) => void this.replies.push({ from: id, route, reply }),
        run: () => {},
        interrupt: () => {},
        report: () => {},
        halt: (reason) => {
          isLive = false
          this.halted.push(`${id}: ${reason}`)
        },
        wake: () => {},
        wakeAt: () => {}
      }
    })
    this.storeIds.set(id, wal?.storeId ?? storeId)
    this.cores.set(id, core)
    this.engines.set(id, engine)
    return core.boot()
  }

  /** Crashes a node. Messages in flight are lost, but pending disk writes complete. */
  crash(id: NodeId): void {
    this.isolate(id)
    this.disks.get(id)?.settle()
    this.cores.delete(id)
    this.engines.delete(id)
  }

  /** Passes an input to the node's core, if the node is running. */
  override input(id: NodeId, input: SteppedInput): void {
    const core = this.cores.get(id)
    if (input.kind === "message") core?.receive(input.from, input.message)
    else if (input.kind === "request") core?.handleClientMessage(input.route, input.request)
    else if (input.kind === "peerUp") core?.peerUp(input.peer, input.storeId)
    else if (input.kind === "peerDown") core?.peerDown(input.peer)
    else throw new Error(`a replica core does not accept the input "${input.kind}"`)
  }

  /** Links two nodes, unless either rejects the other because its store ID changed. */
  override link(one: NodeId, other: NodeId): void {
    if (!this.refuses(one, other) && !this.refuses(other, one)) super.link(one, other)
  }

  override cut(one: NodeId, other: NodeId): void {
    if (this.queues.has(`${one}>${other}`)) super.cut(one, other)
  }

  protected override getStoreId(id: NodeId): string {
    return toHex(this.storeIds.get(id)!)
  }

  protected override tickAll(): void {
    for (const [id, core] of this.cores) {
      core.tick()
      while (core.drain());
      this.disks.get(id)?.settle()
      core.drain()
    }
  }

  private refuses(id: NodeId, peer: NodeId): boolean {
    const known = this.disks.has(id) && this.engines.get(id)?.status.storeIds.get(peer)
    if (typeof known !== "string") return false
    const goodbye = checkStoreId(known, { ...HELLO, node: peer, storeId: this.storeIds.get(peer)! })
    if (goodbye !== undefined) this.refused.push(`${id} refuses ${peer}: ${goodbye.code}`)
    return goodbye !== undefined
  }
}
