/** Runs in each node of the `kv` scenario before its program. */
import { LIMITS } from "../../../src/base/limits.ts"

// Each membership change starts a new epoch, and the old epoch keeps running for `epochLingerMs`.
// Only a few epochs may run at once, so the default period would block this scenario's rapid
// sequence of member replacements.
Object.assign(LIMITS, { epochLingerMs: 2_000 })
