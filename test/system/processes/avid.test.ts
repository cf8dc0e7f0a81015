/** Follows the commands in the AVID example's README. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

const EXAMPLE = "examples/avid"
const [keygen, server, client] = readScripts(EXAMPLE)

it("AVID disperses 500 kB among four processes, and again after one is killed", async () => {
  const run = await makeTerminal(EXAMPLE)
  expect(await run(keygen!).ended).toMatchObject({ code: 0 })
  const nodes = [1, 2, 3, 4].map((id) => run(server!.replace(/N$/m, `${id}`)))
  await waitUntilListening(nodes)
  const success = { code: 0, stdout: expect.stringContaining("reconstructed all 500000 bytes") }
  expect(await run(client!).ended).toMatchObject(success)
  await nodes[1]!.stop("SIGKILL")
  expect(await run(client!).ended).toMatchObject(success)
})
