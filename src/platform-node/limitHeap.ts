/**
 * Sizes V8's heap, for programs that own their process.
 *
 * Under sustained load, V8's defaults give 25 MiB of live objects a heap of about 250 MiB. A fixed
 * limit costs about 30% of the throughput with 1,024 calls in flight, so the limits here adapt.
 * Library code must not call this, because it runs inside other people's programs.
 */
import * as nodeModule from "node:module"
import { PerformanceObserver } from "node:perf_hooks"
import { getHeapSpaceStatistics, setFlagsFromString } from "node:v8"

/** The size to which each half of the young generation may always grow. */
const SEMI_SPACE_BYTES = 8 * 2 ** 20
/** While collections take more than this share of the time, V8 sizes the heap as it likes. */
const PAUSED_SHARE_MAX = 0.06
const WINDOW_MS = 1_000
/** How much the old generation may grow between two full collections. V8 allows up to 300%. */
const GROWTH_PERCENT = 50

const isSmall = (): boolean => {
  const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === "new_space")
  return !young || young.space_used_size + young.space_available_size <= SEMI_SPACE_BYTES / 2
}

/** Does nothing in Bun or Deno, or if the user has passed one of V8's flags for this purpose. */
export const limitHeap = (): void => {
  const flags = `${process.execArgv} ${process.env["NODE_OPTIONS"]}`
  if (/semi.space|heap.growing/.test(flags) || "Bun" in globalThis || "Deno" in globalThis) return
  // V8 rejects cached code that was saved while its flags differed from those at startup.
  nodeModule.flushCompileCache()
  let [startMs, pausedMs, isSlowed, applied] = [performance.now(), 0, false, ""]
  // V8 reads `--max-semi-space-size` only at startup, but reads the growth factor each time that it
  // grows the young generation.
  const adjust = (): void => {
    const nowMs = performance.now()
    if (nowMs >= startMs + WINDOW_MS) {
      isSlowed = pausedMs > PAUSED_SHARE_MAX * (nowMs - startMs)
      ;[startMs, pausedMs] = [nowMs, 0]
    }
    const factor = isSlowed || isSmall() ? 2 : 1
    const percent = isSlowed ? 0 : GROWTH_PERCENT
    const next = `--semi-space-growth-factor=${factor} --heap-growing-percent=${percent}`
    if (next !== applied) setFlagsFromString(next)
    applied = next
  }
  adjust()
  new PerformanceObserver((collections) => {
    for (const { duration } of collections.getEntries()) pausedMs += duration
    adjust()
  }).observe({ entryTypes: ["gc"] })
}
