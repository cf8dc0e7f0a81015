/** Tests the mapping of frames to unary calls (section 18 of docs/reference/wire-protocol.md). */
import { describe, expect, it } from "vitest"
import { readTestVectors } from "../../../test/support/models/wireVectors.ts"
import { LIMITS } from "../../base/limits.ts"
import { decodeFrame, encodeFrame } from "../../wire/frame.ts"
import { makeSessionKey } from "../../wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../wire/messages/message.ts"
import { decodeLinkCall, encodeLinkCall, LINK_HEADER, parseRoute } from "./unaryHeaders.ts"

const NAME = "kv.v1.Store/Get"
const route = { link: "ab".repeat(16), group: "demo", from: 1, to: 2 }
const options = {
  isHandshake: false,
  isEncrypted: false,
  route,
  limits: LIMITS,
  sequence: 3,
  methodName: (method: number) => (method === getMethodId(NAME) ? NAME : undefined)
}
const messageWith = (overrides: Partial<PhaseMessage> = {}): PhaseMessage => ({
  kind: "phase",
  sequence: 5,
  lane: "slots",
  index: 7,
  method: getMethodId(NAME),
  round: 2,
  ackedBelow: 0,
  body: Uint8Array.of(0x0a, 1, 0x61),
  ...overrides
})
const makeFrame = (message: PhaseMessage, credit = 0): Uint8Array => {
  const content = { kind: "messages", channel: 1, messages: [message] } as const
  return encodeFrame({ sequence: 3, credit, content })
}
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")

describe("encodeLinkCall", () => {
  it("matches the example in the wire protocol reference", () => {
    const vectors = readTestVectors("18.")
    const frame = makeFrame(messageWith())
    expect(hex(frame)).toBe(vectors["reconstructed frame"])
    const packet = { frame }
    const call = encodeLinkCall(packet, options)
    expect(call.method).toBe(NAME)
    expect(hex(call.body)).toBe("0a0161")
    expect(call.headers).toEqual({
      "quorate-call": "phase",
      "quorate-link": route.link,
      "quorate-from": "1",
      "quorate-to": "2",
      "quorate-frame": "3",
      "quorate-channel": "1",
      "quorate-sequence": "5",
      "quorate-lane": "slots",
      "quorate-index": "7",
      "quorate-round": "2"
    })
    expect(decodeLinkCall(call, LIMITS)).toEqual({ sequence: 3, packet })
  })

  it("round-trips every field of a phase message", () => {
    const full = messageWith({
      lane: makeSessionKey(1_764_000_000_000, new Uint8Array(16).fill(0xab)),
      ackedBelow: 4,
      author: 9,
      signature: new Uint8Array(64).fill(7),
      trace: new Uint8Array(25).fill(3)
    })
    const frame = makeFrame(full, 5_000_000)
    const call = encodeLinkCall({ frame }, options)
    expect(Object.keys(call.headers).length).toBe(Object.keys(LINK_HEADER).length - 1)
    expect(decodeLinkCall(call, LIMITS)!.packet.frame).toEqual(frame)
    expect(decodeFrame(frame)).toMatchObject({ credit: 5_000_000 })
  })

  it("falls back to Peer/Send for an unknown method or an encrypted packet", () => {
    const frame = makeFrame(messageWith({ method: 7 }))
    expect(encodeLinkCall({ frame }, options)).toMatchObject({ method: "quorate.v1.Peer/Send" })
    const packet = { frame: makeFrame(messageWith()) }
    const call = encodeLinkCall(packet, { ...options, isEncrypted: true })
    expect(call.method).toBe("quorate.v1.Peer/Send")
    expect(decodeLinkCall(call, LIMITS)).toEqual({ sequence: 3, packet })
  })
})

describe("malformed link calls", () => {
  const call = encodeLinkCall({ frame: makeFrame(messageWith()) }, options)
  it.each([
    ["sequence", "0"],
    ["sequence", "1.5"],
    ["sequence", "99999999999999999"],
    ["channel", "9007199254740992"],
    ["round", "9007199254740992"],
    ["sequence", undefined],
    ["lane", "Slots"],
    ["lane", "00".repeat(21)],
    ["signature", "00"],
    ["trace", "xx"],
    ["call", "send"],
    ["call", "handshake"]
  ] as const)("decodeLinkCall rejects the header %s with the value %s", (name, value) => {
    const headers: Record<string, unknown> = { ...call.headers, [LINK_HEADER[name]]: value }
    if (value === undefined) delete headers[LINK_HEADER[name]]
    expect(decodeLinkCall({ ...call, headers }, LIMITS)).toBeUndefined()
  })

  it("parseRoute rejects a missing or invalid link, sender or recipient header", () => {
    expect(parseRoute({ ...call.headers, "quorate-group": "demo" })).toEqual(route)
    for (const header of ["quorate-link", "quorate-from", "quorate-to"]) {
      for (const value of [undefined, "", "0", "zz".repeat(16), ["1", "2"]]) {
        expect(parseRoute({ ...call.headers, [header]: value })).toBeUndefined()
      }
    }
  })
})
