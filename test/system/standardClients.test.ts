/** Third-party programs as clients of a node. */
import { expect, it } from "vitest"
import { readSource } from "../repository/sources.ts"
import { runConformanceSuite } from "../support/connectConformance/runSuite.ts"
import { execute } from "../support/processes/program.ts"
import { Bracha } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/**
 * The runner repeats each case for every protocol, HTTP version, codec, compression and TLS setting
 * that applies. None of these cases depends on timing. The nightly suite runs all cases.
 */
const SLICE = [
  "Basic/**/unary/success",
  "Duplicate Metadata/**/server-stream/error-with-responses",
  "Connect with GET/**",
  "*/**/unexpected-compression"
]

it("a node passes a slice of the Connect conformance suite", async () => {
  expect(await runConformanceSuite(SLICE)).toBe(102)
})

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
