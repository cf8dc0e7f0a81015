/** The limits that apply to unary links before their hosts authenticate. */
import { type ClientHttp2Session, connect } from "node:http2"
import { Effect } from "effect"
import { beforeEach, describe, expect, it, onTestFinished } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import type { Connection } from "../../src/base/ports.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { encodePacket } from "../../src/wire/frame.ts"
import { eventually } from "../support/eventually.ts"
import { linkHello, makePacket } from "../support/harnesses/link.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  makeHostServices
} from "../support/network/connections.ts"

const limits = { ...LIMITS, handshakesOpenPerAddressMax: 3, handshakesOpenMax: 6 }
const hello = encodePacket(makePacket(1, linkHello()))

let accepted: Array<Connection>
let protocolErrors: Array<string>
let session: ClientHttp2Session
beforeEach(async () => {
  accepted = []
  protocolErrors = []
  const at = await findFreeAddress()
  const listener = await Effect.runPromise(
    makeConnectTransport(limits).listen(at, {
      ...makeHostServices((connection) => {
        accepted.push(connection)
        return new ConnectionRecorder().events
      }),
      peer: (ends) => ({ ...ends, address: "127.0.0.1:1", methodName: () => undefined }),
      onProtocolError: (_, what) => void protocolErrors.push(what)
    })
  )
  onTestFinished(() => Effect.runPromise(listener.close))
  session = connect(`http://${at}`)
  session.on("error", () => {})
  onTestFinished(() => session.destroy())
})

let count = 0
/** Sends the first call of a link. The result's `code` is set when the response arrives. */
const handshake = (body: Uint8Array, more: object = {}): { code?: string } => {
  const stream = session.request({
    ":method": "POST",
    ":path": "/quorate.v1.Peer/Handshake",
    "content-type": "application/proto",
    "quorate-call": "handshake",
    "quorate-link": (++count).toString(16).padStart(32, "0"),
    "quorate-group": "g",
    "quorate-from": "1",
    "quorate-to": "2",
    "quorate-frame": "1",
    ...more
  })
  const answer: { code?: string } = {}
  stream.on("response", (headers) => {
    answer.code = String(headers["quorate-code"] ?? "none")
  })
  stream.on("error", () => {})
  stream.resume()
  stream.end(body)
  return answer
}

describe("a unary link listener", () => {
  it("limits pending handshakes per address until they complete or close", async () => {
    const first = [1, 2, 3].map(() => handshake(hello))
    await eventually(() => accepted.length === 3)
    const more = [handshake(hello), handshake(hello)]
    await eventually(() => more.every(({ code }) => code === "resource_exhausted"))
    expect(first).toEqual([{}, {}, {}])
    expect(protocolErrors[0]).toContain("too many pending handshakes")
    accepted[0]!.close()
    accepted[1]!.markAuthenticated()
    await eventually(() => first[0]!.code === "not_ready")
    handshake(hello)
    handshake(hello)
    await eventually(() => accepted.length === 5)
    const last = handshake(hello)
    await eventually(() => last.code === "resource_exhausted")
    expect(accepted.length).toBe(5)
  })

  it("rejects an oversized handshake and any call that precedes the handshake", async () => {
    const large = handshake(new Uint8Array(5_000))
    await eventually(() => large.code === "too_large")
    const late = handshake(hello, { "quorate-frame": "2" })
    const told = handshake(hello, { "quorate-call": "send" })
    const nobody = handshake(hello, { "quorate-from": "0" })
    await eventually(() => [late, told, nobody].every(({ code }) => code !== undefined))
    expect([late.code, told.code, nobody.code]).toEqual(["not_ready", "not_ready", "malformed"])
  })

  it("rejects a call that uses another member's link ID", async () => {
    const link = { "quorate-link": "ab".repeat(16) }
    handshake(hello, link)
    await eventually(() => accepted.length === 1)
    const other = handshake(hello, { ...link, "quorate-from": "3", "quorate-call": "send" })
    await eventually(() => other.code === "malformed")
    expect(accepted.length).toBe(1)
  })
})
