import { mkdirSync, symlinkSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { ProcessGroup, waitUntilListening } from "../../support/processes/processGroup.ts"
import { Program } from "../../support/processes/program.ts"

const EXAMPLE = "examples/binary-agreement"
const [keygen, server, client] = parseCodeBlocks(readSource(`${EXAMPLE}/README.md`).text)
  .filter(({ language }) => language === "sh")
  .map(({ code }) => code)

/** Returns a function that runs a script in a copy of the example whose ports are free. */
const makeTerminal = async () => {
  const { nodes, ...settings } = JSON.parse(readSource(`${EXAMPLE}/group.json`).text)
  const { folder } = await ProcessGroup.make({ ...settings, size: nodes.length })
  mkdirSync(join(folder, EXAMPLE), { recursive: true })
  symlinkSync(join(folder, "group.json"), join(folder, EXAMPLE, "group.json"))
  const programs = [`${EXAMPLE}/server.ts`, `${EXAMPLE}/client.ts`]
  for (const path of ["node_modules", "package.json", "apps", ...programs])
    symlinkSync(join(ROOT, path), join(folder, path))
  return (script: string) =>
    new Program("sh", ["-c", script.replace(/^node /m, "exec node ")], { cwd: folder })
}

it("binary agreement decides with BLS coins while nodes are killed and restarted", async () => {
  const run = await makeTerminal()
  const start = (args: string) => run(server!.replace("N --init", args))
  const agree = async (yes: string) => {
    const { stdout } = await run(client!.replace("1 2", yes)).ended
    return /the nodes decided (yes|no)/.exec(stdout)?.[1] ?? stdout
  }
  expect((await run(keygen!).ended).code).toBe(0)
  const nodes = [1, 2, 3, 4].map((id) => start(`${id} --init`))
  await waitUntilListening(nodes)
  expect(await agree("1 2")).toMatch(/^(yes|no)$/)

  await nodes[0]!.stop("SIGKILL")
  expect(await agree("2 3 4")).toBe("yes")

  // Without node 2, every coin needs the share of the restarted node.
  await waitUntilListening([start("1")])
  await nodes[1]!.stop("SIGKILL")
  expect(await agree("")).toBe("no")
})
