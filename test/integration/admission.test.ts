/** Admission control: the limits that apply to connections before their hosts authenticate. */
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from "node:http2"
import { Effect, Layer } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { assert, it, onTestFinished } from "vitest"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import type { Connection } from "../../src/base/ports.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { type HostServices, makeUnaryError } from "../../src/runtime/transport/Transport.ts"
import { eventually } from "../support/eventually.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  makeHostServices
} from "../support/network/connections.ts"
import { Kv } from "../support/protocols/services.ts"

/** A method that always succeeds. */
const REPLIES = "kv.v1.Kv/Plain"
/** A method that never responds. */
const WAITS = "kv.v1.Kv/Read"
/** A method that the node always rejects. */
const REJECTED_METHOD = "kv.v1.Kv/Put"

/** A valid request for each method, whose first field is a string. */
const BODY = Uint8Array.of(10, 1, 97)

const listening = async (change: Partial<Limits>, trustedProxies: Array<string> = []) => {
  const at = await findFreeAddress()
  const transport = makeConnectTransport({ ...LIMITS, ...change }, { trustedProxies })
  const accepted: Array<Connection> = []
  const reported: Array<string> = []
  const services = makeHostServices((connection) => {
    accepted.push(connection)
    return new ConnectionRecorder().events
  })
  const onProtocolError = (_: string, what: string): void => void reported.push(what)
  const unary: HostServices["unary"] = ({ method }, done) => {
    if (method === REJECTED_METHOD) done(makeUnaryError("resource_exhausted", "too many"))
    else if (method !== WAITS) done({ body: new Uint8Array(0) })
    return () => {}
  }
  const listener = await Effect.runPromise(
    transport.listen(at, {
      ...services,
      services: [Kv.descriptor],
      reflectedServices: [Kv.descriptor],
      onProtocolError,
      unary
    })
  )
  onTestFinished(() => Effect.runPromise(listener.close))
  const open = (): ClientHttp2Session => {
    const session = connect(`http://${at}`)
    onTestFinished(() => session.destroy())
    session.on("error", () => {})
    return session
  }
  return { open, accepted, reported, at }
}

const LINK = "/quorate.v1.Peer/Link"
const status = (session: ClientHttp2Session, path = LINK, headers = {}): Promise<number> =>
  new Promise((resolve) => {
    const stream = session.request({
      ":method": "POST",
      ":path": path,
      "content-type": "application/connect+proto",
      ...headers
    })
    stream.on("error", () => resolve(0))
    stream.once("response", (headers) => resolve(Number(headers[":status"])))
  })
const closed = (session: ClientHttp2Session): Promise<void> =>
  new Promise((resolve) => session.once("close", () => resolve()))

it("admission closes a session that opens no stream in time, but keeps an active one", async () => {
  const { open, reported } = await listening({ helloTimeoutMs: 500 })
  const busy = open()
  assert.strictEqual(await status(busy), 200)
  await closed(open())
  assert.deepStrictEqual(reported, ["timed out waiting for a request"])
  assert.isFalse(busy.closed)
})

it("admission limits pending handshakes per address", async () => {
  const { open, accepted, reported } = await listening({ handshakesOpenPerAddressMax: 2 })
  const session = open()
  assert.deepStrictEqual([await status(session), await status(session)], [200, 200])
  assert.strictEqual(await status(session), 429)
  assert.deepStrictEqual(reported, ["too many pending handshakes from this address (limit: 2)"])
  accepted[0]!.markAuthenticated()
  accepted[0]!.markAuthenticated()
  assert.strictEqual(await status(session), 200)
  assert.strictEqual(await status(session), 429)
  accepted[1]!.close()
  accepted[0]!.close()
  assert.strictEqual(await status(open()), 200)
})

it("admission evicts an idle connection, but not a link, at the per-address limit", async () => {
  const { open, accepted, reported } = await listening({ connectionsPerAddressMax: 2 })
  const linked = open()
  assert.strictEqual(await status(linked), 200)
  accepted[0]!.markAuthenticated()
  for (let i = 0; i < 3; i++) {
    const idle = open()
    assert.strictEqual(await status(idle, "/nothing"), 404)
    const over = closed(idle)
    assert.strictEqual(await status(open(), "/nothing"), 404)
    await over
  }
  assert.isFalse(linked.closed)
  assert.deepStrictEqual(
    [...new Set(reported)],
    ["evicted a connection without a link to free capacity"]
  )

  const proxied = await listening({ connectionsPerAddressMax: 1 }, ["127.0.0.1"])
  const sessions = [proxied.open(), proxied.open(), proxied.open()]
  for (const session of sessions) assert.strictEqual(await status(session), 200)
  assert.isTrue(sessions.every((session) => !session.closed))
})

