/** Calls succeed even if the machines' clocks differ by minutes or years. */

import { assert, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { BYZANTINE } from "../../support/groupFiles.ts"
import {
  CLIENT,
  KV,
  ProcessGroup,
  SERVER,
  waitUntilListening
} from "../../support/processes/processGroup.ts"
import { type Program, type ProgramOptions, runSource } from "../../support/processes/program.ts"

const MINUTE_MS = 60_000
const YEAR_MS = 365 * 24 * 60 * MINUTE_MS

/** Runs a program with its clock shifted forward by `aheadMs`. */
const runAhead = (
  aheadMs: number,
  program: string,
  args: ReadonlyArray<string>,
  options: ProgramOptions
): Program => {
  const text = `
    const { now } = Date
    const { timeOrigin } = performance
    Date.now = () => now() + ${aheadMs}
    Object.defineProperty(performance, "timeOrigin", { value: timeOrigin + ${aheadMs} })`
  const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(text)}` }
  return runSource(program, args, { ...options, env })
}

it.each([
  ["5 minutes", 5 * MINUTE_MS],
  ["20 years", 20 * YEAR_MS]
])("commands succeed with the leader's clock %s behind and the client's ahead", async (_, ms) => {
  const { folder: cwd } = await ProcessGroup.make({ durable: true })
  const servers: Array<Program> = []
  for (const [id, aheadMs] of [-ms, 0, 0].entries()) {
    const args = [
      "serve",
      "--group",
      "group.json",
      "--id",
      `${id + 1}`,
      "--data-dir",
      `data-${id + 1}`
    ]
    servers.push(runAhead(aheadMs, KV, args, { cwd }))
  }
  await waitUntilListening(servers)
  const input = "put a 1\nget a\n"
  const client = runAhead(ms, KV, ["shell"], { cwd, input })
  const { code, stdout } = await client.ended
  assert.deepEqual([code, stdout], [0, "ok\n1\n"])
})

it("a non-durable group delivers a broadcast when all four clocks disagree", async () => {
  const { folder: cwd } = await ProcessGroup.make(BYZANTINE)
  const clocks = [-YEAR_MS, -5 * MINUTE_MS, 0, YEAR_MS]
  await waitUntilListening(
    clocks.map((aheadMs, i) => runAhead(aheadMs, SERVER, [`${i + 1}`], { cwd }))
  )
  // Until the nodes agree on the cluster time, two of them may reject the client's session.
  await eventually(async () => {
    const { code, stdout, stderr } = await runAhead(5 * MINUTE_MS, CLIENT, [], { cwd }).ended
    assert.match(stdout, /: hello$/m, stderr)
    assert.equal(code, 0)
  })
})
