/** Follows the commands in the Mysticeti example's README. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

const EXAMPLE = "examples/mysticeti"
const [keygen, server, client] = readScripts(EXAMPLE)

it("Mysticeti keeps counting while one process after another is killed and restarted", async () => {
  const run = await makeTerminal(EXAMPLE)
  expect(await run(keygen!).ended).toMatchObject({ code: 0 })
  const start = (id: number) => run(server!.replace(/N$/m, `${id}`))
  const nodes = [1, 2, 3, 4].map(start)
  await waitUntilListening(nodes)
  const expectSum = async (sum: number) => {
    const stdout = expect.stringContaining(`the sum is ${sum}`)
    expect(await run(client!).ended).toMatchObject({ code: 0, stdout })
  }
  await expectSum(111)
  await nodes[1]!.stop("SIGKILL")
  await expectSum(222)
  await waitUntilListening([start(2)])
  // From now on, every quorum includes the restarted node.
  await nodes[2]!.stop("SIGKILL")
  await expectSum(333)
})
