/** Tests that links over unary calls preserve message order and reconnect after a failure. */
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  phaseMessage,
  receivedSequences,
  retransmit
} from "../../../test/support/harnesses/link.ts"
import { PHASE, UnaryNet, type UnaryNetOptions } from "../../../test/support/harnesses/unaryLink.ts"
import { recordMarks } from "../../base/coverageMark.ts"
import { LIMITS } from "../../base/limits.ts"
import { HANDSHAKE_FRAMES_MAX } from "../../base/ports.ts"
import { Prng } from "../../base/prng.ts"
import { getMethodId, type Message } from "../../wire/messages/message.ts"
import type { Channel } from "../channel.ts"
import { makeDialerHandshake } from "../handshake.ts"
import type { LinkCall } from "./unaryHeaders.ts"
import { UNARY_IN_FLIGHT } from "./unaryLink.ts"

const method = getMethodId(PHASE)
const makeMessage = (sequence: number, length = 10): Message =>
  ({ ...phaseMessage(sequence, length), method }) as Message
const upTo = (n: number): ReadonlyArray<number> => Array.from({ length: n }, (_, i) => i + 1)

const open = (options: UnaryNetOptions = {}, seed = 7): UnaryNet => {
  const net = new UnaryNet(new Prng(seed), options)
  net.settle()
  return net
}
const kinds = (net: UnaryNet): ReadonlyArray<string> =>
  net.made.map(({ headers }) => `${headers["quorate-from"]} ${headers["quorate-call"]}`)

describe("UnaryLink", () => {
  it("uses only the dialer's calls for the handshake, after which both sides call", () => {
    const net = open()
    expect(kinds(net).toSorted()).toEqual(["1 handshake", "1 send", "2 send"])
    expect(net.hosts.map(({ opened }) => opened.map(({ node }) => node))).toEqual([[2], [1]])
  })

  it("sends a phase message as a single call, which the response acknowledges", () => {
    const net = open()
    net.made.splice(0)
    net.dialer.channel!.send(makeMessage(1, 2000))
    net.pass(500)
    expect(receivedSequences(net.acceptor)).toEqual([1])
    expect(net.made.length, "the answer acknowledges").toBe(1)
    const [call] = net.made
    expect(call!.method).toBe(PHASE)
    expect(call!.body).toEqual(new Uint8Array(2000))
    expect(net.dialer.channel!.queuedBytes).toBe(0)
  })

  it("delivers each message exactly once and in order under random schedules", async () => {
    const marks = new Set<string>()
    await fc.assert(
      fc.property(fc.integer(), (seed) => {
        for (const mark of recordMarks(() => runSchedule(seed)).keys()) marks.add(mark)
      }),
      // In this regression example, an older link opens after a newer link.
      { numRuns: 40, examples: [[-1490079546]] }
    )
    for (const it of ["unary link: out of order", "unary link: duplicate frame"]) {
      expect(marks).toContain(it)
    }
  })
})

/**
 * Lets both sides send while calls are reordered, duplicated, lost or delivered after their caller
 * has timed out. The messages of each channel are numbered from 1.
 */
const runSchedule = (seed: number): void => {
  const prng = new Prng(seed)
  const net = new UnaryNet(prng)
  const latest = new Map<Channel, number>()
  for (let step = 0; step < 300; step++) {
    const { channel } = net.hosts[prng.below(2)]!
    if (channel?.isOpen === true && prng.chance(300)) {
      for (let i = prng.below(9); i > 0 && channel.queuedBytes < 20_000; i--) {
        const next = (latest.get(channel) ?? 0) + 1
        latest.set(channel, next)
        channel.send(makeMessage(next, prng.pick([0, 10, 700, 3000])))
      }
    }
    net.turn()
    if (net.inFlight.length > 0) deliverRandomCall(net, prng)
    if (prng.chance(100)) {
      net.nowMs += net.limits.tickMs
      for (const { links } of net.hosts) links.tick()
    }
    for (const { channel: open } of net.hosts) open?.release()
  }
  checkOrder(net)
  net.pass(12_000)
  expect(net.hosts.map(({ channel }) => channel?.isOpen)).toEqual([true, true])
  checkHealed(net)
  checkOrder(net)
}

const deliverRandomCall = (net: UnaryNet, prng: Prng): void => {
  const at = prng.below(net.inFlight.length)
  const call = net.inFlight[at]!
  if (prng.chance(20)) {
    net.inFlight.splice(at, 1)
    // The call fails for its caller, but may still reach the receiver.
    call.lose()
    if (prng.chance(500)) call.run(net)
    net.turn()
  } else {
    if (call.reply === undefined && prng.chance(50)) call.run(net)
    net.move(at)
  }
}

/** Checks that each channel has received a prefix of the messages that were sent on it. */
const checkOrder = (net: UnaryNet): void => {
  for (const { heard } of net.hosts) {
    for (const [, positions] of heard) expect(positions).toEqual(upTo(positions.length))
  }
}

/** Breaks all links, and checks that the replacement channels lose no messages. */
const checkHealed = (net: UnaryNet): void => {
  for (const { unary } of net.hosts) for (const link of unary.values()) link.fail("truncated")
  net.pass(3_000)
  for (const { channel } of net.hosts) for (const i of upTo(100)) channel!.send(makeMessage(i))
  net.pass(1_000)
  for (const { channel, heard } of net.hosts) {
    expect(heard.get(channel!)).toEqual(upTo(100))
    expect(channel!.queuedBytes).toBe(0)
  }
}

