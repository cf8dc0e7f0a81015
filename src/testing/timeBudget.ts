/** Decides when a check must stop, so that it can still report before its test times out. */
import { getCpuMs, getWallMs } from "./simulator/time/cpuMs.ts"

/** The shares of a test's remaining time at which the search, the shrinking and all runs end. */
const [SEARCH_SHARE, SHRINK_SHARE, RUNS_SHARE] = [0.7, 0.8, 0.9]

export const TIMEOUT_HINT =
  "Warning: the check stopped early to fit the test's timeout; raise the timeout to check more."

interface VitestWorker {
  readonly current?: {
    readonly timeout?: number
    readonly result?: { readonly startTime?: number }
  }
}

/** Returns the milliseconds until the running Vitest test times out. Other runners do not tell. */
const getTestMsLeft = (): number => {
  const { current } = (Reflect.get(globalThis, "__vitest_worker__") ?? {}) as VitestWorker
  const { timeout = 0, result: { startTime } = {} } = current ?? {}
  // A repeated test keeps the start time of its first attempt.
  const leftMs = timeout > 0 && startTime ? startTime + timeout - getWallMs() : 0
  return leftMs > 0 ? leftMs : Number.POSITIVE_INFINITY
}

export class TimeBudget {
  private readonly startMs = getWallMs()
  private readonly testMs = getTestMsLeft()
  private readonly endCpuMs: number

  constructor(cpuSecondsMax: number) {
    this.endCpuMs = getCpuMs() + 1000 * cpuSecondsMax
  }

  readonly isTestEnding = (): boolean => this.hasUsed(SEARCH_SHARE)
  readonly isCpuSpent = (): boolean => getCpuMs() >= this.endCpuMs
  readonly isSpent = (): boolean => this.isTestEnding() || this.isCpuSpent()
  readonly mustStopShrinking = (): boolean => this.hasUsed(SHRINK_SHARE)
  readonly mustReport = (): boolean => this.hasUsed(RUNS_SHARE)

  private hasUsed(share: number): boolean {
    return getWallMs() - this.startMs >= share * this.testMs
  }
}
