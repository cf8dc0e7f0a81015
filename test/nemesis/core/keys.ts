/** The keys and the check that the key-value workloads share. */
import { linearizable, Models, type Operation } from "quorate/testing"
import type { Prng } from "../../../src/base/prng.ts"

/** Clients move to new keys at this interval, because long key histories are slow to check. */
const KEY_LIFETIME_MS = 3_000
const KEYS = 5

/** Picks one of the current keys, and adds it to `used`. */
export const pickKey = (random: Prng, used: Set<string>): string => {
  const key = `${Math.floor(performance.now() / KEY_LIFETIME_MS)}-${random.below(KEYS)}`
  used.add(key)
  return key
}

/** Explains why a key-value history is not linearizable, or returns `undefined` if it is. */
export const findMapAnomaly = (history: ReadonlyArray<Operation>): string | undefined => {
  const verdict = linearizable(history, Models.map())
  return verdict.holds ? undefined : `the history is ${verdict.reason}`
}
