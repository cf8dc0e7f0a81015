/** Runs docs/guides/quorum-combinators.md, and tests `ConnectQuorum` against plain servers. */

import { once } from "node:events"
import { createServer as createHttp1Server } from "node:http"
import { constants, createServer, type Http2Server, type Http2Session } from "node:http2"
import type { AddressInfo } from "node:net"
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect"
import {
  connectNodeAdapter,
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport
} from "@connectrpc/connect-node"
import { afterAll, assert, beforeEach, describe, expectTypeOf, it } from "@effect/vitest"
import { Effect, Fiber, pipe } from "effect"
import { Quorum, type Vote } from "quorate"
import { ConnectQuorum } from "quorate/platform-node"
import { type Entry, Storage } from "../../examples/storage/gen/storage/v1/storage_pb.ts"
import { eventually } from "../support/eventually.ts"

const combined = (reads: ReadonlyArray<Effect.Effect<string, Error>>) =>
  Effect.gen(function* () {
    // The first majority to succeed, as a list of `{ from, message }`.
    const votes = yield* Quorum.collect(reads, Quorum.majority())
    // The first value that f + 1 of the Effects return.
    const agreed = yield* Quorum.race(reads, (value) => value, { faults: "byzantine" })
    // Both combinators are also pipeable.
    const fastest = yield* pipe(reads, Quorum.collect(Quorum.first()), Effect.timeout("1 second"))
    return { votes, agreed, fastest }
  })

const readAndWrite = (urls: ReadonlyArray<string>) =>
  Effect.gen(function* () {
    const transports = urls.map((baseUrl) => createGrpcTransport({ baseUrl }))
    const storage = ConnectQuorum.make(Storage, transports)
    // Returns once a majority has stored the entry, and lets the slower requests continue.
    yield* storage.write({ key: "a", value: "1" })
    // Returns a majority's responses, and cancels the slower requests.
    return yield* storage.read(
      { key: "a" },
      { rest: "interrupt", timeout: "30 seconds", metadata: { tenant: "north" } }
    )
  })

describe("the combinators in the guide", () => {
  it.effect("tolerate a wrong value and an Effect that never ends", () =>
    Effect.gen(function* () {
      const reads = [...["wrong", "a", "a"].map(Effect.succeed), Effect.never]
      const { votes, agreed, fastest } = yield* combined(reads)
      assert.deepStrictEqual([votes.length, agreed, fastest], [3, "a", "wrong"])
    })
  )
})

const [FAILING, SLOW] = [4, 5]
/** The requests that the slow server has received. It responds only when a test releases them. */
let held: Array<{ readonly context: HandlerContext; readonly release: () => void }> = []
/** Resolves when the slow server holds a request. */
let arrival = Promise.withResolvers<void>()
/** Whether the other servers respond only after that, so that there is a request to cancel. */
let waitsForSlowServer = false
beforeEach(() => {
  held = []
  arrival = Promise.withResolvers()
  waitsForSlowServer = false
})

const respond = async (id: number, { key }: { key: string }, context: HandlerContext) => {
  if (id === FAILING) throw new ConnectError("disk failed", Code.DataLoss)
  if (key === "invalid") throw new ConnectError("invalid key", Code.InvalidArgument)
  if (id === SLOW) {
    await new Promise<void>((release) => {
      held.push({ context, release })
      arrival.resolve()
    })
  } else if (waitsForSlowServer) await arrival.promise
  return { key, value: context.requestHeader.get("tenant") ?? "" }
}

const makeHandler = (id: number) =>
  connectNodeAdapter({
    routes: (router) =>
      router.service(Storage, {
        read: (request, context) => respond(id, request, context),
        write: (request, context) => respond(id, request, context).then(() => ({}))
      })
  })

const sessions: Array<Http2Session> = []
const servers = [1, 2, 3, FAILING, SLOW].map((id): Http2Server => {
  const handler = makeHandler(id)
  return createServer((request, response) => {
    const { fault, "content-type": type } = request.headers
    if (fault === undefined) return handler(request, response)
    response.writeHead(fault === "proxy" ? 401 : 200, { "content-type": type })
    response.write(Uint8Array.of(0, 0, 0, 0, 9), () => {
      if (fault === "crash") request.stream.session?.destroy()
      else request.stream.close(fault === "reset" ? constants.NGHTTP2_ENHANCE_YOUR_CALM : 0)
    })
  }).on("session", (session) => sessions.push(session))
})
await Promise.all(servers.map((server) => once(server.listen(0, "127.0.0.1"), "listening")))
afterAll(() => {
  for (const session of sessions) session.destroy()
  for (const server of servers) server.close()
})
const urls = servers.map((it) => `http://127.0.0.1:${(it.address() as AddressInfo).port}`)
const transports = urls.map((baseUrl) => createGrpcTransport({ baseUrl }))
const storage = ConnectQuorum.make(Storage, transports)
const timeout = "30 seconds"
const slowRequestIsCanceled = Effect.promise(() =>
  eventually(() => held[0]?.context.signal.aborted === true)
)

