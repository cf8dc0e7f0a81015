/** Follows the commands in the allreduce example's README. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

const EXAMPLE = "examples/allreduce"
const [setup, server, client] = readScripts(EXAMPLE)

it("allreduce trains bit-identical weights after a worker and the client are killed", async () => {
  const terminal = await makeTerminal(EXAMPLE)
  const run = (command: string, argument: number) =>
    terminal(`${setup}\n${command.replace(/\d+$/, String(argument))}`)
  const workers = [1, 2, 3, 4].map((id) => run(server!, id))
  await waitUntilListening(workers)

  // This client never finishes, so both kills interrupt the training however slow the machine is.
  const first = run(client!, 1_000_000)
  await first.prints(/^step 1: loss 4\.159$/m)
  await workers[2]!.stop("SIGKILL")
  run(server!, 3)
  await first.prints(/^restored worker 3 to step [1-9]/m)
  const reached = (await first.stop("SIGKILL")).stdout.match(/(?<=step )\d+/g)!.map(Number)

  const { code, stdout } = await run(client!, Math.max(...reached) + 2).ended
  expect(stdout.match(/^worker \d: 1048576 weights are bit-identical/gm)).toHaveLength(4)
  expect(Number(stdout.match(/(?<=loss )[\d.]+/g)!.at(-1))).toBeLessThan(4.159)
  expect(stdout.match(/^ {2}worker \d: \d+ \(1\.5\d+x\)$/gm)).toHaveLength(4)
  expect(code).toBe(0)
})
