/** Runs the scripts and model checks of the benchmark's bugs, with and without each bug. */
import { expect, it } from "vitest"
import { listBugs, loadSuite } from "./suites.ts"

for (const { name, suite, edits, violation, counterexamples = {} } of await listBugs())
  for (const [kind, runWithoutBug] of Object.entries(counterexamples)) {
    it(`${kind} finds ${name}`, async () => {
      const { bugs } = await loadSuite(suite, edits)
      expect(await bugs[name]!.counterexamples![kind]!()).toMatch(violation)
    })

    it(`${kind} finds nothing without ${name}`, async () => {
      expect(await runWithoutBug()).toBeUndefined()
    })
  }
