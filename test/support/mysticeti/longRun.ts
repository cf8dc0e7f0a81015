/**
 * Runs four Mysticeti nodes for many rounds in virtual time, with an outage of one node.
 *
 * The simulator's checkers remember every message, so they would hide a leak in the nodes. This
 * harness connects the production replica nodes and WALs directly, and itself retains nothing.
 */

import { counter, toAddition } from "../../../examples/mysticeti/counter.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { assert } from "../../../src/base/assert.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import { Prng } from "../../../src/base/prng.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import type { CoreParts } from "../../../src/server/node.ts"
import { makeCore } from "../../../src/server/node.ts"
import { Wal } from "../../../src/server/wal/wal.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { SimProofs } from "../../../src/testing/simulator/replica/simProofs.ts"
import { VirtualTime } from "../../../src/testing/simulator/time/virtualTime.ts"
import { getMethodId, type Reply } from "../../../src/wire/messages/message.ts"
import { MemoryDisk } from "../storage/memoryDisk.ts"

const IDS = [1, 2, 3, 4]

class LongRun {
  private readonly time = new VirtualTime()
  private readonly random = new Prng(1)
  private readonly spec = mysticeti(counter).spec
  private readonly proofs = SimProofs.of(this.spec, IDS)!
  private readonly key = this.proofs.makeClientKey("client", this.random)
  private readonly session = this.key.createSession(START_MS)
  private readonly disks = IDS.map(() => new MemoryDisk({ later: (run) => this.later(run) }))
  private readonly nodes = new Map<number, CoreParts>()
  private readonly limits: Limits
  /** The nodes that have replied to the latest call. */
  private readonly replied = new Set<number>()
  private calls = 0
  /** The nodes that have requested part of a snapshot. */
  private readonly fetchers = new Set<number>()

  constructor(limits: Limits) {
    this.limits = limits
    for (const node of IDS) this.start(node)
  }

  start(self: number): void {
    const { time, nodes, limits } = this
    const disk = this.disks[self - 1]!
    const storeId = new Uint8Array(16).fill(self)
    const wal = Wal.open({ disk, limits, init: disk.list().length === 0, storeId, owner: "node" })
    assert(wal instanceof Wal, "failed to open the WAL")
    const ifAlive = (run: () => void) => () => void (nodes.get(self)?.core === core && run())
    const node: CoreParts = makeCore({
      self,
      system: makeQuorumSystem(IDS, "byzantine"),
      protocols: [this.spec],
      limits,
      wal,
      isEffect: () => false,
      keyring: this.proofs.makeKeyring(self, (then) => then()),
      ports: {
        clock: { nowMs: () => START_MS + time.nowMs },
        sendToPeer: (peer, message) =>
          this.later(ifAlive(() => nodes.get(peer)?.core.receive(self, message))),
        sendToClient: (_, reply) => this.onReply(self, reply),
        requestRange: (range) => {
          this.fetchers.add(self)
          const { transfer } = nodes.get(range.peer)!
          this.later(() => node.transfer.handleResult(range.id, transfer.serve(self, range)))
        },
        run: () => {},
        interrupt: () => {},
        report: (type, detail) => assert(type !== "handler_threw", detail),
        halt: (reason) => assert(false, reason),
        wake: () =>
          time.at(
            time.nowMs,
            ifAlive(() => core.drain())
          ),
        wakeAt: (atMs) =>
          time.at(
            Math.max(atMs - START_MS, time.nowMs),
            ifAlive(() => core.handleTimer())
          )
      }
    })
    const { core } = node
    assert(core.boot() === undefined, "failed to replay the WAL")
    for (const [peer, other] of nodes) {
      core.peerUp(peer, `${peer}`)
      other.core.peerUp(self, `${self}`)
    }
    nodes.set(self, node)
    const tick: () => void = ifAlive(() => {
      core.tick()
      time.at(time.nowMs + limits.tickMs, tick)
    })
    this.later(tick)
  }

  stop(node: number): void {
    this.nodes.get(node)!.core.stop()
    this.nodes.delete(node)
    for (const { core } of this.nodes.values()) core.peerDown(node)
  }

  /** Makes one call after another until node 1 has reached `round`. Throws if the group stalls. */
  runTo(round: number): void {
    const { time, replied } = this
    while (this.round < round) {
      const request = this.makeRequest()
      replied.clear()
      // A call completes once f + 1 nodes have executed it. Nodes may reject an attempt.
      for (let attempts = 0; replied.size < 2; attempts++) {
        assert(attempts < 20, "the group has stalled")
        for (const { core } of this.nodes.values()) core.handleClientMessage(1, request, "client")
        const retryAtMs = time.nowMs + 500
        while (replied.size < 2 && time.nowMs < retryAtMs) time.next()
      }
    }
  }

  /** Returns node 1's round and sizes, and the progress of the other nodes. */
  sample() {
    const getMachine = ({ engine }: CoreParts) => [...engine.state.machines.values()][0]!
    const sums = [...this.nodes.values()].map((it) => (getMachine(it).state as { sum: number }).sum)
    const disk = this.disks[0]!
    return {
      round: this.round,
      stateBytes: encodeState(getMachine(this.nodes.get(1)!).protocol.durable).length,
      walBytes: disk.list().reduce((bytes, name) => bytes + disk.read(name).length, 0),
      /** The number of calls that the slowest running node has yet to execute. */
      callsBehind: this.calls - Math.min(...sums),
      fetchers: [...this.fetchers]
    }
  }

  private get round(): number {
    return this.nodes.get(1)!.engine.state.lanes.get("dag")!.lastUsed
  }

  private later(run: () => void): void {
    this.time.at(this.time.nowMs + 1, run)
  }

  private makeRequest() {
    const index = ++this.calls
    const { fullName, input } = this.spec.methods.find(({ name }) => name === "submit")!
    return this.proofs.signRequest(this.key, {
      kind: "request",
      session: this.session,
      index,
      ackedBelow: index,
      method: getMethodId(fullName),
      deadlineMs: 0,
      body: input.encode(toAddition(1))
    })
  }

  private onReply(node: number, { index, code }: Reply): void {
    if (code === undefined && index === this.calls) this.replied.add(node)
  }
}

/**
 * Runs `rounds` rounds, and yields a sample after each tenth of them. Node 4 is down from 30% to
 * 50% of the run. Node 3 is down from 70% to 80%, when no call can complete without node 4.
 *
 * @param logBytes the size of a WAL segment, and the limit on the messages kept for retransmission.
 * The signature cache gets twice as much, so that every bounded structure fills early in the run.
 */
export function* runWithOutages(rounds: number, logBytes: number) {
  const group = new LongRun({
    ...LIMITS,
    logSegmentBytes: logBytes,
    sentLogBytesMax: logBytes,
    verifiedBytesMax: 2 * logBytes
  })
  for (let tenths = 0; tenths < 10; tenths++) {
    if (tenths === 3) group.stop(4)
    if (tenths === 5) group.start(4)
    if (tenths === 7) group.stop(3)
    if (tenths === 8) group.start(3)
    group.runTo((rounds * (tenths + 1)) / 10)
    yield group.sample()
  }
}
