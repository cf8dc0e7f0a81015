/** Follows the commands in the Simplex example's README. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

const EXAMPLE = "examples/simplex"
const [keygen, server, client] = readScripts(EXAMPLE)

it("four Simplex processes keep their sum while one node after another is down", async () => {
  const run = await makeTerminal(EXAMPLE)
  const start = (id: number) => run(server!.replace(/N$/m, `${id}`))
  const expectSum = async (sum: number) => {
    const success = { code: 0, stdout: expect.stringContaining(`the sum is ${sum}`) }
    expect(await run(client!).ended).toMatchObject(success)
  }
  expect(await run(keygen!).ended).toMatchObject({ code: 0 })
  const nodes = [1, 2, 3, 4].map(start)
  await waitUntilListening(nodes)
  await expectSum(111)
  await nodes[3]!.stop("SIGKILL")
  await expectSum(222)
  await waitUntilListening([start(4)])
  // Every quorum now includes node 4, which must have caught up.
  await nodes[0]!.stop("SIGKILL")
  await expectSum(333)
})
