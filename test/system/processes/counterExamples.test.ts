/** Follows the commands in the READMEs of the examples that replicate a counter. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

it.each([
  { example: "examples/simplex", size: 4, hasGroupFile: true },
  { example: "examples/mysticeti", size: 4, hasGroupFile: true },
  { example: "examples/minimmit", size: 6, hasGroupFile: false },
  { example: "examples/honey-badger", size: 4, hasGroupFile: false },
  { example: "examples/alea", size: 4, hasGroupFile: false }
])("$example keeps its sum while one node after another is down", async (test) => {
  const { example, size, hasGroupFile } = test
  const [keygen, server, client] = readScripts(example)
  const run = await makeTerminal(example, hasGroupFile ? undefined : size)
  const start = (id: number) => run(server!.replace(/N$/m, `${id}`))
  const expectSum = async (sum: number) => {
    const success = { code: 0, stdout: expect.stringContaining(`the sum is ${sum}`) }
    expect(await run(client!).ended).toMatchObject(success)
  }
  expect(await run(keygen!).ended).toMatchObject({ code: 0 })
  const nodes = Array.from({ length: size }, (_, i) => start(i + 1))
  await waitUntilListening(nodes)
  await expectSum(111)
  await nodes[3]!.stop("SIGKILL")
  await expectSum(222)
  await waitUntilListening([start(4)])
  // Every decision now needs node 4, which must have caught up.
  await nodes[0]!.stop("SIGKILL")
  await expectSum(333)
})
