/** Third-party programs as clients of a node. */
import { expect, it } from "vitest"
import { readSource } from "../repository/sources.ts"
import { execute } from "../support/processes/program.ts"
import { Bracha } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

it("a node answers the curl and buf curl commands in the deployment guide", async () => {
  const group = await SocketGroup.make({ size: 1, f: 0 })
  await group.deploy(1, Bracha)
  const { text } = readSource("docs/operations/deployment.md")
  const outputs: Array<string> = []
  for (const command of text.match(/^(npx buf )?curl .*127\.0\.0\.1:7001.*$/gm) ?? [])
    outputs.push(await execute("sh", ["-c", command.replace("127.0.0.1:7001", group.address(1))]))
  const reply = expect.stringMatching(/"text": ?"hello"/)
  expect(outputs).toEqual([reply, expect.stringContaining("ReliableBroadcast/Broadcast"), reply])
})
