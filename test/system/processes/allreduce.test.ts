import { mkdirSync, symlinkSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { ProcessGroup, waitUntilListening } from "../../support/processes/processGroup.ts"
import { Program } from "../../support/processes/program.ts"

const EXAMPLE = "examples/allreduce"
const [setup, server, client] = parseCodeBlocks(readSource(`${EXAMPLE}/README.md`).text)
  .filter(({ language }) => language === "sh")
  .map(({ code }) => code)

/** Returns a function that runs a command in a copy of the example whose ports are free. */
const makeTerminal = async () => {
  const shipped = JSON.parse(readSource(`${EXAMPLE}/group.json`).text)
  const { nodes, ...settings } = shipped
  const { folder } = await ProcessGroup.make({ ...settings, size: nodes.length })
  mkdirSync(join(folder, EXAMPLE), { recursive: true })
  symlinkSync(join(folder, "group.json"), join(folder, EXAMPLE, "group.json"))
  for (const path of ["node_modules", `${EXAMPLE}/server.ts`, `${EXAMPLE}/client.ts`]) {
    symlinkSync(join(ROOT, path), join(folder, path))
  }
  return (command: string, argument: number) => {
    const script = `${setup}\nexec ${command.replace(/\d+$/, String(argument))}`
    return new Program("sh", ["-c", script], { cwd: folder })
  }
}

it("allreduce trains bit-identical weights after a worker and the client are killed", async () => {
  const run = await makeTerminal()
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
