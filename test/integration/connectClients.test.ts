/** Standard clients receive the same responses over every protocol of the Connect library. */
import { connect } from "node:http2"
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect"
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport
} from "@connectrpc/connect-node"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { expect, onTestFinished } from "vitest"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { makeKv } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const FORMS: ReadonlyArray<readonly [string, (baseUrl: string) => Transport]> = [
  ["Connect", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2" })],
  [
    "Connect with JSON",
    (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: false })
  ],
  ["gRPC", (baseUrl) => createGrpcTransport({ baseUrl })],
  ["gRPC-Web", (baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: "2" })],
  [
    "gRPC-Web with JSON",
    (baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: "2", useBinaryFormat: false })
  ]
]

/** Starts three nodes and returns the first node's address. */
const running = (kind: "http2" | "unary") =>
  Effect.gen(function* () {
    const { node, config } = yield* SocketGroup.effect({ network: kind, size: 3 })
    for (const id of [1, 2, 3]) yield* Layer.build(node(id, makeKv()))
    return config.nodes[0]!.address
  })

const makeAnonymousClient = (address: string, transport: (baseUrl: string) => Transport) =>
  createClient(KvDescriptor, transport(`http://${address}`))
const text = ({ value }: { readonly value: Uint8Array }): string => Buffer.from(value).toString()
/** Returns "an answer" if the call succeeds, and otherwise its Connect and Quorate error codes. */
const getOutcome = (call: Promise<unknown>) =>
  Effect.promise(() =>
    call.then(
      () => "an answer",
      (error: unknown) => {
        const { code, metadata } = ConnectError.from(error)
        return `${Code[code]} ${metadata.get("quorate-code")}`
      }
    )
  )

describe.each(["http2", "unary"] as const)("a group over %s", (kind) => {
  it.live.each(FORMS)("serves %s clients with the same replies and error codes", ([, transport]) =>
    Effect.gen(function* () {
      const client = makeAnonymousClient(yield* running(kind), transport)
      assert.strictEqual(text(yield* Effect.promise(() => client.plain({ key: "a" }))), "a")
      assert.strictEqual(text(yield* Effect.promise(() => client.read({ key: "b" }))), "b")
      assert.strictEqual(text(yield* Effect.promise(() => client.get({ key: "c" }))), "c")
      assert.isTrue((yield* Effect.promise(() => client.put({ key: "d" }))).ok)
      yield* Effect.promise(() => client.tell({ key: "e" }))
      assert.strictEqual(
        yield* getOutcome(client.read({ key: "missing" })),
        "NotFound handler_failed"
      )
      const phase = client.accept({ command: new Uint8Array(1) })
      assert.strictEqual(yield* getOutcome(phase), "Unimplemented unimplemented")
      const late = yield* getOutcome(client.read({ key: "never" }, { timeoutMs: 150 }))
      assert.match(late, /^DeadlineExceeded/)
      const stopper = new AbortController()
      const stopped = client.read({ key: "never" }, { signal: stopper.signal })
      setImmediate(() => stopper.abort())
      assert.match(yield* getOutcome(stopped), /^Canceled/)
      const large = { key: "x".repeat(1_048_577) }
      assert.strictEqual(yield* getOutcome(client.read(large)), "ResourceExhausted too_large")
    }).pipe(Effect.scoped)
  )
})

/** Makes a request without a client library. */
const postRequest = (
  address: string,
  path: string,
  { method = "POST", headers = {}, body = "" }: RequestOptions
): Promise<{ readonly status: number; readonly text: string }> => {
  const session = connect(`http://${address}`)
  onTestFinished(() => session.destroy())
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": method, ":path": path, ...headers })
    const answer = { status: 0, text: "" }
    stream.on("response", (it) => {
      answer.status = it[":status"]!
    })
    stream.on("data", (chunk) => {
      answer.text += chunk
    })
    stream.on("error", reject)
    stream.on("end", () => resolve(answer))
    if (method === "GET") stream.end()
    else stream.end(body)
  })
}
interface RequestOptions {
  readonly method?: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string
}

const JSON_TYPE = { "content-type": "application/json", "connect-protocol-version": "1" }

describe("a raw HTTP/2 call", () => {
  it.live("accepts and returns JSON, and honors the connect-timeout-ms header", () =>
    Effect.gen(function* () {
      const address = yield* running("http2")
      const read = "/kv.v1.Kv/Read"
      const post = (asked: RequestOptions, path = read) =>
        Effect.promise(() => postRequest(address, path, asked))
      const answer = yield* post({ headers: JSON_TYPE, body: '{"key":"a"}' })
      expect({ ...answer, text: JSON.parse(answer.text) }).toEqual({
        status: 200,
        text: { value: "YQ==" }
      })
      const late = yield* post({
        headers: { ...JSON_TYPE, "connect-timeout-ms": "120" },
        body: '{"key":"never"}'
      })
      expect([late.status, JSON.parse(late.text).code]).toEqual([504, "deadline_exceeded"])
      const garbled = yield* post({ headers: JSON_TYPE, body: '{"key":' })
      expect([garbled.status, JSON.parse(garbled.text).code]).toEqual([400, "invalid_argument"])
      const none = yield* post({ headers: JSON_TYPE, body: "{}" }, "/kv.v1.Kv/NoSuchMethod")
      expect(none.status).toBe(404)
    }).pipe(Effect.scoped)
  )

  it.live("is rejected if it uses GET, because a method may have side effects", () =>
    Effect.gen(function* () {
      const address = yield* running("http2")
      const query = "?connect=v1&encoding=json&message=%7B%22key%22%3A%22a%22%7D"
      const answer = yield* Effect.promise(() =>
        postRequest(address, `/kv.v1.Kv/Read${query}`, { method: "GET" })
      )
      expect(answer.status).toBe(405)
    }).pipe(Effect.scoped)
  )
})
