import { join } from "node:path"
import { assert, it } from "vitest"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"
import { BYZANTINE } from "../../support/groupFiles.ts"
import { ProcessGroup } from "../../support/processes/processGroup.ts"
import { execute } from "../../support/processes/program.ts"

const PLACE = "127.0.0.1:7001"
const PAGE = readSource("docs/operations/deployment.md").text
const COMMANDS = parseCodeBlocks(PAGE).flatMap(({ code }) =>
  code.split("\n").filter((line) => line.startsWith("npx buf curl"))
)

it("buf curl lists a group's methods, calls one and checks the group's health", async () => {
  const group = await ProcessGroup.make(BYZANTINE)
  const { config } = group
  await group.startAll()
  const { address } = config.nodes[0]!
  const run = (command: string): Promise<string> => {
    const line = command.replace("npx buf", join(ROOT, "node_modules/.bin/buf"))
    return execute("sh", ["-c", line.replace(PLACE, address)])
  }
  const [list, call] = COMMANDS
  const methods = (await run(list!)).trim().split("\n")
  assert.includeMembers(methods, [
    "grpc.health.v1.Health/Check",
    "rb.v1.ReliableBroadcast/Broadcast",
    "rb.v1.ReliableBroadcast/Echo"
  ])
  assert.deepEqual(JSON.parse(await run(call!)), { text: "hello" })
  const [curl] = parseCodeBlocks(readSource("docs/guides/connect.md").text)
  assert.deepEqual(JSON.parse(await run(curl!.code)), { text: "hello" })

  const check = call!
    .replace(/-d '.*?'/, `-d '{"service": "rb.v1.ReliableBroadcast"}'`)
    .replace(/\/rb\.v1.*$/, "/grpc.health.v1.Health/Check")
  for (const version of ["grpc-v1", "grpc-v1alpha"]) {
    await eventually(async () => {
      const answer = await run(`${check} --reflect-protocol ${version}`)
      assert.deepEqual(JSON.parse(answer), { status: "SERVING" })
    })
  }
})