describe("ConnectQuorum, with three healthy servers, a failing server and a slow server", () => {
  it.live("returns a quorum's responses, and cancels the slow request", () =>
    Effect.gen(function* () {
      waitsForSlowServer = true
      const votes = yield* storage.read({ key: "a" }, { timeout, rest: "interrupt" })
      expectTypeOf(votes).toEqualTypeOf<ReadonlyArray<Vote<Entry>>>()
      assert.strictEqual(votes.map(({ from, message }) => from + message.key).join(), "1a,2a,3a")
      // The server's deadline is still far away, so only the client can have ended the request.
      yield* slowRequestIsCanceled
      assert.isAbove(held[0]!.context.timeoutMs()!, 5_000)
    })
  )

  it.live("fails with the server's error as soon as the policy cannot be satisfied", () =>
    Effect.gen(function* () {
      const call = storage.read({}, { policy: Quorum.all(), timeout, to: [1, FAILING] })
      const { code, outcomes } = yield* Effect.flip(call)
      const { node, error } = outcomes.at(-1)!
      assert.deepStrictEqual([code, node, error?.rawMessage], ["data_loss", FAILING, "disk failed"])
      const skipped = yield* Effect.flip(storage.read({}, { timeout, to: [1, 2] }))
      assert.deepStrictEqual([skipped.needed, skipped.tookEffect], [3, "no"])
    })
  )

  it.live.each([createConnectTransport, createGrpcTransport, createGrpcWebTransport])(
    "reports transport failures as retryable, but not rejections (%#)",
    Effect.fnUntraced(function* (connect) {
      const fail = (key: string, metadata = {}) => {
        const client = ConnectQuorum.make(Storage, [
          connect({ baseUrl: urls[0]!, httpVersion: "2" })
        ])
        return Effect.flip(client.read({ key }, { timeout, metadata }))
      }
      for (const fault of ["cut", "reset", "crash"]) {
        const { reason, isRetryable, tookEffect } = yield* fail("a", { fault })
        assert.deepStrictEqual([reason, isRetryable, tookEffect], ["unavailable", true, "maybe"])
      }
      for (const call of [fail("invalid"), fail("a", { fault: "proxy" })])
        assert.isFalse((yield* call).isRetryable)
    })
  )

  it.live.each([createConnectTransport, createGrpcWebTransport])(
    "reports transport failures over HTTP/1.1 as retryable, but not rejections (%#)",
    Effect.fnUntraced(function* (connect) {
      const server = createHttp1Server((request, response) => {
        const { fault, "content-type": type } = request.headers
        if (fault === undefined) return makeHandler(1)(request, response)
        if (fault === "silent") return request.socket.destroy()
        response.writeHead(200, { "content-type": type })
        response.write(Uint8Array.of(0, 0, 0, 0, 9), () => {
          if (fault === "reset") request.socket.resetAndDestroy()
          else request.socket.end()
        })
      })
      yield* Effect.promise(() => once(server.listen(0, "127.0.0.1"), "listening"))
      yield* Effect.addFinalizer(() => Effect.sync(() => server.close()))
      const baseUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
      const { read } = ConnectQuorum.make(Storage, [connect({ baseUrl, httpVersion: "1.1" })])
      for (const fault of ["cut", "reset", "silent"]) {
        const error = yield* Effect.flip(read({}, { timeout, metadata: { fault } }))
        assert.deepStrictEqual([error.reason, error.tookEffect], ["unavailable", "maybe"], fault)
      }
      assert.isFalse((yield* Effect.flip(read({ key: "invalid" }, { timeout }))).isRetryable)
    })
  )

  it.live("cancels the requests when it is interrupted", () =>
    Effect.gen(function* () {
      const options = { policy: Quorum.first(), timeout, to: [SLOW], rest: "finish" } as const
      const fiber = yield* Effect.forkChild(storage.read({}, options))
      yield* Effect.promise(() => arrival.promise)
      yield* Fiber.interrupt(fiber)
      yield* slowRequestIsCanceled
    })
  )

  it.live("sends each server its own request", () =>
    Effect.gen(function* () {
      const requests = (node: number) => (node < 3 ? { key: `k${node}` } : undefined)
      const votes = yield* storage.read.perNode(requests, { policy: Quorum.all(), timeout })
      assert.strictEqual(votes.map(({ message }) => message.key).join(), "k1,k2")
    })
  )

  it.live.each([
    { options: Quorum.all() as {}, message: "invalid options: expected an object such as" },
    { options: { to: [9] }, message: "unknown node 9: expected one of 1, 2, 3, 4, 5" },
    { options: { timeout: 0 }, message: "invalid timeout 0 ms: expected a positive duration" }
  ])("dies with $message", ({ options, message }) =>
    Effect.gen(function* () {
      const defect = yield* Effect.catchDefect(storage.read({}, options), Effect.succeed)
      assert.include(String(defect), `RangeError: ${message}`)
    })
  )

  it.live("keeps the slow request open by default", () =>
    Effect.gen(function* () {
      waitsForSlowServer = true
      yield* storage.write({}, { timeout })
      // A cancellation would precede this request on the same connection.
      yield* Effect.forkChild(storage.read({}, { policy: Quorum.first(), timeout, to: [SLOW] }))
      yield* Effect.promise(() => eventually(() => held.length === 2))
      assert.isFalse(held[0]!.context.signal.aborted)
      for (const { release } of held) release()
    })
  )

  // The remaining tests leave requests in flight, which a later test would mistake for its own.
  it.live("fails a request that reaches its timeout", () =>
    Effect.gen(function* () {
      const call = storage.read({}, { policy: Quorum.first(), timeout: "20.5 millis", to: [SLOW] })
      assert.strictEqual((yield* Effect.flip(call)).code, "deadline_exceeded")
    })
  )

  it.live("runs the guide's example, which sends a header", () =>
    Effect.gen(function* () {
      const votes = yield* readAndWrite(urls)
      assert.strictEqual(votes.map(({ message }) => message.value).join(), "north,north,north")
    })
  )
})
