import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  deliverAll,
  linkHello,
  linkMembers,
  makeHello,
  makeLinkPair,
  makePacket,
  phaseMessage,
  plaintextDialer,
  receivedSequences,
  retransmit,
  SMALL_LIMITS,
  TestLink
} from "../../test/support/harnesses/link.ts"
import { recordMarks } from "../base/coverageMark.ts"
import { LIMITS } from "../base/limits.ts"
import type { Packet } from "../base/ports.ts"
import { Prng } from "../base/prng.ts"
import { decodeFrame } from "../wire/frame.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import { checkHello } from "./checkHello.ts"
import { toPacket } from "./link.ts"

const kinds = (packets: ReadonlyArray<Packet>): ReadonlyArray<string> =>
  packets.map((p) => decodeFrame(p.frame)!.content.kind)

describe("Link handshake", () => {
  it("opens channels and sends queued messages only after the handshake", () => {
    const a = new TestLink({ hello: makeHello(1), handshake: plaintextDialer() })
    const b = new TestLink({ hello: makeHello(2) })
    const channel = a.core.open(a.port)
    channel.send(retransmit(1))
    expect(b.flushAll(), "who was dialled waits").toEqual([])
    const first = a.flushAll()
    expect(kinds(first)).toEqual(["handshake"])
    b.take(first)
    expect(b.core.isOpen).toBe(true)
    const second = b.flushAll()
    expect(kinds(second)).toEqual(["handshake"])
    a.take(second)
    expect(a.core.isOpen).toBe(true)
    const third = a.flushAll()
    expect(kinds(third), "what is queued waits until the channel is open").toEqual(["open"])
    b.take(third)
    expect(b.opened).toEqual([makeHello(1)])
    deliverAll(a, b)
    expect(a.opened).toEqual([makeHello(2)])
    expect(b.received).toEqual([retransmit(1)])
  })

  it("sends only a goodbye when it rejects the handshake", () => {
    const a = new TestLink({ hello: makeHello(1), handshake: plaintextDialer() })
    const b = new TestLink({ hello: makeHello(2) })
    b.take([makePacket(1, linkHello(9))])
    expect(b.core.end?.goodbye?.code).toBe("unsupported_version")
    const sent = b.flushAll()
    expect(kinds(sent)).toEqual(["goodbye"])
    a.flushAll()
    a.take(sent)
    expect(a.core.end).toMatchObject({ by: "peer", goodbye: { code: "unsupported_version" } })
    expect(a.flushAll()).toEqual([])
  })

  it("does not let an unauthenticated peer announce the next epoch", () => {
    const a = new TestLink({ hello: makeHello(1), handshake: plaintextDialer() })
    const b = new TestLink({ hello: makeHello(2) })
    a.core.open(a.port)
    b.core.close({ code: "epoch_gone", detail: "", chain: Uint8Array.of(1) })
    a.take(b.flushAll())
    expect([a.core.end, ...a.ends].map((end) => end?.goodbye?.code)).toEqual([
      "malformed",
      "malformed"
    ])
  })
})

