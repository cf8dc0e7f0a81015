/** Clocks and random values of a real process. */
import type { Clock } from "../../base/ports.ts"

export const randomBytes = (length: number): Uint8Array =>
  globalThis.crypto.getRandomValues(new Uint8Array(length))

/** Returns a whole number from 0 to `most` - 1. */
export const randomInt = (most: number): number => Math.floor(Math.random() * most)

/**
 * The time of day when the process started, and what has passed since. So nothing stands still or
 * is too early if somebody sets the machine's clock.
 */
export const makeClock = (): Clock => {
  const { timeOrigin } = performance
  return { nowMs: () => Math.floor(timeOrigin + performance.now()) }
}