it("admission lets no connection lock out other clients behind a proxy", async () => {
  const limits = { handshakesOpenMax: 4, handshakesOpenPerConnectionMax: 2 }
  const { open, reported } = await listening(limits, ["127.0.0.0/8"])
  for (const attacker of [open(), open()]) {
    const statuses = await Promise.all([1, 2, 3].map(() => status(attacker)))
    assert.deepStrictEqual(statuses, [200, 200, 429])
  }
  assert.strictEqual(await status(open()), 200)
  assert.include(reported, "evicted a pending handshake to free capacity")
})

it.each([
  [["127.0.0.1"], 200],
  [["10.0.0.1"], 429]
])("admission separates reported clients only if %j lists the peer", async (proxies, expected) => {
  const session = (await listening({ handshakesOpenPerAddressMax: 1 }, proxies)).open()
  const from = (client: string) => status(session, LINK, { "x-forwarded-for": client })
  assert.strictEqual(await from("192.0.2.1"), 200)
  assert.strictEqual(await from("192.0.2.9, 192.0.2.1"), 429)
  assert.strictEqual(await from("192.0.2.2"), expected)
})

it("admission throttles a reported client that cancels, but not its proxy", async () => {
  const session = (await listening({ resetsPerSecond: 8, rateBurstMs: 1 }, ["127.0.0.1"])).open()
  const from = (client: string) => ({ "x-forwarded-for": client })
  const request = {
    ":method": "POST",
    ":path": `/${WAITS}`,
    "content-type": "application/proto",
    ...from("192.0.2.1")
  }
  // Twenty resets earn a penalty of more than two seconds.
  const streams = Array.from({ length: 20 }, () => session.request(request).on("error", () => {}))
  assert.strictEqual(await status(session, "/nothing"), 404)
  for (const stream of streams) stream.close(constants.NGHTTP2_CANCEL)
  await eventually(async () =>
    assert.strictEqual(await status(session, "/nothing", from("192.0.2.1")), 429)
  )
  assert.strictEqual(await status(session, LINK, from("192.0.2.2")), 200)
})

it("admission keeps a proxy's connection open however many requests are canceled", async () => {
  const session = (await listening({ resetsPerSecond: 8 }, ["127.0.0.1"])).open()
  const request = { ":method": "POST", ":path": `/${WAITS}`, "x-forwarded-for": "192.0.2.1" }
  const streams = Array.from({ length: 200 }, () => session.request(request).on("error", () => {}))
  await until(streams[0]!, "ready")
  for (const stream of streams) stream.close(constants.NGHTTP2_CANCEL)
  await new Promise((resolve) => session.ping(resolve))
  assert.strictEqual(await status(session, LINK, { "x-forwarded-for": "192.0.2.2" }), 200)
})

it("admission closes a connection that keeps sending rejected bodies", async () => {
  const session = (await listening({ resetsPerSecond: 8 })).open()
  const code = new Promise((resolve) => session.once("goaway", resolve))
  // Connect resets the stream of a request that it has rejected.
  const send = (): void => {
    if (!session.closed && !session.destroyed)
      begin(session, new Uint8Array(4_000_000), WAITS).resume().once("close", send)
  }
  send()
  assert.strictEqual(await code, constants.NGHTTP2_ENHANCE_YOUR_CALM)
})

it("admission keeps a connection that sends one oversized request", async () => {
  const session = (await listening({})).open()
  await until(begin(session, new Uint8Array(12_000_000), WAITS).end().resume(), "close")
  assert.strictEqual(await status(session), 200)
})

it("admission delays the health checks of a client that sends too many", async () => {
  const { open } = await listening({ resetsPerSecond: 0.001, rateBurstMs: 1_000_000 })
  const session = open()
  const answered: Array<string> = []
  const call = async (method: string) => {
    await until(begin(session, BODY, method).end(), "response")
    answered.push(method)
  }
  const check = "grpc.health.v1.Health/Check"
  await call(check)
  void call(check)
  await call(REPLIES)
  assert.deepStrictEqual(answered, [check, REPLIES])
  assert.strictEqual(await status(open()), 200)
})

