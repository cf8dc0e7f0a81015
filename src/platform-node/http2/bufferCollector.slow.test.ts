import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"

/** Allocates 256 MiB of buffers in a new process, and prints what the application can observe. */
const makeScript = (recordedBytes: number, frameBytes = 2 ** 20) => `
  import { GCProfiler, getHeapStatistics } from "node:v8"
  import { runInNewContext } from "node:vm"
  import { recordLargeFrame } from "${new URL("bufferCollector.ts", import.meta.url)}"
  const profiler = new GCProfiler()
  profiler.start()
  let peakMiB = 0
  for (let i = 0; i < 2 ** 28 / ${frameBytes}; i++) {
    globalThis.frame = new Uint8Array(${frameBytes})
    recordLargeFrame(${recordedBytes})
    peakMiB = Math.max(peakMiB, getHeapStatistics().external_memory / 2 ** 20)
    await new Promise(setImmediate)
  }
  const full = profiler.stop().statistics.filter((it) => it.gcType === "MarkSweepCompact").length
  console.log(JSON.stringify({ full, peakMiB, gc: [typeof gc, runInNewContext("typeof gc")] }))`

const run = (recordedBytes: number, ...flags: ReadonlyArray<string>) => {
  // These flags remove the other causes of full collections: slow sweeping, a tiny heap and timers.
  const steady = ["--single-threaded-gc", "--initial-old-space-size=512", "--no-memory-reducer"]
  const args = [...flags, ...steady, "--input-type=module"]
  const input = makeScript(recordedBytes)
  return JSON.parse(execFileSync(process.execPath, args, { input, encoding: "utf8" }))
}

it("recordLargeFrame prevents full collections without exposing gc", () => {
  expect(run(0).full).toBeGreaterThan(0)
  expect(run(2 ** 20)).toMatchObject({ full: 0, gc: ["undefined", "undefined"] })
})

it("recordLargeFrame leaves --expose-gc on if the application has set it", () => {
  expect(run(2 ** 20, "--expose-gc")).toMatchObject({ full: 0, gc: ["function", "function"] })
})

it("recordLargeFrame frees the buffers of a small heap early, without a full collection", () => {
  // These are the sizes that `limitHeap` sets. They take effect at the first full collection.
  const sizes = ["--heap-growing-percent=50", "--min-semi-space-size=8", "--expose-gc"]
  const args = [...sizes, "--single-threaded-gc", "--no-memory-reducer", "--input-type=module"]
  const runSmall = (recordedBytes: number) => {
    const input = `gc()\n${makeScript(recordedBytes, 2 ** 14)}`
    return JSON.parse(execFileSync(process.execPath, args, { input, encoding: "utf8" }))
  }
  const { full, peakMiB } = runSmall(2 ** 14)
  expect(full).toBe(0)
  expect(peakMiB).toBeLessThan(runSmall(0).peakMiB / 2)
})
