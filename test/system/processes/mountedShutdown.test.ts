import { spawn } from "node:child_process"
import { once } from "node:events"
import { ConnectError, createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { expect, it, onTestFinished } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { Feed } from "../../support/golden/ts/feed/v1/feed_pb.ts"
import { findFreeAddress } from "../../support/network/connections.ts"
import { SocketGroup } from "../../support/sockets/socketGroup.ts"

it("SIGTERM ends a server with mounted routes, an open stream and a pending call", async () => {
  const mounted = { keys: true, security: "encrypted", allowAnonymous: "mounted" } as const
  const group = await SocketGroup.make({ ...mounted, size: 1, f: 0 })
  const address = await findFreeAddress()
  const program = ["--conditions=quorate-source", "test/support/processes/mountedStream.ts"]
  const args = [group.groupFile, group.keyFile(1), address.split(":")[1]!]
  const child = spawn(process.execPath, [...program, ...args], { stdio: "ignore" })
  onTestFinished(() => void child.kill("SIGKILL"))
  const baseUrl = `http://${address}`
  await eventually(async () => void (await fetch(baseUrl)))
  const feed = createClient(Feed, createConnectTransport({ baseUrl, httpVersion: "1.1" }))
  const call = feed.total({}).then(() => expect.unreachable(), ConnectError.from)
  const items = feed.follow({})[Symbol.asyncIterator]()
  await items.next()
  const exit = once(child, "exit")
  child.kill("SIGTERM")
  const ended = await items.next().then(() => expect.unreachable(), ConnectError.from)
  expect(ended.message).toBe("[unavailable] node is shutting down")
  expect((await call).message).toContain("[unavailable]")
  for (const { metadata } of [ended, await call])
    expect(metadata.get("quorate-took-effect")).toBe("maybe")
  expect(await exit).toEqual([0, null])
})
