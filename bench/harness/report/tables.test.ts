import { expect, it } from "vitest"
import { toJson } from "../host/rpc.ts"
import { formatResultsCsv, type Result } from "../results.ts"
import { listRatios, listResults } from "./tables.ts"

const POINT = { nodes: 3, inflight: 1, payloadBytes: 16, fault: "none" }
const makeRuns = (system: string, rates: ReadonlyArray<number>) =>
  rates.map((opsPerSec, i) => ({ ...POINT, system, opsPerSec, repetition: i + 1 }) as Result)

it("listRatios divides the runs of each repetition, and not the medians", () => {
  const results = [...makeRuns("b", [1, 10, 4]), ...makeRuns("a", [3, 20, 20])]
  expect(listRatios(results, "a")[1]).toEqual(["a / b", "3", "1 in flight", "16 bytes", "3 (2–5)"])
})

it("an infinite latency survives JSON, and counts in the median of the runs and in CSV", () => {
  const empty = { warnings: [], machines: [] }
  const runs = [1_000, Infinity, Infinity].map((p50Us) => ({ ...POINT, ...empty, p50Us }))
  const results: ReadonlyArray<Result> = JSON.parse(toJson(runs))
  expect(listResults(results)[1]).toContain("∞ (1–∞)")
  expect(formatResultsCsv(results)).toContain(",Infinity,")
})
