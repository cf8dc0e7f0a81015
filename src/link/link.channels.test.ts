/** Tests that the channels of a link have separate flow control and are scheduled fairly. */
import { describe, expect, it } from "vitest"
import {
  deliverAll,
  linkMembers,
  makeHello,
  makeLinkPair,
  makeOpenLink,
  makePacket,
  messagesFrame,
  phaseMessage,
  plaintextDialer,
  receivedSequences,
  retransmit,
  SMALL_LIMITS,
  TestLink
} from "../../test/support/harnesses/link.ts"
import { recordMarks } from "../base/coverageMark.ts"
import { LIMITS } from "../base/limits.ts"
import { METADATA_BYTES_MAX } from "../base/metadata.ts"

describe("Link flow control", () => {
  it("blocks everything but control messages until the receiver grants more credit", () => {
    const [a, b] = linkMembers(SMALL_LIMITS)
    for (let i = 1; i < 10; i++) a.channel!.send(phaseMessage(i, 900))
    deliverAll(a, b)
    const first = receivedSequences(b).length
    expect(first).toBeLessThan(9)
    a.channel!.send(retransmit(3))
    deliverAll(a, b)
    expect(b.received.at(-1), "control passes").toEqual(retransmit(3))
    b.release()
    deliverAll(a, b)
    expect(receivedSequences(b)).toEqual(Array.from({ length: 9 }, (_, i) => i + 1))
  })

  it("delivers many control messages without consuming credit", () => {
    const [a, b] = linkMembers(SMALL_LIMITS)
    const asks = Array.from({ length: 150 }, (_, i) => {
      return {
        kind: "retransmitLane",
        lane: "abcdefghijklmno.65535",
        from: 2 ** 50 + i,
        to: 2 ** 51
      } as const
    })
    a.channel!.send(phaseMessage(1, 500))
    for (const ask of asks) a.channel!.send(ask)
    deliverAll(a, b)
    expect(b.core.end).toBeUndefined()
    expect(b.received.filter(({ kind }) => kind === "retransmitLane")).toEqual(asks)
    expect(receivedSequences(b)).toEqual([1])
  })

  it("tracks credit per channel, so that a stalled group does not delay other groups", () => {
    const stuck = new TestLink({ hello: makeHello(2, { group: "h" }) })
    const [a, b] = makeLinkPair(
      { hello: makeHello(1), limits: SMALL_LIMITS },
      {
        hello: makeHello(2),
        limits: SMALL_LIMITS,
        receive: (channel) => channel.release(),
        offered: ({ group }) => (group === "h" ? stuck.port : undefined)
      }
    )
    const other = new TestLink({ hello: makeHello(1, { group: "h" }) })
    a.core.open(other.port)
    deliverAll(a, b)
    for (let i = 1; i < 11; i++) other.channel!.send(phaseMessage(i, 900))
    for (let i = 1; i < 30; i++) {
      a.channel!.send(phaseMessage(i, 900))
      deliverAll(a, b)
    }
    expect(receivedSequences(stuck).length).toBeLessThan(10)
    expect(receivedSequences(b).length).toBe(29)
  })

  it("replaces replies with link_overrun errors when a client stops reading", () => {
    const marks = recordMarks(() => {
      const [client, node] = makeLinkPair(
        { hello: makeHello(0), limits: SMALL_LIMITS },
        { hello: makeHello(1), limits: SMALL_LIMITS }
      )
      const session = "s".repeat(22)
      for (let index = 1; index < 30; index++) {
        node.channel!.send({ kind: "reply", session, index, body: new Uint8Array(900) })
      }
      expect(node.channel!.queuedBytes).toBeLessThan(2 * SMALL_LIMITS.creditBytes + 2000)
      for (let i = 0; i < 20; i++) {
        deliverAll(client, node)
        client.release()
        client.core.tick(i)
      }
      const codes = client.received.map((message) => (message.kind === "reply" ? message.code : ""))
      expect(codes).toHaveLength(29)
      const late = codes.indexOf("link_overrun")
      expect(late).toBeGreaterThan(9)
      expect(late).toBeLessThan(20)
      expect(new Set(codes.slice(late))).toEqual(new Set(["link_overrun"]))
      expect([client.ends, node.ends]).toEqual([[], []])
    })
    expect(marks.get("channel: reply held back")).toBeGreaterThan(9)
  })

  it("closes the link when the peer exceeds its credit", () => {
    const side = makeOpenLink(SMALL_LIMITS)
    let cut = 0
    for (let i = 3; i < 12 && !side.core.isClosed; i++) {
      side.core.receive(makePacket(i, messagesFrame(phaseMessage(i, 1900))))
      cut = i
    }
    expect(cut).toBe(5)
    expect(side.core.end?.goodbye?.detail).toContain("(granted: 4800)")
  })
})

describe("Link channels", () => {
  it("accept a message with the maximum body size and the maximum metadata size", () => {
    const [client, node] = makeLinkPair({ hello: makeHello(0) }, { hello: makeHello(2) })
    deliverAll(client, node)
    const body = new Uint8Array(LIMITS.bodyBytesMax)
    const metadata = new Uint8Array(METADATA_BYTES_MAX)
    client.channel!.send({ kind: "oneWay", method: 1, body, metadata })
    deliverAll(client, node)
    expect(node.core.end).toBeUndefined()
    expect(node.received).toHaveLength(1)
  })

  it("let a small message overtake the fragments of a large message on another channel", () => {
    const second = new TestLink({ hello: makeHello(2, { group: "h" }) })
    const [a, b] = makeLinkPair(
      { hello: makeHello(1), limits: SMALL_LIMITS },
      {
        hello: makeHello(2),
        limits: SMALL_LIMITS,
        offered: ({ group }) => (group === "h" ? second.port : undefined)
      }
    )
    const other = new TestLink({ hello: makeHello(1, { group: "h" }) })
    a.core.open(other.port)
    deliverAll(a, b)
    a.channel!.send(phaseMessage(1, 1900))
    other.channel!.send(phaseMessage(1, 10))
    a.channel!.send(retransmit(1))
    const sent = a.contents().map((c) => [c.kind, "channel" in c ? c.channel : 0])
    expect(sent).toEqual([
      ["messages", 1],
      ["messages", 3],
      ["fragment", 1],
      ["fragment", 1],
      ["fragment", 1]
    ])
  })
})

describe("Link: a channel that is replaced before it has answered the opening", () => {
  it("sends only its goodbye and leaves the link open", () => {
    const b = new TestLink({ hello: makeHello(2) })
    const a = new TestLink({ hello: makeHello(1), handshake: plaintextDialer() })
    deliverAll(a, b)
    a.core.open(a.port)
    b.take(a.flushAll())
    b.channel!.send(retransmit(1))
    b.channel!.close({ code: "replaced", detail: "a newer one" })
    deliverAll(a, b)
    expect([a.core.isOpen, b.core.isOpen]).toEqual([true, true])
    expect(a.ends.map((end) => end.goodbye?.code)).toEqual(["replaced"])
    expect(a.received).toEqual([])
  })
})