describe("Link: opening a channel", () => {
  it("closes only the channel, not the link, when check rejects the hello", () => {
    const [a, b] = makeLinkPair({ hello: makeHello(1) }, { hello: makeHello(2, { group: "h" }) })
    const goodbye = checkHello(makeHello(2, { group: "h" }), makeHello(1))
    expect(b.ends).toMatchObject([{ by: "us", goodbye }])
    expect(a.ends).toMatchObject([{ by: "peer", goodbye }])
    expect(a.opened.concat(b.opened)).toEqual([])
    expect([a.core.isOpen, b.core.isOpen]).toEqual([true, true])
    a.core.open(a.port)
    deliverAll(a, b)
    expect(a.ends.length, "the next one has a number of its own").toBe(2)
  })

  it("rejects a channel between two clients even if check accepts it", () => {
    const check = () => undefined
    const [a] = makeLinkPair({ hello: makeHello(0), check }, { hello: makeHello(0), check })
    const goodbye = {
      code: "wrong_group",
      detail: "both peers are clients; connect to a node instead"
    }
    expect(a.ends).toMatchObject([{ goodbye }])
  })

  it("keeps the channels separate when both sides open one simultaneously", () => {
    const called = new TestLink({ hello: makeHello(1) })
    const [a, b] = makeLinkPair(
      { hello: makeHello(1), offered: () => called.port },
      { hello: makeHello(2) }
    )
    const back = new TestLink({ hello: makeHello(2) })
    a.core.open(a.port)
    b.core.open(back.port)
    deliverAll(a, b)
    expect([a, b, called, back].map(({ opened }) => opened.length)).toEqual([2, 2, 1, 1])
    called.channel!.send(phaseMessage(1, 10))
    deliverAll(a, b)
    expect([a, b, called, back].map(({ received }) => received.length)).toEqual([0, 0, 0, 1])
  })

  it("rejects a channel for an unknown group or beyond channelsMax", () => {
    const limits = { ...LIMITS, channelsMax: 2 }
    const goodbye: Goodbye = { code: "wrong_group", detail: "no such group" }
    const [a, b] = makeLinkPair(
      { hello: makeHello(1) },
      { hello: makeHello(2), limits, offered: ({ group }) => (group === "g" ? undefined : goodbye) }
    )
    const other = new TestLink({ hello: makeHello(1, { group: "h" }) })
    a.core.open(other.port)
    deliverAll(a, b)
    expect(other.ends).toMatchObject([{ by: "peer", goodbye }])
    for (let i = 0; i < 3; i++) a.core.open(a.port)
    deliverAll(a, b)
    expect(a.opened.length).toBe(2)
    expect(a.ends.map((end) => end.goodbye?.code)).toEqual([
      "resource_exhausted",
      "resource_exhausted"
    ])
    expect(b.core.channelCount).toBe(2)
  })
})

