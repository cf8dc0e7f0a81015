/** Tests Paxos failover when the only remaining quorum includes a follower that is lagging. */
import { describe, expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import type { PeerFetch } from "../../../src/server/transfer/download.ts"
import { StateTransfer } from "../../../src/server/transfer/stateTransfer.ts"
import { PaxosGroup, RETAINED_SLOTS } from "../../support/stepped/paxosGroup.ts"

const STEP_MS = 50
const LEADER = 1

/** A group with real downloaders, in which the leader sends only the manifest of its snapshots. */
class TransferGroup extends PaxosGroup {
  isLeaderKilled = false
  private readonly requests: Array<readonly [id: number, request: PeerFetch]> = []
  private handled = 0
  private readonly transfers = this.ids.map(
    (id) =>
      new StateTransfer({
        limits: LIMITS,
        clock: { nowMs: () => this.atMs },
        request: (request) => void this.requests.push([id, request]),
        findCheckpoint: (digest) => this.engines.get(id)!.findCheckpoint(digest),
        deliver: (input) => this.input(id, input)
      })
  )

  /** Returns the time until the condition holds, up to 30 seconds. */
  runUntil(isDone: () => boolean): number {
    let ms = 0
    for (; !isDone() && ms < 30_000; ms += STEP_MS) {
      this.advance(STEP_MS)
      for (const transfer of this.transfers) transfer.tick()
      this.runTransfers()
    }
    return ms
  }

  private runTransfers(): void {
    while (this.handled < this.outputs.length) {
      const { from, output } = this.outputs[this.handled++]!
      const transfer = this.transfers[from - 1]!
      if (output.kind === "offer") transfer.offer(output.protocol, output.blob)
      if (output.kind === "fetch") transfer.start(output)
      if (output.kind === "fetchWaiting") transfer.failIfStuck(output.protocol)
    }
    for (const [id, request] of this.requests.splice(0)) {
      const [transfer, source] = [this.transfers[id - 1]!, this.transfers[request.peer - 1]!]
      if (request.peer !== LEADER || request.manifest)
        transfer.handleResult(request.id, source.serve(id, request))
      else if (this.isLeaderKilled) transfer.handleResult(request.id, { kind: "unreachable" })
    }
  }
}

describe.each([
  [2, 3],
  [3, 2]
])("Paxos, with node %i lagging behind node %i,", (lagging, current) => {
  const makeGroup = (missedSlots: number): TransferGroup => {
    const group = new TransferGroup(3)
    group.put(1)
    group.lost.set(lagging, Number.POSITIVE_INFINITY)
    group.put(missedSlots, [LEADER])
    return group
  }
  const startTransfer = (): TransferGroup => {
    const group = makeGroup(2 * RETAINED_SLOTS)
    group.cut(2, 3)
    group.runUntil(() => group.fetches.length > 0)
    // The load continues, so the other follower's snapshot differs from the leader's.
    group.put(1, [LEADER])
    group.link(2, 3)
    group.settle()
    return group
  }
  /** Returns the time until both followers have applied a slot of the new leader. */
  const failOver = (group: TransferGroup): number => {
    const last = group.applied(current)
    group.isolate(LEADER)
    group.lost.set(lagging, last)
    group.put(1, [2, 3])
    return group.runUntil(() => group.applied(2) > last && group.applied(3) > last)
  }

  it.each(["killed", "paused"])("replaces a leader that is %s during a state transfer", (fault) => {
    const group = startTransfer()
    group.isLeaderKilled = fault === "killed"
    expect(failOver(group)).toBeLessThanOrEqual(1_500)
  })

  it("catches up during the election instead of after another timeout", () => {
    expect(failOver(makeGroup(3))).toBeLessThanOrEqual(1_000)
  })

  it("keeps a healthy leader during a slow state transfer", () => {
    const group = startTransfer()
    const ballot = group.promised(LEADER)
    group.runUntil(() => false)
    for (const id of group.ids) expect(group.promised(id)).toBe(ballot)
  })
})
