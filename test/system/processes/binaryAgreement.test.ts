/** Follows the commands in the binary agreement example's README. */
import { expect, it } from "vitest"
import { makeTerminal, readScripts } from "../../support/processes/exampleTerminal.ts"
import { waitUntilListening } from "../../support/processes/processGroup.ts"

const EXAMPLE = "examples/binary-agreement"
const [keygen, server, client] = readScripts(EXAMPLE)

it("binary agreement decides with BLS coins while nodes are killed and restarted", async () => {
  const run = await makeTerminal(EXAMPLE)
  const start = (id: number) => run(server!.replace(/N$/m, `${id}`))
  const agree = async (yes: string) => {
    const { stdout } = await run(client!.replace("1 2", yes)).ended
    return /the nodes decided (yes|no)/.exec(stdout)?.[1] ?? stdout
  }
  expect((await run(keygen!).ended).code).toBe(0)
  const nodes = [1, 2, 3, 4].map(start)
  await waitUntilListening(nodes)
  expect(await agree("1 2")).toMatch(/^(yes|no)$/)

  await nodes[0]!.stop("SIGKILL")
  expect(await agree("2 3 4")).toBe("yes")

  // Without node 2, every coin needs the share of the restarted node.
  await waitUntilListening([start(1)])
  await nodes[1]!.stop("SIGKILL")
  expect(await agree("")).toBe("no")
})
