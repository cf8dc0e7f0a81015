/** Runs the commands in docs/services/inspecting-state.md as written. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { assert, it, onTestFinished } from "vitest"
import { split } from "../../cli/shared/quoting.ts"
import { queue } from "../../examples/queue/queue.ts"
import { runCommand } from "../../packages/quorate-replicated/test/support/cli.ts"
import { readSource } from "../repository/sources.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"
import { parseCodeBlocks } from "./pages.ts"

it("the inspection guide's commands inspect, back up and restore a queue service", async () => {
  const page = readSource("docs/services/inspecting-state.md").text
  const folder = makeTempDir()
  const [port] = await findFreePorts(1)
  const address = `127.0.0.1:${port}`
  const node = await queue.start({ nodes: address, dataDir: join(folder, "data") })
  onTestFinished(() => node.stop())
  for (const id of ["mail-7", "mail-8", "mail-9"])
    await node.commands.add({ id, payload: { to: "ann" } })
  await node.commands.take({ worker: "bob" })

  const run = async (line: string): Promise<string> => {
    const here = line
      .replace("10.0.0.1:7100", address)
      .replace(/\S+\.backup|data-1/g, `${folder}/$&`)
    const [npx, program, ...args] = split(here)!
    assert.deepEqual([npx, program], ["npx", "quorate-replicated"])
    const { code, stdout, stderr } = await runCommand(args)
    assert.strictEqual(code, 0, stderr)
    return stdout.replaceAll(address, "10.0.0.1:7100")
  }
  const blocks = parseCodeBlocks(page)
  const lines = blocks.flatMap(({ language, code }) => (language === "sh" ? code.split("\n") : []))
  const shown = blocks.find(({ language }) => language === "text")!.code
  const outputs: Array<string> = []
  for (const line of lines) outputs.push(await run(line))
  assert.match(outputs[2]!, /^\{"key":"mail-7","value":\{.*"worker":"bob".*\}\}\n.+\n.+\n$/)
  // Ignore padding, because column widths depend on the length of the address.
  const [seen, wanted] = [outputs[0]!, `${shown}\n`].map((text) => text.replaceAll(/ +/g, " "))
  assert.strictEqual(seen, wanted)
  assert.match(outputs[1]!, /"worker": "bob"/)
  assert.isTrue(existsSync(join(folder, "data-1", "identity.json")))
})
