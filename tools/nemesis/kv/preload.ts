/** Runs in each node of the `kv` scenario before its program. */
import { LIMITS } from "../../../src/base/limits.ts"
import { applyMutant } from "./mutants.ts"

// Only a few epochs may run at once, and the scenario replaces members in quick succession.
Object.assign(LIMITS, { epochLingerMs: 2_000 })

const mutant = process.env["NEMESIS_MUTANT"]
if (mutant !== undefined) await applyMutant(mutant)
