/** Tests when a node that is behind a stable checkpoint fetches its snapshot. */
import { describe, expect, it } from "vitest"
import { makeLedger, put } from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { LIMITS } from "../../../base/limits.ts"
import { addCheckpointPhases } from "../../../protocol/checkpointPhases.ts"

const spec = addCheckpointPhases(
  makeLedger(({ apply }) => apply({ value: "a" }), {}, { onCheckpoint: () => [] })
)
const WINDOW = 8
/** The time between two checks for a small snapshot, rounded up. */
const CHECK_MS = 251

/** Only node 3 runs. The test plays its peers. */
class Laggard extends SteppedGroup {
  constructor(stable: number, length?: number) {
    super(spec, 3, "crash")
    this.stabilize(stable, length)
    this.countFetchesAfter(0)
  }
  stabilize(index: number, length = 1): void {
    const [digest, position] = [this.snapshot(1).digest, new Uint8Array()]
    const at = { lane: "checkpoints", round: index, signature: new Uint8Array(64) }
    for (const from of [1, 2])
      this.send(from, 3, "checkpoint", { index, digest, length, position }, at)
  }
  applyNext(): void {
    const slot = this.engines.get(3)!.status.applied["slots"]! + 1
    this.call(3, put(slot, { slot }))
  }
  countFetchesAfter(ms: number): number {
    this.atMs += ms
    this.input(3, { kind: "tick" })
    return this.outputs.filter(({ output }) => output.kind === "fetch").length
  }
}

describe("a node that is behind a stable checkpoint", () => {
  it.each([
    ["fetches it if it is more than one window ahead", WINDOW + 1, 1],
    ["does not fetch it if it is within one window", WINDOW, 0]
  ])("and applies indexes without reducing its lag %s", (_, lag, fetches) => {
    const group = new Laggard(lag)
    group.applyNext()
    group.stabilize(lag + 1)
    expect(group.countFetchesAfter(CHECK_MS)).toBe(fetches)
  })

  it("does not fetch a distant checkpoint while it reduces its lag, until a deadline", () => {
    const group = new Laggard(4 * WINDOW)
    const fetches = [1, 2].map(() => {
      group.applyNext()
      return group.countFetchesAfter(CHECK_MS)
    })
    expect(fetches).toEqual([0, 1])
  })

  it("fetches a checkpoint within one window if it applied no index since the last check", () => {
    const group = new Laggard(1)
    expect([CHECK_MS - 1, 1].map((ms) => group.countFetchesAfter(ms))).toEqual([0, 1])
  })

  it("fetches a large checkpoint only after a pause of a quarter of its transfer", () => {
    const group = new Laggard(1, 4 * LIMITS.fetchBytesPerSecond)
    expect([CHECK_MS + 998, 1].map((ms) => group.countFetchesAfter(ms))).toEqual([0, 1])
  })

  it.each([
    ["does not count a transfer as closing in", 0, 2],
    ["counts the indexes that it applies after a transfer as closing in", 1, 1]
  ])("%s", (_, indexes, fetches) => {
    const group = new Laggard(20)
    group.countFetchesAfter(CHECK_MS)
    group.stabilize(24)
    group.countFetchesAfter(CHECK_MS)
    group.endFetch(3, group.snapshot(1).bytes)
    if (indexes > 0) group.applyNext()
    expect(group.countFetchesAfter(CHECK_MS)).toBe(fetches)
  })
})
