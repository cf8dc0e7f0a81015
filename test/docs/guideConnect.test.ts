/** Runs the connect-node example of docs/guides/connect.md. */
import { once } from "node:events"
import { createServer, request } from "node:http"
import { Code, ConnectError, createContextKey, type Interceptor } from "@connectrpc/connect"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Effect, Layer } from "effect"
import { ConnectRoutes, NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { findFreeAddress } from "../support/network/connections.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const USER = createContextKey("")
const authenticate: Interceptor = (next) => (request) => {
  // A real application would verify a signed token.
  if (request.header.get("authorization") !== "Bearer ann-token")
    throw new ConnectError("missing or invalid token", Code.Unauthenticated)
  request.contextValues.set(USER, "ann")
  return next(request)
}

const serve = (groupFile: string, id: number, key: string, port: number) => {
  const routes = ConnectRoutes.make(Bracha, {
    identify: ({ values }) => ({ user: values.get(USER) })
  })
  const server = createServer(
    // TCP keepalives end the streams of clients that have become unreachable.
    { keepAlive: true, keepAliveInitialDelay: 20_000 },
    connectNodeAdapter({
      routes: routes.register,
      interceptors: [authenticate],
      // Connect reads a request before the interceptors run, so limit its size.
      readMaxBytes: 65_536
    })
  )
  const node = Replica.layer(Bracha).pipe(
    Layer.provide([routes.layer, NodeGroup.layerMember(groupFile, id, { key })])
  )
  const listen = Effect.acquireRelease(
    Effect.promise(() => once(server.listen(port, "127.0.0.1"), "listening")),
    () =>
      Effect.promise(() => {
        // A client that has stopped reading would otherwise keep the server open.
        AbortSignal.timeout(2_000).onabort = () => server.closeAllConnections()
        return once(server.close(), "close")
      })
  )
  // The server starts after the node and stops before it, so that requests in flight can finish.
  return Layer.effectDiscard(listen).pipe(Layer.provide(node))
}

it("a service on a connect-node server answers only requests with a valid token", async () => {
  const mounted = { keys: true, security: "encrypted", allowAnonymous: "mounted" } as const
  const group = await SocketGroup.make({ ...mounted, size: 1, f: 0 })
  const address = await findFreeAddress()
  await group.run(1, serve(group.groupFile, 1, group.keyFile(1), Number(address.split(":")[1])))
  const post = async (token: string) => {
    const response = await fetch(`http://${address}/rb.v1.ReliableBroadcast/Broadcast`, {
      method: "POST",
      headers: { "content-type": "application/json", authorization: `Bearer ${token}` },
      body: '{"text": "hello"}'
    })
    return response.json()
  }
  expect(await post("ann-token")).toEqual({ text: "hello" })
  expect(await post("forged")).toMatchObject({ code: "unauthenticated" })

  // A client that has stalled does not prevent the shutdown.
  const stalled = request(`http://${address}/rb.v1.ReliableBroadcast/Broadcast`, {
    method: "POST",
    headers: { "content-type": "application/json", expect: "100-continue" }
  })
  await once(stalled, "continue")
  await Promise.all([once(stalled, "error"), group.stop(1)])
})
