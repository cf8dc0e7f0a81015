import { expect, it } from "vitest"
import { findBottlenecks } from "./bottlenecks.ts"
import { getTuning } from "./plan.ts"

const POINT = { system: "a", nodes: 4, payloadBytes: 16, fault: "none" } as const
const TRAITS = { proposers: "one", hasTimers: true } as const
const MEASURED = { maxUs: 9_000, slowestErrorMs: 0, sizes: [[99, 10]], longestGapMs: 5 } as const
const STALLED = { longestGapMs: 1_000, maxUs: 1_200_000 }

it.each<[object, ...Array<string>]>([
  [{}],
  [{ sizes: [[100, 10]] }, "batches full"],
  [{ sizes: [[100, 10]], inflight: 100 }],
  [{ sizes: [[100, 1], ...MEASURED.sizes] }],
  [{ sizes: [[200, 10]], proposers: "all" }],
  [{ sizes: [[300, 10]], proposers: "all" }, "batches full"],
  [{ slowestErrorMs: 20 }],
  [{ slowestErrorMs: 4_999 }, "deadline reached"],
  [STALLED, "timeout reached"],
  [{ ...STALLED, maxUs: 9_000 }],
  [{ ...STALLED, fault: "crash" }],
  [{ ...STALLED, hasTimers: false }]
])("findBottlenecks warns only of a setting that limits a run with %j", (change, ...warnings) => {
  const run = { ...POINT, ...getTuning({ batchMax: 100 }), ...TRAITS, ...MEASURED, ...change }
  expect(findBottlenecks(run, run, run, [run]).warnings).toEqual(warnings)
})
