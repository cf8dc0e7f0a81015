/** The clock of this process, as an instance needs it. */
import { setTimeout as sleep } from "node:timers/promises"

const PAUSE_MS = 20

export const pause = (): Promise<void> => sleep(PAUSE_MS)

/** Calls `late` after so many milliseconds, unless the function that it returns is called. */
export const startTimer = (ms: number, late: () => void): (() => void) => {
  const timer = setTimeout(late, ms)
  return () => clearTimeout(timer)
}
