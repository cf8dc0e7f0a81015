/** Searches for bugs in Quorate itself, which the bug benchmark does not include. */
import { expect, it } from "vitest"
import { findKnownSeed } from "../support/seeds.ts"
import type { Edits } from "./bug.ts"
import { SIMULATIONS } from "./frameworkSimulations.ts"
import { importWithEdits } from "./inject.ts"

/** Each search usually needs about 20 runs. */
const RUNS_MAX = 400

it.each<[string, keyof typeof SIMULATIONS, Edits, RegExp]>([
  [
    "a WAL checkpoint that omits the pending Effects",
    "approval",
    {
      "src/server/engine/restart.ts": [
        ["for (const entry of state.pendingEffects.entries) entries.push(entry)", ""]
      ]
    },
    /a restart forgot|Effect .* never succeeded/
  ],
  [
    "an epoch that opens before its initial state is durable",
    "members",
    {
      "src/server/membership/membership.ts": [
        ["if (this.ports.getNode(plan.number)?.core.isDurable !== true) return", ""]
      ]
    },
    /failed to start: .* initial state/
  ]
])("the default simulation finds %s", async (bug, name, edits, violation) => {
  const buggy = await importWithEdits(new URL("frameworkSimulations.ts", import.meta.url), edits)
  const seed = findKnownSeed(`the failure of ${bug}`, RUNS_MAX, (seed) =>
    violation.test(buggy.SIMULATIONS[name](seed) ?? "")
  )
  expect(SIMULATIONS[name](seed), `seed ${seed} without the bug`).toBeUndefined()
})