describe("Link: sending messages", () => {
  it("delivers messages in order and becomes idle under random schedules", async () => {
    await fc.assert(
      fc.property(fc.integer(), (seed) => {
        runSchedule(new Prng(seed))
      }),
      { numRuns: 150 }
    )
  })

  it("batches messages up to the target size, and sends larger ones alone or in fragments", () => {
    const [a, b] = linkMembers(SMALL_LIMITS)
    const sizes = [100, 100, 100, 100, 100, 100, 650, 1900, 10, 10]
    for (const [i, size] of sizes.entries()) a.channel!.send(phaseMessage(i + 1, size))
    for (let i = 11; i < 31; i++) a.channel!.send(phaseMessage(i, 0))
    expect(a.hurries).toBeGreaterThan(0)
    const packets = a.flushAll()
    const lists = packets.map(({ frame: bytes }) => {
      const { content } = decodeFrame(bytes)!
      return content.kind === "messages" ? content.messages.length : content.kind
    })
    expect(lists).toEqual([4, 2, 1, "fragment", "fragment", "fragment", 8, 8, 6])
    for (const { frame: bytes } of packets) expect(bytes.length).toBeLessThan(760)
    b.take(packets)
    expect(receivedSequences(b)).toEqual(Array.from({ length: 30 }, (_, i) => i + 1))
  })

  it("coalesces progress messages and appends control messages to the next frame", () => {
    const [a, b] = linkMembers()
    for (let i = 1; i < 9; i++) a.channel!.send({ kind: "progress", received: i, finished: 0 })
    a.channel!.send(phaseMessage(1, 10))
    a.channel!.send(retransmit(7))
    const packets = a.flushAll()
    expect(packets.length).toBe(1)
    b.take(packets)
    expect(b.received.map(({ kind }) => kind)).toEqual(["phase", "progress", "retransmit"])
    expect(b.received[1]).toEqual({ kind: "progress", received: 8, finished: 0 })
  })

  it("does not coalesce control messages that request different ranges", () => {
    const [a, b] = linkMembers()
    const asked = [
      { kind: "retransmitLane", lane: "slots", from: 7, to: 20 },
      { kind: "retransmitLane", lane: "slots", from: 7, to: 8 }
    ] as const
    for (const one of asked) a.channel!.send(one)
    deliverAll(a, b)
    expect(b.received).toEqual(asked)
  })

  it("grants credit on a frame with messages if there is one, or else on an empty frame", () => {
    const [a, b] = linkMembers(SMALL_LIMITS)
    for (const [i, answer] of [retransmit(1), undefined].entries()) {
      a.channel!.send(phaseMessage(i + 1, 1600))
      b.take(a.flushAll())
      b.core.tick(1)
      expect(b.flushAll()).toEqual([])
      b.release()
      if (answer !== undefined) b.channel!.send(answer)
      const frames = b.flushAll().map(({ frame }) => decodeFrame(frame)!)
      const messages = answer === undefined ? [] : [answer]
      expect(frames).toMatchObject([{ content: { kind: "messages", channel: 1, messages } }])
      expect(frames[0]!.credit).toBeGreaterThan(SMALL_LIMITS.creditBytes)
    }
  })

  it("closes only the channel, not the link, when its send queue overflows", () => {
    const marks = recordMarks(() => {
      const [a, b] = linkMembers(SMALL_LIMITS)
      for (let i = 1; i < 8; i++) a.channel!.send(phaseMessage(i, 1900))
      expect(a.ends).toMatchObject([{ by: "us", goodbye: { code: "link_overrun" } }])
      expect(a.channel!.queuedBytes).toBe(0)
      deliverAll(a, b)
      expect(b.ends).toMatchObject([{ by: "peer", goodbye: { code: "link_overrun" } }])
      expect(b.received, "what was queued is dropped").toEqual([])
      expect([a.core.isOpen, b.core.isOpen]).toEqual([true, true])
    })
    expect(marks.get("channel: overrun")).toBe(1)
  })

  it("sends queued messages before the goodbye when the link closes", () => {
    const [a, b] = linkMembers()
    const goodbye: Goodbye = { code: "not_ready", detail: "node 1 stops" }
    a.channel!.send(phaseMessage(1, 10))
    a.core.close(goodbye)
    a.channel!.send(phaseMessage(2, 10))
    a.core.close({ code: "replaced", detail: "" })
    deliverAll(a, b)
    expect(receivedSequences(b)).toEqual([1])
    for (const [side, by] of [
      [a, "us"],
      [b, "peer"]
    ] as const) {
      expect(side.core.end).toMatchObject({ by, goodbye })
      expect(side.ends).toEqual([side.core.end])
    }
    b.channel!.send(retransmit(1))
    expect(b.flushAll()).toEqual([])
  })

  it("sends queued messages before the goodbye when a channel closes", () => {
    const [a, b] = linkMembers()
    a.channel!.send(phaseMessage(1, 10))
    a.channel!.close({ code: "replaced", detail: "" })
    a.channel!.send(phaseMessage(2, 10))
    deliverAll(a, b)
    expect(receivedSequences(b)).toEqual([1])
    expect(b.ends).toMatchObject([{ by: "peer", goodbye: { code: "replaced" } }])
    expect([a.core.channelCount, b.core.channelCount]).toEqual([0, 0])
  })

  it("stops delivering messages once the receiver has closed the channel", () => {
    const goodbye: Goodbye = { code: "replaced", detail: "a newer link" }
    const [a, b] = linkMembers(LIMITS, { receive: (channel) => channel.close(goodbye) })
    for (let i = 1; i < 4; i++) a.channel!.send(phaseMessage(i, 10))
    b.take(a.flushAll())
    expect(b.received.length).toBe(1)
    deliverAll(a, b)
    expect(a.ends).toMatchObject([{ by: "peer", goodbye }])
  })

  it("does not decode the messages of a closed channel", () => {
    const [a, b] = linkMembers()
    b.channel!.close({ code: "replaced", detail: "a newer link" })
    a.channel!.send(phaseMessage(1, 10))
    const packets = a.flushAll()
    // Wire type 7 does not exist, so decoding this envelope would close the link.
    packets[0]!.frame.fill(0xff, -12)
    b.take(packets)
    expect([b.core.end, b.received]).toEqual([undefined, []])
  })

  it("notifies its channels when the connection breaks", () => {
    const [a] = linkMembers()
    a.core.handleDisconnect("connection reset")
    const end = { scope: "link", by: "peer", goodbye: undefined, text: "connection reset" }
    expect(a.core.end).toEqual(end)
    expect(a.ends).toEqual([end])
    expect(a.flushAll()).toEqual([])
  })
})