describe("UnaryLink at its limits", () => {
  it("keeps at most UNARY_IN_FLIGHT calls in flight", () => {
    const net = open()
    net.made.splice(0)
    for (const i of upTo(200)) net.dialer.channel!.send(makeMessage(i))
    net.turn()
    expect(net.made.length).toBe(UNARY_IN_FLIGHT)
    net.settle()
    expect(receivedSequences(net.acceptor)).toEqual(upTo(200))
  })

  it("responds to a call only after all earlier frames have arrived", () => {
    const net = open()
    for (const i of upTo(3)) net.dialer.channel!.send(makeMessage(i))
    net.turn()
    net.move(2)
    net.move(1)
    expect([net.inFlight.length, receivedSequences(net.acceptor)]).toEqual([1, []])
    net.move(0)
    expect([net.inFlight.length, receivedSequences(net.acceptor)]).toEqual([3, [1, 2, 3]])
  })

  it("rejects out-of-order calls once they exceed linkQueueBytesMax", () => {
    const net = open({ limits: { linkQueueBytesMax: 6_000_000 } })
    for (const i of upTo(60)) net.dialer.channel!.send(makeMessage(i, 30_000))
    net.turn()
    const link = [...net.acceptor.unary.values()][0]!
    const codes = new Set<string | undefined>()
    const body = new Uint8Array(1_000_000)
    for (const { call } of net.inFlight.slice(1)) {
      link.handleCall({ ...call, body }, ({ code }) => codes.add(code))
    }
    expect([...codes]).toEqual(["resource_exhausted"])
  })

  it("deduplicates calls, and lets a retry replace a call that is still waiting", () => {
    const net = open()
    for (const i of upTo(2)) net.dialer.channel!.send(makeMessage(i))
    net.turn()
    const [first, second] = net.inFlight.map(({ call }) => call)
    const link = [...net.acceptor.unary.values()][0]!
    const results: Array<string> = []
    const take = (call: LinkCall, name: string): void =>
      link.handleCall(call, ({ code = "done" }) => results.push(`${name} ${code}`))
    take(second!, "second")
    take(second!, "second again")
    take(first!, "first")
    take(first!, "first again")
    take(second!, "second at last")
    expect(results).toEqual([
      "second replaced",
      "first done",
      "second again done",
      "first again done",
      "second at last done"
    ])
    expect(receivedSequences(net.acceptor)).toEqual([1, 2])
  })

  it("closes and reconnects when a call fails, which the peer detects by keep-alive", () => {
    const net = open()
    net.acceptor.channel!.send(retransmit(1))
    net.turn()
    net.inFlight.shift()!.lose()
    expect(net.acceptor.ends.map(({ text }) => text)).toEqual(["unary call failed: lost"])
    expect(net.dialer.ends).toEqual([])
    net.pass(2 * LIMITS.unaryKeepAliveMs)
    expect(net.dialer.ends.length).toBe(1)
    expect(net.hosts.map(({ opened }) => opened.length)).toEqual([2, 2])
  })

  it("sends all queued messages before its goodbye", () => {
    const net = open()
    net.dialer.channel!.send(makeMessage(1))
    net.dialer.links.close({ code: "not_ready", detail: "node is shutting down" })
    net.settle()
    expect(receivedSequences(net.acceptor)).toEqual([1])
    expect(net.acceptor.ends.map(({ text }) => text)).toEqual(["not_ready: node is shutting down"])
    net.settle()
    expect(net.hosts.map(({ unary }) => unary.size)).toEqual([0, 0])
  })

  it("returns the reason for a rejected handshake in the response", () => {
    const net = open({
      dialer: () => makeDialerHandshake({ security: "plaintext", versions: [2] })
    })
    expect(kinds(net)).toEqual(["1 handshake"])
    expect(net.broke.some((text) => text.startsWith("unsupported_version"))).toBe(true)
  })

  it("limits the number of calls that a handshake may take", () => {
    const net = new UnaryNet(new Prng(7))
    const { call } = net.inFlight[0]!
    // Without a link to close it, this connection would take any number of handshake calls.
    const link = net.dial(net.acceptor, undefined, { group: "g", from: 2, to: 1 })
    const codes: Array<string | undefined> = []
    for (let frame = 1; frame <= HANDSHAKE_FRAMES_MAX + 1; frame++) {
      const headers = { ...call.headers, "quorate-frame": `${frame}` }
      link.handleCall({ ...call, headers }, ({ code }) => codes.push(code))
    }
    expect(codes).toEqual(["resource_exhausted"])
  })

  it("reports a rejection that precedes the handshake, and backs off", () => {
    const net = open({ refusal: { code: "wrong_group", detail: "this is another group" } })
    expect(net.broke).toEqual(["wrong_group: this is another group"])
    net.pass(LIMITS.redialMsMax)
    expect(net.made.length, "and is dialled ever more seldom").toBeLessThan(4)
  })

  it("rejects a malformed call or a frame far ahead of the sequence without closing", () => {
    const net = open()
    const link = [...net.acceptor.unary.values()][0]!
    const replies: Array<string | undefined> = []
    net.dialer.channel!.send(makeMessage(1))
    net.turn()
    const { call } = net.inFlight[0]!
    const take = (headers: Record<string, string>): void =>
      link.handleCall({ ...call, headers: { ...call.headers, ...headers } }, ({ code }) =>
        replies.push(code)
      )
    take({ "quorate-frame": "1000" })
    for (const header of ["sequence", "sequence", "index", "lane", "channel", "credit"]) {
      take({ [`quorate-${header}`]: "-1" })
    }
    expect(replies).toEqual(["resource_exhausted", ...Array(6).fill("malformed")])
    net.settle()
    expect(receivedSequences(net.acceptor)).toEqual([1])
  })
})
