import { spawnSync } from "node:child_process"
import { expect, it } from "vitest"
import { Table } from "../../../src/state/Table.ts"
import { CpuLimitError, CpuLimiter, runWithCpuLimit } from "./cpuLimit.ts"
import { runOnDraft } from "./state/draft.ts"
import { indexBy } from "./state/secondaryIndex.ts"

/** Consumes `ms` milliseconds of CPU time. */
const work = (ms: number) => {
  const before = process.threadCpuUsage()
  const usedMs = () => {
    // Most of this loop runs in the kernel.
    const { user, system } = process.threadCpuUsage(before)
    return (user + system) / 1_000
  }
  while (usedMs() < ms);
  return "done"
}
/** Blocks the thread without using CPU time, as if a busy machine had descheduled it. */
const block = () => {
  spawnSync("sleep", ["0.5"])
  return "done"
}

it.each([false, true])("limits CPU time, not wall-clock time (watchdog: %s)", (mayBeEndless) => {
  expect(runWithCpuLimit("add", () => work(50), mayBeEndless)).toBe("done")
  expect(runWithCpuLimit("add", () => block(), mayBeEndless)).toBe("done")
  expect(() => runWithCpuLimit("add", () => work(400), mayBeEndless)).toThrow(CpuLimitError)
})

it.each([false, true])("limits a slow command that throws (watchdog: %s)", (mayBeEndless) => {
  const failAfter = (ms: number) => () => {
    throw new RangeError(work(ms))
  }
  expect(() => runWithCpuLimit("add", failAfter(1), mayBeEndless)).toThrow(RangeError)
  expect(() => runWithCpuLimit("add", failAfter(400), mayBeEndless)).toThrow(CpuLimitError)
})

it("allows more CPU time in a single-replica group, whose leader cannot be deposed", () => {
  expect(
    runWithCpuLimit(
      "add",
      () => work(400),
      true,
      () => true
    )
  ).toBe("done")
})

it("terminates a command that loops forever", () => {
  const endless = () => {
    while (true);
  }
  expect(() => runWithCpuLimit("loop", endless, true)).toThrow(
    'command "loop" exceeded its CPU time limit of 300 ms'
  )
})

it.each([false, true])("excludes the index that a new leader builds (watchdog: %s)", (watched) => {
  const slowIndex = indexBy((_: number) => work(360))
  const state = { jobs: new Table<number>().set("a", 1) }
  const take = () => runOnDraft(state, ({ jobs }) => [...slowIndex(jobs)].length).result
  expect(runWithCpuLimit("take", take, watched)).toBe(1)
})

it("CpuLimiter watches retries, offenders, and all calls while a peer may be blocked", () => {
  const limiter = new CpuLimiter(() => false)
  const isWatched = (name: string, isRetry = false) =>
    limiter.run(name, () => new Error().stack!.includes("runInContext"), isRetry)
  expect(isWatched("add")).toBe(true)
  limiter.mayHaveBlockedPeer = false
  expect([isWatched("add"), isWatched("add", true)]).toEqual([false, true])
  expect(() => limiter.run("slow", () => work(310), false)).toThrow(CpuLimitError)
  expect([isWatched("add"), isWatched("slow")]).toEqual([false, true])
})
