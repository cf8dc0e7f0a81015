/** Tests that an on-path attacker cannot inject, modify or reorder messages on a secure link. */
import { describe, expect, it } from "vitest"
import { makeAcceptor, makeDialer } from "../../test/support/harnesses/handshake.ts"
import {
  makeHello,
  makeLinkPair,
  phaseMessage,
  receivedSequences,
  retransmit,
  SMALL_LIMITS,
  TestLink
} from "../../test/support/harnesses/link.ts"
import { scaleSeeds } from "../../test/support/seeds.ts"
import type { Packet } from "../base/ports.ts"
import { Prng } from "../base/prng.ts"
import { encodeFrame } from "../wire/frame.ts"
import type { SecurityLevel } from "../wire/linkHello.ts"
import { isPeerViolation } from "./channel.ts"

/** Returns two members on an open, authenticated link. The first member is the dialer. */
const authenticatedPair = (security: SecurityLevel): [TestLink, TestLink] =>
  makeLinkPair(
    { hello: makeHello(1), limits: SMALL_LIMITS, handshake: makeDialer({ security }) },
    {
      hello: makeHello(2),
      limits: SMALL_LIMITS,
      handshake: makeAcceptor({ securityLevels: [security] })
    }
  )

const flipped = (random: Prng, bytes: Uint8Array): Uint8Array => {
  const copy = bytes.slice()
  copy[random.below(copy.length)]! ^= 1 << random.below(8)
  return copy
}
/** Forges a goodbye with the correct sequence number, as an attacker without keys could. */
const forged = (random: Prng, sequence: number): Packet => ({
  frame: encodeFrame({
    sequence,
    credit: 0,
    content: {
      kind: "goodbye",
      channel: 0,
      goodbye: { code: "replaced", detail: "so says nobody" }
    }
  }),
  ...(random.chance(500) && { tag: random.bytes(16) })
})

/** Packets that the attacker has recorded on this link and on a second link, for replay. */
interface Known {
  readonly all: Array<Packet>
  /** The number of packets that the dialer has sent on this link. */
  sent: number
}

/** Applies one random attack, and returns the packets that the receiver sees as a result. */
const tampered = (random: Prng, packets: ReadonlyArray<Packet>, known: Known): Array<Packet> => {
  const out = [...packets]
  const at = random.below(out.length)
  const { frame, tag } = out[at]!
  const attacks: ReadonlyArray<() => void> = [
    () => out.splice(at, 1, { frame: flipped(random, frame), tag: tag! }),
    () => out.splice(at, 1, { frame, tag: flipped(random, tag!) }),
    () => out.splice(at, 1, { frame }),
    () => out.splice(at, 1, { frame: frame.subarray(0, random.below(frame.length)), tag: tag! }),
    () => out.splice(at, 1, { frame, tag: tag!.subarray(0, random.below(16)) }),
    () => out.splice(at, 0, out[at]!),
    () => out.splice(at, 1),
    () => out.splice(at, 0, random.pick(known.all)),
    () => out.splice(at, 0, forged(random, known.sent - packets.length + at + 1)),
    () => out.splice(random.below(at + 1), 0, ...out.splice(at, 1))
  ]
  random.pick(attacks)()
  return out
}

const same = (a: ReadonlyArray<Packet>, b: ReadonlyArray<Packet>): boolean =>
  a.length === b.length && a.every((packet, i) => packet === b[i])

describe.each(["encrypted"] as const)("Link under attack (%s)", (security) => {
  it.each([
    ["integrity_failure", 100],
    ["too_large", SMALL_LIMITS.batchBytesMax + 1]
  ])("closes with %s on an injected frame without blaming the peer", (code, length) => {
    const [, b] = authenticatedPair(security)
    const channel = b.channel!
    b.core.receive({ frame: new Uint8Array(length), tag: new Uint8Array(16) })
    expect(b.core.end?.goodbye?.code).toBe(code)
    expect(isPeerViolation(channel, b.core.end!)).toBe(false)
  })

  it("delivers large and small messages in order when there is no attack", () => {
    const [a, b] = authenticatedPair(security)
    for (let i = 1; i <= 20; i++) {
      a.channel!.send(phaseMessage(i, (i * 397) % 2000))
      b.take(a.flushAll())
      b.release()
      a.take(b.flushAll())
    }
    expect(receivedSequences(b)).toEqual(Array.from({ length: 20 }, (_, i) => i + 1))
  })

  it("closes with integrity_failure before any attack can add, change or drop a message", () => {
    let [cuts, arrived] = [0, 0]
    for (let seed = 0; seed < scaleSeeds(75); seed++) {
      const random = new Prng(seed)
      const [a, b] = authenticatedPair(security)
      const [, other] = authenticatedPair(security)
      other.channel!.send(retransmit(9))
      const known: Known = { all: other.flushAll(), sent: 0 }
      let sequence = 0
      let touched = false
      // Frames 1 to 3 were the hello, the proof and the channel opening.
      known.sent = 3
      for (let round = 0; round < 6 && !b.core.isClosed; round++) {
        for (let i = 1 + random.below(4); i > 0; i--) {
          a.channel!.send(phaseMessage(++sequence, random.below(1500)))
        }
        const packets = a.flushAll()
        known.sent += packets.length
        const attack = packets.length > 0 && random.chance(300)
        const passed = attack ? tampered(random, packets, known) : packets
        touched ||= !same(passed, packets)
        b.take(passed)
        b.release()
        const back = b.flushAll()
        known.all.push(...packets, ...back)
        if (!b.core.isClosed) a.take(back)
        // The received messages are always a prefix of the sent messages.
        const received = receivedSequences(b)
        expect(received, `seed ${seed}`).toEqual(received.map((_, i) => i + 1))
      }
      arrived += b.received.length
      // A dropped packet is detected no later than when the next packet arrives.
      a.channel!.send(retransmit(sequence))
      b.take(a.flushAll())
      expect([seed, b.core.isClosed]).toEqual([seed, touched])
      if (!touched) continue
      cuts++
      expect(b.core.end).toMatchObject({ by: "us", goodbye: { code: "integrity_failure" } })
    }
    expect(cuts).toBeGreaterThan(scaleSeeds(25))
    expect(arrived).toBeGreaterThan(scaleSeeds(250))
  })
})

describe("Link: a goodbye without an authentication tag", () => {
  const bye = (sequence: number): Packet => {
    const goodbye = { code: "deadline_exceeded", detail: "handshake timed out" } as const
    const content = { kind: "goodbye", channel: 0, goodbye } as const
    return { frame: encodeFrame({ sequence, credit: 0, content }) }
  }

  it("is treated as an aborted handshake if the peer has not finished the handshake", () => {
    const a = new TestLink({ hello: makeHello(1), handshake: makeDialer() })
    const b = new TestLink({ hello: makeHello(2), handshake: makeAcceptor() })
    b.take(a.flushAll())
    b.core.close({ code: "deadline_exceeded", detail: "handshake timed out" })
    a.take(b.flushAll())
    expect(a.core.end).toMatchObject({ by: "peer", goodbye: undefined })
    expect(a.core.end!.text).toContain("aborted the handshake")
  })

  it("is treated as an integrity failure after the handshake", () => {
    const [a, b] = authenticatedPair("encrypted")
    b.channel!.send(phaseMessage(1, 10))
    a.take(b.flushAll())
    a.take([bye(4)])
    expect(a.core.end).toMatchObject({ by: "us", goodbye: { code: "integrity_failure" } })
  })
})
