/** Follows the commands in the name registry example's README. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

const EXAMPLE = "examples/names"
const [keygen, server, bind] = readScripts(EXAMPLE)

it("a name belongs to its first client, even after the primary is killed", async () => {
  const run = await makeTerminal(EXAMPLE, 4)
  const call = async (script: string) => (await run(script).ended).stdout
  const bindAsOther = bind!.replace("client-1", "client-2")
  expect((await run(keygen!).ended).code).toBe(0)
  const nodes = [1, 2, 3, 4].map((id) => run(server!.replace(/N$/m, `${id}`)))
  await waitUntilListening(nodes)
  expect(await call(bind!)).toBe("shop: 10.0.0.1\n")

  await nodes[0]!.stop("SIGKILL")
  expect(await call(bindAsOther)).toContain("permission_denied")
  expect(await call(bindAsOther.replace(" 10.0.0.1", ""))).toBe("shop: 10.0.0.1\n")
})
