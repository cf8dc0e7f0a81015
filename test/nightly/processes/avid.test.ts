/** Follows the commands in the AVID example's README. */
import { mkdirSync, symlinkSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { ProcessGroup, waitUntilListening } from "../../support/processes/processGroup.ts"
import { Program } from "../../support/processes/program.ts"

const EXAMPLE = "examples/avid"
const [keygen, server, client] = parseCodeBlocks(readSource(`${EXAMPLE}/README.md`).text)
  .filter(({ language }) => language === "sh")
  .map(({ code }) => code)

/** Returns a function that runs a script in a copy of the repository whose ports are free. */
const makeTerminal = async () => {
  const { nodes, ...settings } = JSON.parse(readSource(`${EXAMPLE}/group.json`).text)
  const { folder } = await ProcessGroup.make({ ...settings, size: nodes.length })
  mkdirSync(join(folder, EXAMPLE), { recursive: true })
  symlinkSync(join(folder, "group.json"), join(folder, EXAMPLE, "group.json"))
  const programs = [`${EXAMPLE}/server.ts`, `${EXAMPLE}/client.ts`]
  for (const path of ["package.json", "node_modules", "apps", ...programs])
    symlinkSync(join(ROOT, path), join(folder, path))
  return (script: string) =>
    new Program("sh", ["-c", script.replace(/^node /m, "exec node ")], { cwd: folder })
}

it("AVID disperses 500 kB among four processes, and again after one is killed", async () => {
  const run = await makeTerminal()
  expect(await run(keygen!).ended).toMatchObject({ code: 0 })
  const nodes = [1, 2, 3, 4].map((id) => run(server!.replace(" N ", ` ${id} `)))
  await waitUntilListening(nodes)
  const success = { code: 0, stdout: expect.stringContaining("reconstructed all 500000 bytes") }
  expect(await run(client!).ended).toMatchObject(success)
  await nodes[1]!.stop("SIGKILL")
  expect(await run(client!).ended).toMatchObject(success)
})
