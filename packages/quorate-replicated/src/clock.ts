/** The real-time timers that replicas and remote clients use. */
import { setTimeout as sleep } from "node:timers/promises"

const PAUSE_MS = 20
/** About 25 days. Node.js would fire a longer timer at once. */
const DELAY_MS_MAX = 2 ** 31 - 1

export const pause = (): Promise<void> => sleep(PAUSE_MS)

/** Calls `onTimeout` after `ms` milliseconds. Returns a function that cancels the timer. */
export const startTimer = (ms: number, onTimeout: () => void): (() => void) => {
  const timer = setTimeout(onTimeout, Math.min(ms, DELAY_MS_MAX))
  return () => clearTimeout(timer)
}
