/** Runs the scripts and model checks of the benchmark's rare bugs, with and without each bug. */
import { expect, it } from "vitest"
import { listBugs, loadSuite } from "./suites.ts"

const scripted = (await listBugs()).filter((bug) => bug.counterexample !== undefined)

it("only rare bugs have a counterexample", () => {
  expect(scripted.filter((bug) => !bug.isRare).map((bug) => bug.name)).toEqual([])
})

for (const { name, suite, edits, violation, counterexample } of scripted) {
  it(`its counterexample shows ${name}`, async () => {
    const { bugs } = await loadSuite(suite, edits)
    expect(await bugs[name]!.counterexample!()).toMatch(violation)
  })

  it(`its counterexample shows nothing without ${name}`, async () => {
    expect(await counterexample!()).toBeUndefined()
  })
}
