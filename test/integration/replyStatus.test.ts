/** Error codes, details, headers, trailers and deadlines, from a handler to each kind of client. */
import { StringValueSchema } from "@bufbuild/protobuf/wkt"
import { Code, ConnectError, createClient } from "@connectrpc/connect"
import { codeToString } from "@connectrpc/connect/protocol-connect"
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport
} from "@connectrpc/connect-node"
import { describe, expect, it } from "@effect/vitest"
import { Context, Deferred, Effect, Layer, Schema, Stream } from "effect"
import { CODES } from "../../src/base/errorCode.ts"
import { toCallError } from "../../src/client/effect/CallError.ts"
import {
  CallError,
  type CallResponse,
  HandlerError,
  Interceptor,
  type Code as Name
} from "../../src/index.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const details = [{ desc: StringValueSchema, value: { value: "A1" } }]
const makeError = (code: string) =>
  new HandlerError({ code: code as Name, detail: "no seat", details })
const getSeats = (error: CallError | HandlerError | ConnectError) =>
  (error as CallError).findDetails(StringValueSchema).map(({ value }) => value)

/** What remains of a long `detail`: 512 bytes, including the three bytes of the ellipsis. */
const TRUNCATED = `${"a".repeat(509)}…`

const setHeaders = (response: CallResponse): void => {
  response.header("x-many", "1")
  response.header("x-many", "2")
  response.trailer("x-data-bin", "AP8")
}

/** The request's key is the code to fail with, unless it is empty or names a special case. */
const KvNode = Kv.protocol({
  ...unusedHandlers,
  put: ({ fail }) => fail("already_exists", "no seat", details),
  plain: ({ message: { key }, call, response, reply, fail }) => {
    setHeaders(response)
    if (key === "") return reply({ labels: { timeoutMs: `${call.timeoutMs}` } })
    if (key === "slow") return Effect.never
    if (key === "no text") return fail("aborted", "")
    if (key === "long text") return fail("aborted", "a".repeat(513))
    if (key === "large") response.header("x-large", "a".repeat(5_000))
    return Effect.fail(makeError(key))
  }
})

/** The stream awaits `release`, emits `from` items, and then fails if `name` is a code. */
let release = () => {}
const FeedNode = Feed.protocol({
  watch: () => Stream.empty,
  total: ({ wait }) => wait,
  follow: ({ message: { name, from }, call, response }) =>
    Effect.gen(function* () {
      yield* Effect.yieldNow
      const released = yield* Deferred.make<void>()
      release = () => void Deferred.doneUnsafe(released, Effect.void)
      setHeaders(response)
      const items = Array(from).fill({ text: `${call.timeoutMs}` })
      const end = name === "" ? Stream.empty : Stream.fail(makeError(name))
      return Stream.unwrap(
        Effect.as(Deferred.await(released), Stream.concat(Stream.fromIterable(items), end))
      )
    })
})

const start = Effect.fnUntraced(function* (node: typeof KvNode | typeof FeedNode) {
  const group = yield* SocketGroup.effect({ size: 1, f: 0 })
  yield* Layer.build(group.node(1, node as typeof KvNode))
  const baseUrl = `http://${group.config.nodes[0]!.address}`
  const transports = [
    createConnectTransport({ baseUrl, httpVersion: "2" }),
    createConnectTransport({ baseUrl, httpVersion: "1.1" }),
    createGrpcTransport({ baseUrl }),
    createGrpcWebTransport({ baseUrl, httpVersion: "2" })
  ]
  return { group, transports }
})

