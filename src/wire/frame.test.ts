import { fromBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { FrameSchema } from "../../gen/quorate/v1/link_pb.ts"
import { arbFrame, encodeFrameProtobuf } from "../../test/support/models/frames.ts"
import { arbGoodbye, arbHello, mutate } from "../../test/support/models/messages.ts"
import { scaleSeeds } from "../../test/support/seeds.ts"
import { LIMITS } from "../base/limits.ts"
import { Prng } from "../base/prng.ts"
import { decodeFrame, encodeFrame, type Frame } from "./frame.ts"
import type { Message } from "./messages/message.ts"

const sample = async <T>(arbitrary: fc.Arbitrary<T>): Promise<T> =>
  (await fc.sample(arbitrary, { seed: 3, numRuns: 1 }))[0]!
const ofOpen: Frame = {
  sequence: 1,
  credit: 0,
  content: { kind: "open", channel: 1, hello: await sample(arbHello) }
}
const ofGoodbye: Frame = {
  sequence: 2,
  credit: 0,
  content: { kind: "goodbye", channel: 0, goodbye: await sample(arbGoodbye) }
}
const messages = (...list: ReadonlyArray<Message>): Frame => ({
  sequence: 3,
  credit: 0,
  content: { kind: "messages", channel: list.length === 0 ? 0 : 1, messages: list }
})
const want: Message = { kind: "retransmit", sequence: 5 }
const join = (...parts: ReadonlyArray<Uint8Array | ReadonlyArray<number>>): Uint8Array =>
  Uint8Array.from(parts.flatMap((part) => [...part]))

describe("frame codec", () => {
  it("encodes the same bytes as protobuf-es and round-trips them", async () => {
    await fc.assert(
      fc.property(arbFrame, (f) => {
        const bytes = encodeFrame(f)
        expect(bytes).toEqual(encodeFrameProtobuf(f))
        expect(decodeFrame(bytes)).toEqual(withoutWire(f))
      }),
      { numRuns: 300 }
    )
  })

  it("accepts fields in any order and skips unknown fields", () => {
    const bytes = join([0x22, 4, 0x08, 2, 0x10, 5], [0x10, 1], [0x62, 1, 0], [0x08, 3])
    expect(decodeFrame(bytes)).toEqual(messages(want))
  })

  it("accepts a keep-alive frame, which has no content", () => {
    expect(decodeFrame(Uint8Array.of(0x08, 3))).toEqual(messages())
  })
})

describe("decodeFrame rejects a frame when", () => {
  const block = (tag: number, bytes: Uint8Array) => join([tag, bytes.length], bytes)
  const openBytes = encodeFrame(ofOpen).subarray(4)
  const helloOf = (...parts: ReadonlyArray<Uint8Array | ReadonlyArray<number>>) =>
    join([0x08, 1, 0x10, 1], block(0x2a, join(...parts)))
  const version = [0x08, 1]
  const group = [0x12, 1, 0x67]
  const digest = block(0x1a, new Uint8Array(32))
  const member = [0x20, 1]
  const key = block(0x2a, new Uint8Array(32))
  const store = block(0x32, new Uint8Array(16))
  const run = block(0x3a, new Uint8Array(16))
  const refused: ReadonlyArray<readonly [string, Uint8Array]> = [
    ["it is empty", join()],
    ["it has no sequence", join([0x10, 1])],
    ["it is text", new TextEncoder().encode("GET / HTTP/1.1\r\n\r\n")],
    ["one of its envelopes is malformed", join([0x08, 3, 0x10, 1, 0x22, 2, 0x08, 99])],
    ["an envelope is truncated", encodeFrame(messages(want)).subarray(0, -1)],
    ["it combines an open with a message", join(encodeFrame(ofOpen), [0x22, 2, 0x08, 2])],
    ["it combines a goodbye with a message", join(encodeFrame(ofGoodbye), [0x22, 2, 0x08, 2])],
    ["it combines an open with a goodbye", join(encodeFrame(ofGoodbye), [0x10, 1], openBytes)],
    ["it contains two opens", join(encodeFrame(ofOpen), openBytes)],
    ["an open has no channel", join([0x08, 1], openBytes)],
    ["a message has no channel", join([0x08, 3, 0x22, 2, 0x08, 2])],
    ["a handshake has a channel", join([0x08, 1, 0x10, 1, 0x4a, 1, 0])],
    ["it contains two hellos", join([0x08, 1, 0x4a, 1, 0, 0x4a, 1, 0])],
    ["credit has no channel", join([0x08, 1, 0x18, 9])],
    ["a fragment has no channel", join([0x08, 1, 0x3a, 1, 0])],
    ["a fragment is empty", join([0x08, 1, 0x10, 1, 0x3a, 0])],
    ["it has a remaining byte count but no fragment", join([0x08, 1, 0x10, 1, 0x40, 9])],
    ["it contains two goodbyes", join(encodeFrame(ofGoodbye), encodeFrame(ofGoodbye).subarray(2))],
    ["a known field has the wrong wire type", join([0x08, 3, 0x0a, 0])],
    ["a hello has no version", helloOf(group, digest, member, store, run)],
    ["a hello has no group", helloOf(version, digest, member, store, run)],
    ["a hello has no digest", helloOf(version, group, member, store, run)],
    ["a hello has no incarnation", helloOf(version, group, digest, member, store)],
    ["a member has no store id", helloOf(version, group, digest, member, run)],
    ["a member has a client's key", helloOf(version, group, digest, member, key, store, run)],
    ["a client has no key", helloOf(version, group, digest, run)],
    ["a client has a store id", helloOf(version, group, digest, key, store, run)],
    ["a node id is too high", helloOf(version, group, digest, [0x20, 0x80, 0x80, 4], store, run)],
    ["a goodbye has no code", join([0x08, 2, 0x32, 0])],
    ["a goodbye has an unknown code", join([0x08, 2, 0x32, 2, 0x08, 99])]
  ]
  for (const [what, bytes] of refused) {
    it(what, () => {
      expect(decodeFrame(bytes)).toBeUndefined()
    })
  }

  it("its hello is incomplete, but accepts the complete member and client hellos", () => {
    expect(decodeFrame(helloOf(version, group, digest, member, store, run))).toBeDefined()
    expect(decodeFrame(helloOf(version, group, digest, key, run))).toBeDefined()
  })

  it("a body exceeds bodyBytesMax", () => {
    const bytes = encodeFrame(messages({ kind: "oneWay", method: 1, body: new Uint8Array(11) }))
    expect(decodeFrame(bytes, { ...LIMITS, bodyBytesMax: 10 })).toBeUndefined()
    expect(decodeFrame(bytes, { ...LIMITS, bodyBytesMax: 11 })).toBeDefined()
  })
})

describe("frame codec fuzzing", () => {
  it("never throws, and round-trips every frame that it accepts", async () => {
    const prng = new Prng(11)
    const valid = (await fc.sample(arbFrame, { seed: 11, numRuns: 300 })).map(encodeFrameProtobuf)
    const small = valid.filter((bytes) => bytes.length < 1000)
    let received = 0
    for (let i = 0; i < scaleSeeds(60_000); i++) {
      const bytes = mutate(prng, prng.pick(small))
      const read = decodeFrame(bytes)
      if (read === undefined) continue
      received++
      // Re-encoding an accepted frame must yield an equal frame.
      if (i % 8 === 0) expect(decodeFrame(encodeFrame(read))).toEqual(withoutWire(read))
      // Handshake frames are skipped because the handshake validates its own messages.
      if (i % 8 === 1 && read.content.kind !== "handshake")
        expect(Number(fromBinary(FrameSchema, bytes).sequence)).toBe(read.sequence)
    }
    expect(received).toBeGreaterThan(scaleSeeds(5_000))
    expect(received).toBeLessThan(55_000)
  })
})

/** Removes the cached encoding that `encodeFrame` attaches to phase messages. */
const withoutWire = (f: Frame): Frame => {
  if (f.content.kind !== "messages") return f
  const plain = f.content.messages.map((m): Message => {
    if (m.kind !== "phase") return m
    const { wire: _, ...message } = m
    return message
  })
  return { ...f, content: { ...f.content, messages: plain } }
}