it("a host fails to start if a trusted proxy is not an address or a range", async () => {
  const host = NodeGroup.layerHost({ listen: "127.0.0.1:1", trustedProxies: ["proxy.example"] })
  const error = await Layer.build(host).pipe(Effect.scoped, Effect.flip, Effect.runPromise)
  assert.include(error.message, 'invalid trusted proxy "proxy.example"')
})

/** Starts a request and sends part of its body, without ending the stream. */
const begin = (
  session: ClientHttp2Session,
  body: Uint8Array,
  method = REPLIES
): ClientHttp2Stream => {
  const stream = session.request({
    ":method": "POST",
    ":path": `/${method}`,
    "content-type": "application/proto"
  })
  stream.on("error", () => {})
  stream.write(body)
  return stream
}
const until = (stream: ClientHttp2Stream, event: string): Promise<unknown> =>
  new Promise((resolve) => stream.once(event, resolve))

it("admission closes a connection that cancels too many requests", async () => {
  const { open, reported } = await listening({ resetsPerSecond: 8 })
  const begun = async (session: ClientHttp2Session) => {
    const streams = Array.from({ length: 20 }, () => begin(session, BODY, WAITS))
    await new Promise((resolve) => session.once("connect", resolve))
    await new Promise((resolve) => session.ping(resolve))
    return streams
  }
  // The streams of a client that disconnects do not count as canceled requests.
  const leaving = open()
  await begun(leaving)
  leaving.destroy()

  const session = open()
  const code = new Promise((resolve) => session.once("goaway", resolve))
  for (const stream of await begun(session)) stream.close(constants.NGHTTP2_CANCEL)
  assert.strictEqual(await code, constants.NGHTTP2_ENHANCE_YOUR_CALM)
  assert.deepStrictEqual(reported, ["too many canceled requests"])
})

it("admission delays rejections to a client that has received too many", async () => {
  // One rejection per 1,000 seconds, so that the second cannot arrive even on a slow machine.
  const { open, reported } = await listening({ resetsPerSecond: 0.001, rateBurstMs: 1_000_000 })
  const session = open()
  const answered: Array<string> = []
  const call = async (method: string) => {
    const stream = begin(session, BODY, method)
    stream.end()
    await until(stream, "response")
    answered.push(method)
  }
  await call(REJECTED_METHOD)
  void call(REJECTED_METHOD)
  await call(REPLIES)
  assert.deepStrictEqual(answered, [REJECTED_METHOD, REPLIES])
  await closed(open())
  assert.match(reported.join(), /too many canceled or rejected requests/)
})

it("admission resets the oldest incomplete request when there are too many", async () => {
  const { open } = await listening({ requestsArrivingMax: 2 })
  const slow = Array.from({ length: 2 }, () => begin(open(), BODY))
  const reset = slow.map((stream) => until(stream, "close"))
  for (let i = 0; i < 3; i++) {
    const whole = begin(open(), BODY)
    whole.end()
    await until(whole, "response")
  }
  await Promise.race(reset)
  assert.include(
    slow.map(({ rstCode }) => rstCode),
    constants.NGHTTP2_ENHANCE_YOUR_CALM
  )
})

it("admission resets the oldest incomplete request when they buffer too many bytes", async () => {
  const { open } = await listening({ requestsArrivingBytesMax: 100_000 })
  const session = open()
  // Each body is far below the size limit for a single request.
  const slow = Array.from({ length: 3 }, () => begin(session, Buffer.alloc(40_000)))
  await until(slow[0]!, "close")
  assert.strictEqual(slow[0]!.rstCode, constants.NGHTTP2_ENHANCE_YOUR_CALM)
  slow[2]!.end()
  await until(slow[2]!, "response")
})

it("admission reports the reason to a dialer that it rejects", async () => {
  const { open, at } = await listening({ handshakesOpenPerAddressMax: 1 })
  assert.strictEqual(await status(open()), 200)
  const side = new ConnectionRecorder()
  makeConnectTransport().dial(at, side.events)
  await side.until(() => side.closes.length === 1)
  assert.match(side.closes[0]!, /is limiting links from this address; behind a proxy/)
})
