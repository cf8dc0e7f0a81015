/** Checks Vitest's output for a failed check, using a generated project's configuration. */
import { spawnSync } from "node:child_process"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { makeTempDir } from "../support/processes/program.ts"

const CONFIG = `
import template from "${ROOT}/packages/create-quorate/files/common/vitest.config.js"
const fromSource = {
  execArgv: ["--conditions=quorate-source"],
  experimental: { viteModuleRunner: false, nodeLoader: false }
}
export default { test: { ...template.test, ...fromSource } }
`

const TESTS = `
import { it } from "${import.meta.resolve("@effect/vitest")}"
import { ModelChecker, Simulation } from "${ROOT}/src/testing/index.ts"
import { WeakBroadcast } from "${ROOT}/test/support/protocols/buggyBroadcast.ts"

const options = { nodes: 4, byzantine: [4], calls: { broadcast: [{ text: "a" }] } }
const fails = (name) => (run) => ({
  holds: run.replies("broadcast").length === 0,
  reason: "planted in the " + name
})

it.effect("one", () => Simulation.check(WeakBroadcast, options, fails("simulator")))
it.effect("two", () => ModelChecker.check(WeakBroadcast, options, fails("model checker")))
`

it("Vitest prints the report of each failed check once", () => {
  const directory = makeTempDir()
  writeFileSync(join(directory, "vitest.config.mjs"), CONFIG)
  writeFileSync(join(directory, "checks.test.mjs"), TESTS)
  const vitest = join(ROOT, "node_modules/vitest/vitest.mjs")
  const { stdout, stderr } = spawnSync(process.execPath, [vitest, "run", "--reporter=default"], {
    cwd: directory,
    encoding: "utf8"
  })
  const output = stdout + stderr
  const counts = ["planted in the simulator", "Shortest counterexample"].map(
    (text) => output.split(text).length - 1
  )
  expect(counts, output).toEqual([1, 1])
})