describe("a Quorate client", () => {
  it.live("receives every code with its details, and headers and trailers", () =>
    Effect.gen(function* () {
      const { group } = yield* start(KvNode)
      const kv = Context.get(yield* Layer.build(Layer.provide(Kv.layer, group.client)), Kv)
      const sent = { headers: { "x-many": "1, 2" }, trailers: { "x-data-bin": "AP8" } }
      for (const code of CODES) {
        const error = yield* Effect.flip(kv.plain(1, { key: code }, LONG_TIMEOUT))
        expect(error).toMatchObject({ code, reason: "handler_failed", detail: "no seat", ...sent })
        expect([getSeats(error), error.isRetryable, error.tookEffect]).toEqual([
          ["A1"],
          false,
          "maybe"
        ])
      }
      const multiparty = yield* Effect.flip(kv.put({}, LONG_TIMEOUT))
      expect([multiparty.code, getSeats(multiparty)]).toEqual(["already_exists", ["A1"]])
      const large = yield* Effect.flip(kv.plain(1, { key: "large" }, LONG_TIMEOUT))
      expect(large).toMatchObject({ code: "internal", reason: "handler_threw", ...sent })
      const long = yield* Effect.flip(kv.plain(1, { key: "long text" }, LONG_TIMEOUT))
      expect(long.detail).toBe(TRUNCATED)

      const outcomes: Array<unknown> = []
      const onOutcome = (outcome: unknown) => void outcomes.push(outcome)
      const observed = Interceptor.around((call, next) => next({ ...call, onOutcome }))
      const { labels } = yield* observed(kv.plain(1, {}, { timeout: 600_000 }))
      expect(outcomes).toMatchObject([sent])
      expect(Number(labels["timeoutMs"])).toSatisfy((ms) => ms > 300_000 && ms <= 600_000)
    }).pipe(Effect.scoped)
  )
})

it.live("a standard client receives a handler's error verbatim, and headers and trailers", () =>
  Effect.gen(function* () {
    const { transports } = yield* start(KvNode)
    yield* Effect.promise(async () => {
      for (const transport of transports) {
        const kv = createClient(KvDescriptor, transport)
        const flip = (call: Promise<unknown>) =>
          call.then(() => expect.unreachable(), ConnectError.from)
        for (const code of CODES) {
          const error = await flip(kv.plain({ key: code }))
          expect([codeToString(error.code), error.rawMessage, getSeats(error)]).toEqual([
            code,
            "no seat",
            ["A1"]
          ])
          expect(Object.fromEntries(error.metadata)).toMatchObject({
            "x-many": "1, 2",
            "x-data-bin": "AP8",
            "quorate-code": "handler_failed",
            "quorate-took-effect": "maybe",
            "quorate-replies-needed": "1",
            "quorate-replies-received": "0"
          })
        }
        expect((await flip(kv.plain({ key: "no text" }))).rawMessage).toBe("")
        expect((await flip(kv.plain({ key: "long text" }))).rawMessage).toBe(TRUNCATED)
        const multiparty = await flip(kv.put({}))
        expect([multiparty.rawMessage, getSeats(multiparty)]).toEqual(["no seat", ["A1"]])

        const seen: Array<string | null> = []
        const onHeader = (headers: Headers) => void seen.push(headers.get("x-many"))
        const onTrailer = (trailers: Headers) => void seen.push(trailers.get("x-data-bin"))
        const { labels } = await kv.plain({}, { onHeader, onTrailer })
        expect([...seen, labels["timeoutMs"]]).toEqual(["1, 2", "AP8", "undefined"])
        const timed = await kv.plain({}, { timeoutMs: 600_000 })
        expect(Number(timed.labels["timeoutMs"])).toSatisfy((ms) => ms > 300_000 && ms <= 600_000)
      }
    })
  }).pipe(Effect.scoped)
)

it.live("every timeout tells a standard client whether its call took effect", () =>
  Effect.gen(function* () {
    const { group } = yield* start(KvNode)
    const url = `http://${group.config.nodes[0]!.address}/${KvDescriptor.typeName}/Plain`
    const headers = { "content-type": "application/json", "connect-timeout-ms": "20" }
    // Either Connect's timer or the node's may fire first.
    for (let i = 0; i < 10; i++) {
      const response = yield* Effect.promise(() =>
        fetch(url, { method: "POST", headers, body: '{"key":"slow"}' })
      )
      expect(response.headers.get("quorate-code")).toBe("deadline_exceeded")
      expect(response.headers.get("quorate-took-effect")).toMatch(/^(maybe|no)$/)
    }
  }).pipe(Effect.scoped)
)

