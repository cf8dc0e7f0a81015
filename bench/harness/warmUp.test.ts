import { expect, it } from "vitest"
import { warmUp } from "./warmUp.ts"

it.each([
  ["is constant", () => 1, true, 8_000],
  ["rises for ten seconds", (ms: number) => Math.min(ms, 10_000), true, 14_000],
  ["doubles every two seconds", (ms: number) => 2 ** (ms / 2_000), false, 48_000],
  ["is zero", () => 0, false, 48_000]
])("warms up a sequential load whose throughput %s", async (_, getRate, isWarm, endMs) => {
  let [calls, ms] = [0, 0]
  const result = await warmUp({ inflight: 1 }, 8, async (afterMs) => {
    ms += afterMs
    return [(calls += afterMs * getRate(ms)), ms]
  })
  expect([result, ms]).toEqual([isWarm, endMs])
})
