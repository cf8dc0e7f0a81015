/** Tests the protocol violations for which a link closes. */

import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  deliverAll,
  linkHello,
  makeHello,
  makeLinkPair,
  makeOpenLink,
  makePacket,
  messagesFrame,
  openingPackets,
  plaintextDialer,
  retransmit,
  TestLink
} from "../../test/support/harnesses/link.ts"
import { arbFrame, encodeFrameProtobuf } from "../../test/support/models/frames.ts"
import { mutate } from "../../test/support/models/messages.ts"
import { scaleSeeds } from "../../test/support/seeds.ts"
import { recordMarks } from "../base/coverageMark.ts"
import { LIMITS } from "../base/limits.ts"
import { METADATA_BYTES_MAX } from "../base/metadata.ts"
import type { Packet } from "../base/ports.ts"
import { Prng } from "../base/prng.ts"
import { IDENTITY_BYTES_MAX } from "../wire/envelope.ts"
import type { Frame, FrameContent } from "../wire/frame.ts"
import type { Message } from "../wire/messages/message.ts"
import { isPeerViolation } from "./channel.ts"
import { makeAcceptorHandshake } from "./handshake.ts"

describe("Link closes with a goodbye on receiving", () => {
  const body = new Uint8Array(0)
  const session = "s".repeat(22)
  const request: Message = {
    kind: "request",
    session,
    index: 1,
    ackedBelow: 1,
    method: 1,
    deadlineMs: 0,
    body
  }
  const fragment = (bytes: number, left: number): FrameContent => ({
    kind: "fragment",
    channel: 1,
    bytes: new Uint8Array(bytes),
    left
  })
  const cases: ReadonlyArray<readonly [string, Packet, string]> = [
    [
      "a sequence gap",
      makePacket(4, messagesFrame(retransmit(1))),
      "unexpected frame 4 (expected 3)"
    ],
    [
      "a duplicate frame",
      makePacket(2, messagesFrame(retransmit(1))),
      "unexpected frame 2 (expected 3)"
    ],
    ["garbage", { frame: Uint8Array.of(1, 2, 3) }, "malformed frame"],
    ["a second handshake", makePacket(3, linkHello()), "duplicate handshake"],
    [
      "a channel that is opened twice",
      makePacket(3, { kind: "open", channel: 1, hello: makeHello(2) }),
      "channel was opened twice"
    ],
    [
      "a channel that was never opened",
      makePacket(3, { ...messagesFrame(retransmit(1)), channel: 5 } as FrameContent),
      "channel 5 was never opened"
    ],
    [
      "decreasing flow-control credit",
      makePacket(3, messagesFrame(retransmit(1)), 7),
      "flow-control credit decreased from 2097152 to 7"
    ],
    [
      "fragments of a malformed envelope",
      makePacket(3, fragment(9, 0)),
      "reassembled envelope is malformed"
    ],
    [
      "fragments of an envelope that is too large",
      makePacket(
        3,
        fragment(9, LIMITS.bodyBytesMax + METADATA_BYTES_MAX + IDENTITY_BYTES_MAX + 1024)
      ),
      "envelope is too large: 1054729 bytes (limit: 1054720)"
    ],
    [
      "a client message from a member",
      makePacket(3, messagesFrame(retransmit(1), request)),
      'unexpected "request" message from a member'
    ],
    [
      "a reply from a member",
      makePacket(3, messagesFrame({ kind: "reply", session, index: 1, body })),
      'unexpected "reply" message from a member'
    ]
  ]
  for (const [what, third, detail] of cases) {
    it(what, () => {
      const side = makeOpenLink()
      side.core.receive(third)
      const goodbye = {
        code: "malformed",
        detail: `protocol violation: ${detail}; see docs/reference/wire-protocol.md`
      }
      expect(side.core.end).toMatchObject({ by: "us", goodbye })
      expect(side.received, "nothing of such a frame is delivered").toEqual([])
      expect(side.contents()).toEqual([{ kind: "goodbye", channel: 0, goodbye }])
      side.core.receive(third)
    })
  }

  it("messages before the handshake completes or before the channel is open", () => {
    const early = new TestLink({ hello: makeHello(1) })
    early.core.receive(makePacket(1, messagesFrame(retransmit(1))))
    expect(early.core.end?.goodbye?.detail).toContain("before the handshake completed")
    const dialer = new TestLink({ hello: makeHello(1), handshake: plaintextDialer() })
    dialer.core.open(dialer.port)
    dialer.core.receive(openingPackets(makeHello(2))[0])
    dialer.core.receive(makePacket(2, messagesFrame(retransmit(1))))
    expect(dialer.core.end?.goodbye?.detail).toContain("before the channel was open")
  })

  it("a frame over batchBytesMax, or over 4 KiB before the handshake", () => {
    const side = makeOpenLink()
    side.core.receive({ frame: new Uint8Array(LIMITS.batchBytesMax + 1) })
    expect(side.core.end?.goodbye).toMatchObject({ code: "too_large" })
    expect(side.core.end?.text).toContain("2097153 bytes (limit: 2097152)")
    const early = new TestLink({ hello: makeHello(1) })
    early.core.receive({ frame: new Uint8Array(4097) })
    expect(early.core.end?.text).toContain("4097 bytes (limit: 4096)")
  })

  it("a peer message from a client, or a request from a node", () => {
    const [client, node] = makeLinkPair({ hello: makeHello(0) }, { hello: makeHello(1) })
    client.channel!.send(request)
    node.channel!.send({ kind: "reply", session, index: 1, body })
    deliverAll(client, node)
    expect([client.received.length, node.received.length]).toEqual([1, 1])
    client.channel!.send(retransmit(1))
    node.channel!.send(request)
    const [up, down] = [client.flushAll(), node.flushAll()]
    node.take(up)
    client.take(down)
    expect(node.core.end?.text).toContain('"retransmit" message from a client')
    expect(client.core.end?.text).toContain('unexpected "request" message from a node')
  })

  it("a sequence gap, and records a coverage mark", () => {
    const marks = recordMarks(() => makeOpenLink().core.receive(makePacket(4, messagesFrame())))
    expect(marks.get("link: gap")).toBe(1)
  })

  it("invalid mutated frames, without ever throwing", async () => {
    const prng = new Prng(17)
    const valid = (await fc.sample(arbFrame, { seed: 17, numRuns: 200 })).filter(isShort)
    let alive = 0
    for (let i = 0; i < scaleSeeds(8_000); i++) {
      const isOpen = i % 2 === 0
      const side = isOpen ? makeOpenLink() : new TestLink({ hello: makeHello(1) })
      const next: Frame = { ...prng.pick(valid), sequence: isOpen ? 3 : 1 }
      side.core.receive({ frame: mutate(prng, encodeFrameProtobuf(next)) })
      if (!side.core.isClosed) alive++
      else expect(side.flushAll().length).toBeLessThanOrEqual(2)
    }
    expect(alive).toBeGreaterThan(scaleSeeds(40))
  })
})

const isShort = (f: Frame): boolean =>
  f.content.kind !== "messages" || f.content.messages.length < 3

describe("isPeerViolation", () => {
  const isBlamed = (peerKey: Uint8Array | undefined, end: (link: TestLink) => void): boolean => {
    const securityLevels = ["plaintext", "encrypted"] as const
    const handshake = makeAcceptorHandshake({ securityLevels, allow: () => undefined })
    const link = new TestLink({ hello: makeHello(2), handshake, peerKey })
    link.take(openingPackets(makeHello(1)))
    end(link)
    return isPeerViolation(link.channel!, link.core.end!)
  }
  const peerKey = new Uint8Array(32)
  const sendGarbage = (link: TestLink): void => link.take([{ frame: Uint8Array.of(0xff) }])

  it("blames a peer for a malformed frame only on an encrypted link", () => {
    expect([isBlamed(peerKey, sendGarbage), isBlamed(undefined, sendGarbage)]).toEqual([
      true,
      false
    ])
  })

  it("does not blame a peer whose connection an attacker has broken", () => {
    expect(isBlamed(peerKey, ({ core }) => core.handleDisconnect("forged record"))).toBe(false)
  })
})