describe("Link: idle timeout", () => {
  it("sends keep-alives, and closes after silenceMsMax without receiving anything", () => {
    const [a, b] = linkMembers()
    for (const side of [a, b]) side.core.tick(1)
    for (const side of [a, b]) side.core.tick(LIMITS.keepAliveMs)
    expect([a.flushAll(), b.flushAll()]).toEqual([[], []])
    a.core.tick(LIMITS.keepAliveMs + 1)
    const alive = a.flushAll()
    expect(kinds(alive)).toEqual(["messages"])
    b.take(alive)
    b.core.tick(LIMITS.silenceMsMax)
    b.core.tick(2 * LIMITS.silenceMsMax - 1)
    expect(b.core.isOpen, "it was heard").toBe(true)
    for (const late of [0, LIMITS.tickMs]) b.core.tick(2 * LIMITS.silenceMsMax + late)
    expect(b.core.end).toMatchObject({ by: "us", goodbye: { code: "deadline_exceeded" } })
  })
})

/**
 * Lets both sides send, flush, receive, grant credit and tick in a random order. Then drains the
 * link and checks that every message arrived in order.
 */
const runSchedule = (prng: Prng): void => {
  const sides = linkMembers(SMALL_LIMITS)
  const wires: [Array<Packet>, Array<Packet>] = [[], []]
  const next = [1, 1]
  let nowMs = 1
  const step = (me: 0 | 1): void => {
    const side = sides[me]
    const peer = sides[1 - me]!
    switch (prng.below(5)) {
      case 0:
        for (let i = prng.below(20); i > 0 && side.channel!.queuedBytes < 8000; i--) {
          side.channel!.send(phaseMessage(next[me]!++, prng.pick([0, 10, 80, 600, 1900])))
        }
        return
      case 1: {
        const bytes = side.core.nextPacket()
        if (bytes !== undefined) wires[me].push(toPacket(bytes))
        return
      }
      case 2:
        if (prng.chance(300)) side.core.tick(nowMs++)
        return
      case 3:
        return side.release()
      default: {
        const bytes = wires[me].shift()
        if (bytes !== undefined) peer.core.receive(bytes)
        expect(peer.core.end).toBeUndefined()
      }
    }
  }
  for (let i = 0; i < 400; i++) step(prng.below(2) as 0 | 1)
  const [a, b] = sides
  b.take(wires[0])
  a.take(wires[1])
  for (let i = 0; i < 40; i++) {
    deliverAll(a, b)
    for (const side of sides) side.release()
    for (const side of sides) side.core.tick(nowMs++)
  }
  sides.forEach((side, me) => {
    expect(receivedSequences(sides[1 - me]!)).toEqual(
      Array.from({ length: next[me]! - 1 }, (_, i) => i + 1)
    )
    expect(side.channel!.queuedBytes).toBe(0)
    expect(side.flushAll()).toEqual([])
  })
}
