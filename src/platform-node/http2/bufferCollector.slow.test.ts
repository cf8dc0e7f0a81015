import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"

/** Allocates 256 MiB of buffers in a new process, and prints what the application can observe. */
const makeScript = (recordedBytes: number) => `
  import { GCProfiler } from "node:v8"
  import { runInNewContext } from "node:vm"
  import { recordLargeFrame } from "${new URL("bufferCollector.ts", import.meta.url)}"
  const profiler = new GCProfiler()
  profiler.start()
  for (let i = 0; i < 256; i++) {
    globalThis.frame = new Uint8Array(2 ** 20)
    recordLargeFrame(${recordedBytes})
    await new Promise(setImmediate)
  }
  const full = profiler.stop().statistics.filter((it) => it.gcType === "MarkSweepCompact").length
  console.log(JSON.stringify({ full, gc: [typeof gc, runInNewContext("typeof gc")] }))`

const run = (recordedBytes: number, ...flags: ReadonlyArray<string>) => {
  // These flags remove the other causes of full collections: slow sweeping, a tiny heap and timers.
  const steady = ["--single-threaded-gc", "--initial-old-space-size=512", "--no-memory-reducer"]
  const args = [...flags, ...steady, "--input-type=module"]
  const input = makeScript(recordedBytes)
  return JSON.parse(execFileSync(process.execPath, args, { input, encoding: "utf8" }))
}

it("recordLargeFrame prevents full collections without exposing gc", () => {
  expect(run(0).full).toBeGreaterThan(0)
  expect(run(2 ** 20)).toEqual({ full: 0, gc: ["undefined", "undefined"] })
})

it("recordLargeFrame leaves --expose-gc on if the application has set it", () => {
  expect(run(2 ** 20, "--expose-gc")).toEqual({ full: 0, gc: ["function", "function"] })
})
