import assert from "node:assert/strict"
import { test } from "vitest"
import { shouldPropose } from "./pipelining.ts"

test("shouldPropose pipelines two slots, and up to eight when slots are slow to commit", () => {
  const due = (inFlight: number, sinceMs: number) => shouldPropose(inFlight, 1000, 1000 + sinceMs)
  assert.deepStrictEqual([due(0, 0), due(1, 0), due(2, 0), due(2, 19)], [true, true, false, false])
  assert.deepStrictEqual([due(2, 20), due(7, 20), due(8, 60_000)], [true, true, false])
})
