import { once } from "node:events"
import { createServer } from "node:http2"
import type { AddressInfo } from "node:net"
import { expect, it, onTestFinished } from "vitest"
import { eventually } from "../../../test/support/eventually.ts"
import { LIMITS } from "../../base/limits.ts"
import { ClientSessions } from "./clientSessions.ts"

it("P8: a server that sends GOAWAY and never finishes holds few sockets", async () => {
  let sockets = 0
  const server = createServer()
  server.on("connection", (socket) => {
    sockets++
    socket.once("close", () => sockets--)
  })
  server.on("stream", (stream) => {
    stream.on("error", () => {})
    stream.session!.goaway()
  })
  await once(server.listen(0, "127.0.0.1"), "listening")
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  let drained = Promise.withResolvers<string>()
  const onGoaway = (reason: string) => drained.resolve(reason)
  const sessions = new ClientSessions({ address, limits: LIMITS, tls: undefined, onGoaway })
  onTestFinished(() => {
    sessions.close()
    server.close()
  })
  for (let i = 0; i < 40; i++) {
    sessions.request({ ":method": "POST", ":path": "/" })
    await drained.promise
    drained = Promise.withResolvers()
  }
  await eventually(() => expect(sockets).toBe(32))
})