it.live("a standard client receives a stream's headers before its first message exists", () =>
  Effect.gen(function* () {
    const { transports } = yield* start(FeedNode)
    const cases = [0, 2].flatMap((from) => ["", "out_of_range"].map((name) => ({ name, from })))
    yield* Effect.promise(async () => {
      for (const transport of transports) {
        for (const request of cases) {
          const seen: Array<unknown> = []
          const onHeader = (headers: Headers) => {
            seen.push(headers.get("x-many"))
            release()
          }
          const onTrailer = (trailers: Headers) => void seen.push(trailers.get("x-data-bin"))
          const options = { onHeader, onTrailer, timeoutMs: 600_000 }
          try {
            for await (const { text } of createClient(FeedDescriptor, transport).follow(
              request,
              options
            ))
              seen.push(Number(text) > 300_000)
          } catch (thrown) {
            const error = ConnectError.from(thrown)
            seen.push(
              error.metadata.get("x-data-bin"),
              error.code,
              error.rawMessage,
              ...getSeats(error)
            )
          }
          const failure = request.name === "" ? [] : [Code.OutOfRange, "no seat", "A1"]
          expect(seen).toEqual(["1, 2", ...Array(request.from).fill(true), "AP8", ...failure])
        }
      }
    })
  }).pipe(Effect.scoped)
)

it.live("a Quorate client receives a stream's headers and trailers", () =>
  Effect.gen(function* () {
    const { group } = yield* start(FeedNode)
    const feed = Context.get(yield* Layer.build(Layer.provide(Feed.layer, group.client)), Feed)
    const sent = { headers: { "x-many": "1, 2" }, trailers: { "x-data-bin": "AP8" } }
    const outcomes: Array<unknown> = []
    // The stream is held until its headers have been observed.
    const onOutcome = (outcome: unknown) => {
      outcomes.push(outcome)
      release()
    }
    const observed = Interceptor.around((call, next) => next({ ...call, onOutcome }))
    const follow = (name: string, from: number) =>
      observed(Stream.runDrain(feed.follow(1, { name, from }, LONG_TIMEOUT)))
    for (const from of [0, 1]) {
      const items = Array(from).fill({ reply: { text: "undefined" }, headers: sent.headers })
      const before = [{ opened: true, headers: sent.headers }, ...items]
      yield* follow("", from)
      expect(outcomes.splice(0)).toMatchObject([...before, { ended: true, ...sent }])
      const error = yield* Effect.flip(follow("data_loss", from))
      expect([error, getSeats(error)]).toMatchObject([{ code: "data_loss", ...sent }, ["A1"]])
      expect(outcomes.splice(0)).toMatchObject([...before, { code: "data_loss", ...sent }])
    }
  }).pipe(Effect.scoped)
)

describe("HandlerError", () => {
  const failMocked = (nodes: Parameters<typeof Kv.mock>[0]) =>
    Effect.provide(Effect.flip(Kv.use((kv) => kv.put({}))), Kv.mock(nodes))

  it.effect("passes on a nested call's code, text and details", () =>
    Effect.gen(function* () {
      const connectError = new ConnectError("no seat", Code.AlreadyExists, {}, details)
      for (const nested of [
        connectError,
        yield* failMocked({ put: () => makeError("already_exists") })
      ]) {
        const error = HandlerError.from(nested)
        expect([error.code, error.detail, getSeats(error)]).toEqual([
          "already_exists",
          "no seat",
          ["A1"]
        ])
      }
      const timeout = yield* failMocked({ put: () => undefined })
      expect(HandlerError.from(timeout)).toMatchObject({
        code: "deadline_exceeded",
        detail: timeout.message
      })
    })
  )

  it("does not pass on the text of an exception that a nested call's policy threw", () => {
    const failure = { code: "internal", needed: 1, received: 0, outcomes: [] } as const
    const nested = toCallError("a.A/Get", { ...failure, detail: "policy threw: secret" })
    expect(HandlerError.from(nested).message).toBe("[internal] nested call to a.A/Get failed")
  })

  it.effect("and CallError round-trip through their schemas", () =>
    Effect.gen(function* () {
      const codec = Schema.toCodecJson(Schema.Union([HandlerError, CallError]))
      for (const error of [
        makeError("aborted"),
        yield* failMocked({ put: () => makeError("aborted") })
      ]) {
        const json = JSON.parse(JSON.stringify(Schema.encodeSync(codec)(error)))
        const decoded = Schema.decodeSync(codec)(json)
        expect(decoded).toBeInstanceOf(error.constructor)
        expect([decoded.message, getSeats(decoded)]).toEqual([error.message, ["A1"]])
      }
    })
  )
})
