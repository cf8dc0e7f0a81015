/** During a member's long outage, its peers must not slow down or buffer without bound. */
import { describe, expect, it } from "vitest"
import type { Engine } from "../../src/server/engine/engine.ts"
import type { ScriptContext } from "../../src/testing/internal.ts"
import {
  BRACHA,
  type Group,
  getSnapshot,
  isolate,
  meanLatencyMs,
  neverTruncate,
  PAXOS,
  runWatched,
  TINY_LIMITS,
  truncateSilently,
  type WatchedRun
} from "./instrumentedRun.ts"

const [LEFT_MS, BACK_MS, END_MS] = [2_000, 12_000, 24_000]
const LOAD = {
  clients: 4,
  callsPerClient: 170,
  behavior: { ...BRACHA.behavior, gapMsMax: 260, openMax: 4 },
  scriptMs: END_MS,
  limits: TINY_LIMITS
} as const
/** The approximate number of bytes that a node sends per call. */
const CALL_BYTES = 300

/** Partitions one member, and later a second, so that quorums must include the first member. */
const runWithOutage = (group: Group, plant?: (engine: Engine) => void): WatchedRun => {
  const script = (parts: ScriptContext): void => {
    const { time } = parts.world
    time.after(LEFT_MS, () => isolate(parts, group.nodes, BACK_MS - LEFT_MS))
    time.after(BACK_MS + 5_000, () => isolate(parts, group.nodes - 1, 5_000))
  }
  return runWatched({ ...group, ...LOAD, seed: 1 }, script, plant)
}

const check = ({ run, events, sentBytes }: WatchedRun): void => {
  expect(run.failure).toBeUndefined()
  const { calls } = run.checkers
  expect(calls.every((call) => call.result?.ok)).toBe(true)
  // The missed messages would fill the sent log several times over.
  const missed = calls.filter((call) => call.calledMs > LEFT_MS && call.calledMs < BACK_MS)
  expect(missed.length * CALL_BYTES).toBeGreaterThan(5 * TINY_LIMITS.sentLogBytesMax)
  // The log can exceed its limit, because pending calls still send after new calls are rejected.
  for (const bytes of sentBytes.values())
    expect(bytes).toBeLessThan(1.25 * TINY_LIMITS.sentLogBytesMax)
  // Latency must not grow during the outage. Each mean covers about 50 calls.
  const first = meanLatencyMs(run, LEFT_MS, LEFT_MS + 5_000)
  expect(meanLatencyMs(run, BACK_MS - 5_000, BACK_MS)).toBeLessThan(1.5 * first)
  const away = run.nodes.at(-1)!.node
  expect(events.get(away)!.truncated).toBeGreaterThan(0)
  // These calls need the recovered member, because the second member is partitioned.
  const late = calls.filter((c) => c.calledMs > BACK_MS + 5_500 && c.endedMs < BACK_MS + 9_500)
  expect(late.length).toBeGreaterThan(10)
}

describe("an outage that outlasts the peers' sent logs", () => {
  it("leaves the peers fast and their memory bounded, and the member rejoins", () => {
    check(runWithOutage(BRACHA))
  })

  it("makes a Paxos member learn that it is lagging and install a snapshot", () => {
    const result = runWithOutage(PAXOS)
    check(result)
    const { installed, lagging } = result.events.get(3)!
    expect(installed).toBeGreaterThan(0)
    expect(lagging).toBeGreaterThan(0)
    const [first, , away3] = result.run.nodes.map(getSnapshot)
    expect(away3).toEqual(first)
  })

  it("marks the member as lagging only until it has caught up", () => {
    const { run, events } = runWithOutage(PAXOS)
    expect(events.get(3)!.wasLagging).toBe(true)
    expect(run.nodes.map(({ running }) => running!.engine.status.isLagging)).toEqual([
      false,
      false,
      false
    ])
  })

  it.each<[string, Group, (engine: Engine) => void]>([
    ["a sent log that is never truncated", BRACHA, neverTruncate],
    ["a truncation that is not announced to peers", PAXOS, truncateSilently]
  ])("exposes the injected bug of %s", (_, group, plant) => {
    const result = runWithOutage(group, plant)
    expect(() => check(result)).toThrow("expected")
  })
})
