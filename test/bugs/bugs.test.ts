/** Searches for the bugs of the benchmark that the default simulation usually finds quickly. */
import { expect, it } from "vitest"
import { findKnownSeed } from "../support/seeds.ts"
import { USUAL_RUNS_MAX } from "./bug.ts"
import { listBugs, loadSuite } from "./suites.ts"

/**
 * Every change to the simulator draws new runs. If half of the searches of `USUAL_RUNS_MAX` runs
 * miss a bug, then one in 2^25 searches of this length misses it by chance.
 */
const RUNS_MAX = 25 * USUAL_RUNS_MAX

const bugs = await listBugs()
/** The control runs that have passed. A suite's bugs often fail with the same seed. */
const passed = new Set<string>()

for (const { name, suite, edits, violation } of bugs.filter((bug) => !bug.isRare))
  it(`the default simulation finds ${name}`, async () => {
    const [correct, buggy] = [await loadSuite(suite), await loadSuite(suite, edits)]
    const seed = findKnownSeed(`the failure of ${name}`, RUNS_MAX, (seed) =>
      violation.test(buggy.simulate(seed) ?? "")
    )
    if (passed.has(`${suite} ${seed}`)) return
    expect(correct.simulate(seed), `seed ${seed} without the bug`).toBeUndefined()
    passed.add(`${suite} ${seed}`)
  })

// counterexamples.test.ts applies the edits of the other rare bugs.
for (const { name, suite, edits } of bugs.filter((bug) => bug.isRare && !bug.counterexample))
  it(`the edits of ${name} apply`, async () => {
    await expect(loadSuite(suite, edits)).resolves.toHaveProperty(["bugs", name])
  })
