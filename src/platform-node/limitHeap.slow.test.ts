import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"

/**
 * Returns the median size in MiB of the young generation while many objects survive in it. A single
 * sample would not do, because V8 exceeds the capacity while it marks the old generation.
 * @param turnMs how far the clock advances in each turn, which sets the collections' share of time
 */
const measureYoungGeneration = (turnMs: number, ...flags: ReadonlyArray<string>): number => {
  const script = `import { getHeapSpaceStatistics } from "node:v8"
    import { limitHeap } from ${JSON.stringify(import.meta.resolve("./limitHeap.ts"))}
    let turn = 0
    performance.now = () => turn * ${turnMs}
    limitHeap()
    const sizes = []
    for (const survivors = []; turn < 2_000; turn++) {
      survivors[turn % 200] = Array.from({ length: 8_000 }, (_, i) => ({ i }))
      await new Promise(setImmediate)
      sizes.push(getHeapSpaceStatistics().find((it) => it.space_name === "new_space").space_size)
    }
    console.log(sizes.slice(1_000).sort((a, b) => a - b)[500])`
  const args = [...flags, "--input-type=module", "--eval", script]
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
