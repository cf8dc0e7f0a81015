import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"

/**
 * Returns the size in MiB of the young generation after many objects have survived in it.
 * @param turnMs how far the clock advances in each turn, which sets the collections' share of time
 */
const measureYoungGeneration = (turnMs: number, ...flags: ReadonlyArray<string>): number => {
  const script = `import { getHeapSpaceStatistics } from "node:v8"
    import { limitHeap } from ${JSON.stringify(import.meta.resolve("./limitHeap.ts"))}
    let turn = 0
    performance.now = () => turn * ${turnMs}
    limitHeap()
    for (const survivors = []; turn < 2_000; turn++) {
      survivors[turn % 200] = Array.from({ length: 8_000 }, (_, i) => ({ i }))
      await new Promise(setImmediate)
    }
    console.log(getHeapSpaceStatistics().find((it) => it.space_name === "new_space").space_size)`
  // A full collection would resize the young generation, at a time that depends on machine load.
  const args = ["--initial-old-space-size=1024", ...flags, "--input-type=module", "--eval", script]
  return Number(execFileSync(process.execPath, args, { encoding: "utf8" })) / 2 ** 20
}

it("limitHeap stops the young generation at 16 MiB while collections are cheap", () => {
  expect(measureYoungGeneration(10_000)).toBeLessThanOrEqual(16)
})

it("limitHeap lets the young generation grow when collections are expensive", () => {
  expect(measureYoungGeneration(1)).toBeGreaterThan(32)
})

it("limitHeap does nothing if the user has sized the heap", () => {
  expect(measureYoungGeneration(10_000, "--max-semi-space-size=32")).toBeGreaterThan(32)
})
