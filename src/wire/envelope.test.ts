import { fromBinary, toBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { ErrorCode, ErrorCodeSchema } from "../../gen/quorate/v1/error_pb.ts"
import { EnvelopeSchema } from "../../gen/quorate/v1/link_pb.ts"
import {
  arbEnvelope,
  arbMessage,
  encodeProtobuf,
  mutate,
  toProtobuf
} from "../../test/support/models/messages.ts"
import { scaleSeeds } from "../../test/support/seeds.ts"
import { ERROR_CODES } from "../base/errorCode.ts"
import { LIMITS } from "../base/limits.ts"
import { Prng } from "../base/prng.ts"
import { DETAIL_BYTES_MAX, decodeMessage, encodeMessage, encodePhaseMessage } from "./envelope.ts"
import { SESSION_BYTES } from "./messages/laneKey.ts"
import type { Message, PhaseMessage, Reply } from "./messages/message.ts"

const SESSION = "\u0000\u0001abcdefghijklmnopqr\u0080\u00ff"
const decode = (bytes: Uint8Array): Message | undefined => decodeMessage(bytes, 0, bytes.length)
const makeBytes = (...parts: ReadonlyArray<number | Iterable<number>>): Uint8Array =>
  Uint8Array.from(parts.flatMap((part) => (typeof part === "number" ? [part] : [...part])))
const LANE = makeBytes(
  0x22,
  22,
  Array.from(SESSION, (c) => c.charCodeAt(0))
)
const CANCEL = makeBytes(0x08, 7, LANE, 0x28, 1)

describe("envelope codec", () => {
  it("encodes the same bytes as protobuf-es", async () => {
    await fc.assert(
      fc.property(arbMessage, (m) => {
        expect(encodeMessage(m)).toEqual(encodeProtobuf(m))
      }),
      { numRuns: 400 }
    )
  })

  it("round-trips a message at any offset and ignores the surrounding bytes", async () => {
    await fc.assert(
      fc.property(arbMessage, fc.uint8Array({ maxLength: 30 }), (m, around) => {
        const bytes = encodeMessage(m)
        const { wire, ...plain } = m as PhaseMessage
        const chunk = makeBytes(around, bytes, around)
        expect(decodeMessage(chunk, around.length, around.length + bytes.length)).toEqual(plain)
        if (m.kind === "phase" && m.trace === undefined) expect(wire).toBe(bytes)
      }),
      { numRuns: 400 }
    )
  })

  it("defines the same error codes as the .proto file", () => {
    const ours = Object.entries(ERROR_CODES).map(([name, { number }]) => [name, number])
    const theirs = ErrorCodeSchema.values
      .filter(({ number }) => number !== ErrorCode.OK)
      .map(({ name, number }) => [name.toLowerCase(), number])
    expect(ours).toEqual(theirs)
  })

  it("caches the encoding of a phase message", async () => {
    const { trace: _, ...phaseMessage }: PhaseMessage = (
      await fc.sample(arbEnvelope, {
        seed: 1,
        numRuns: 1
      })
    )[0]!
    const first = encodeMessage(phaseMessage)
    expect(encodeMessage(phaseMessage)).toBe(first)
    expect(decode(first)).not.toHaveProperty("wire")
  })

  it("appends a trace context without modifying the cached encoding", async () => {
    const trace = new Uint8Array(25).fill(7)
    const { trace: _, ...phaseMessage }: PhaseMessage = (
      await fc.sample(arbEnvelope, {
        seed: 1,
        numRuns: 1
      })
    )[0]!
    const plain = encodeMessage(phaseMessage)
    const traced = encodeMessage({ ...phaseMessage, trace })
    expect(traced.length).toBe(plain.length + 28)
    expect(traced.subarray(0, plain.length)).toEqual(plain)
    expect(decode(traced)).toEqual({ ...decode(plain), trace })
    expect(encodePhaseMessage({ ...phaseMessage, trace })).toBe(plain)
  })

  it("truncates a long error detail at a character boundary", () => {
    const reply: Reply = {
      kind: "reply",
      session: SESSION,
      index: 1,
      body: new Uint8Array(0),
      code: "internal",
      detail: `a${"é€😀".repeat(200)}\ud800`
    }
    const read = decode(encodeMessage(reply)) as Reply
    expect(read.detail).toMatch(/…$/)
    expect(reply.detail).toContain(read.detail!.slice(0, -1))
    expect(new TextEncoder().encode(read.detail).length).toBeGreaterThan(DETAIL_BYTES_MAX - 4)
    expect(new TextEncoder().encode(read.detail).length).toBeLessThanOrEqual(DETAIL_BYTES_MAX)
  })
})

describe("decoded message bodies", async () => {
  const [template] = await fc.sample(arbEnvelope, { seed: 2, numRuns: 1 })
  const body = (length: number): PhaseMessage => ({
    ...template!,
    body: new Uint8Array(length).fill(5)
  })
  const replyOf = (length: number): Reply => {
    const session = "s".repeat(SESSION_BYTES)
    return { kind: "reply", session, index: 1, body: new Uint8Array(length).fill(5) }
  }
  const bodyIn = (chunk: Uint8Array, length: number): Uint8Array =>
    (decodeMessage(chunk, 0, length) as PhaseMessage | Reply).body

  it("are views into the frame, except for small replies, which are copied", () => {
    const small = encodeMessage(replyOf(20))
    expect(bodyIn(small, small.length).buffer).not.toBe(small.buffer)
    for (const bytes of [encodeMessage(body(20)), encodeMessage(body(2000))]) {
      expect(bodyIn(bytes, bytes.length).buffer).toBe(bytes.buffer)
    }
  })

  it("are copied when a view would retain a much larger frame", () => {
    const bytes = encodeMessage(body(2000))
    const chunk = makeBytes(bytes, new Uint8Array(3 * LIMITS.batchBytesTarget))
    expect(bodyIn(chunk, bytes.length).buffer).not.toBe(chunk.buffer)
  })

  it("are plain Uint8Arrays when copied from a Buffer", () => {
    const bytes = Buffer.from(encodeMessage(replyOf(20)))
    const read = bodyIn(bytes, bytes.length)
    bytes.fill(0)
    expect(read).toEqual(new Uint8Array(20).fill(5))
    expect(Buffer.isBuffer(read)).toBe(false)
  })
})

describe("decodeMessage rejects an envelope when", () => {
  const top = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]
  const refused: ReadonlyArray<readonly [string, Uint8Array]> = [
    ["it is empty", makeBytes()],
    ["its kind is 0", makeBytes(0x08, 0, LANE, 0x28, 1)],
    ["its kind is unknown", makeBytes(0x08, 10, LANE, 0x28, 1)],
    ["a resume has no sequence", makeBytes(0x08, 9)],
    ["its kind is far out of range", makeBytes(0x08, 0x87, 0x02, LANE, 0x28, 1)],
    ["a lane is missing", makeBytes(0x08, 7, 0x28, 1)],
    ["an index is missing", makeBytes(0x08, 7, LANE)],
    ["an index is 0", makeBytes(0x08, 7, LANE, 0x28, 0)],
    ["a field has the wrong wire type", makeBytes(CANCEL, 0x12, 1, 1)],
    ["it contains a Protobuf group", makeBytes(CANCEL, 0x83, 0x01)],
    ["a field number is 0", makeBytes(CANCEL, 0x00, 0x01)],
    ["a tag exceeds 32 bits", makeBytes(CANCEL, 0x80, 0x80, 0x80, 0x80, 0x10, 1)],
    ["a tag has six bytes", makeBytes(CANCEL, 0xc0, 0x80, 0x80, 0x80, 0x80, 0x00, 1)],
    ["a varint is unterminated", makeBytes(0x08, 7, LANE, 0x28, 0x81)],
    ["a varint has nine bytes", makeBytes(0x08, 7, LANE, 0x28, top, 0x8f, 0x00)],
    ["a counter is 2^53", makeBytes(0x08, 7, LANE, 0x28, new Array(7).fill(0x80), 0x10)],
    ["a length exceeds the buffer", makeBytes(CANCEL, 0x5a, 0x02, 0x00)],
    ["a session is 21 bytes long", makeBytes(0x08, 7, 0x22, 21, LANE.subarray(3), 0x28, 1)],
    ["a lane is 23 bytes long", makeBytes(0x08, 7, 0x22, 23, LANE.subarray(2), 0, 0x28, 1)],
    ["a lane is empty", makeBytes(0x08, 3, 0x22, 0, 0x28, 1, 0x30, 2)],
    ["a lane name is invalid", makeBytes(0x08, 3, 0x22, 1, 0x41, 0x28, 1, 0x30, 2)],
    ["a call is in a protocol lane", makeBytes(0x08, 7, 0x22, 1, 0x61, 0x28, 1)],
    ["a range is empty", makeBytes(0x08, 3, 0x22, 1, 0x61, 0x28, 1, 0x30, 1)],
    ["a round is 2^53", makeBytes(CANCEL, 0x40, new Array(7).fill(0x80), 0x10)],
    ["a deadline exceeds uint32", makeBytes(CANCEL, 0x50, 0x80, 0x80, 0x80, 0x80, 0x10)],
    ["a method ID is truncated", makeBytes(CANCEL, 0x3d, 1, 2, 3)],
    ["an error code is unknown", makeBytes(0x08, 8, LANE, 0x28, 1, 0x60, 99)],
    ["a redirect has no target", makeBytes(0x08, 8, LANE, 0x28, 1, 0x60, 22)],
    ["a node ID is out of range", makeBytes(0x08, 8, LANE, 0x28, 1, 0x70, 0x80, 0x80, 0x04)],
    ["an identity has no author", makeBytes(0x08, 6, 0xf2, 1, 1, 0)],
    [
      "an identity is too large",
      makeBytes(0x08, 6, 0x88, 1, 1, 0xf2, 1, 0x81, 0x08, new Array(1025).fill(0))
    ],
    ["a detail is not valid UTF-8", makeBytes(0x08, 8, LANE, 0x28, 1, 0x6a, 2, 0xc0, 0x80)],
    ["a detail is too long", makeBytes(CANCEL, 0x6a, 0x81, 0x04, new Array(513).fill(0x61))]
  ]
  for (const [what, bytes] of refused) {
    it(what, () => {
      expect(decode(bytes)).toBeUndefined()
    })
  }

  it("its body exceeds bodyBytesMax", () => {
    const bytes = makeBytes(0x08, 6, 0x5a, 3, 1, 2, 3)
    const copy = false
    expect(decodeMessage(bytes, 0, bytes.length, { bodyBytesMax: 2, copy })).toBeUndefined()
    expect(decodeMessage(bytes, 0, bytes.length, { bodyBytesMax: 3, copy })).toBeDefined()
  })
})

describe("decodeMessage accepts an envelope when", () => {
  it("a counter is 2^53 - 1", () => {
    const bytes = makeBytes(0x08, 7, LANE, 0x28, new Array(7).fill(0xff), 0x0f)
    expect(decode(bytes)).toEqual({
      kind: "cancel",
      session: SESSION,
      index: Number.MAX_SAFE_INTEGER
    })
  })

  it("it has all the required fields of its kind", () => {
    expect(decode(CANCEL)).toEqual({ kind: "cancel", session: SESSION, index: 1 })
    expect(decode(makeBytes(0x08, 8, LANE, 0x28, 1, 0x60, 22, 0x70, 3))).toMatchObject({
      code: "redirect",
      node: 3
    })
    expect(decode(makeBytes(0x08, 3, 0x22, 1, 0x61, 0x28, 1, 0x30, 2))).toMatchObject({
      lane: "a",
      from: 1,
      to: 2
    })
  })

  it("it has unknown fields", () => {
    const varint = [0x80, 0x02, ...new Array(9).fill(0xff), 0x01]
    const fixed64 = [0x81, 0x02, 1, 2, 3, 4, 5, 6, 7, 8]
    const block = [0x82, 0x02, 3, 1, 2, 3]
    const fixed32 = [0x85, 0x02, 1, 2, 3, 4]
    expect(decode(makeBytes(varint, fixed64, CANCEL, block, fixed32))).toEqual(decode(CANCEL))
  })
})

describe("envelope codec fuzzing", () => {
  it("never throws, and agrees with protobuf-es on every envelope that it accepts", async () => {
    const prng = new Prng(7)
    const valid = (await fc.sample(arbMessage, { seed: 7, numRuns: 200 })).map(encodeProtobuf)
    const small = valid.filter((bytes) => bytes.length < 400)
    let received = 0
    for (let i = 0; i < scaleSeeds(100_000); i++) {
      const bytes = mutate(prng, prng.pick(small))
      const read = decode(bytes)
      if (read === undefined) continue
      received++
      if (i % 8 === 0) expect(normalize(read)).toEqual(normalizeWithProtobuf(bytes, read))
    }
    expect(received).toBeGreaterThan(scaleSeeds(10_000))
    expect(received).toBeLessThan(90_000)
  })
})

const normalize = (m: Message): Uint8Array => toBinary(EnvelopeSchema, toProtobuf(m))

/** Re-encodes `bytes` as protobuf-es decodes them, without the fields that the kind ignores. */
const normalizeWithProtobuf = (bytes: Uint8Array, read: Message): Uint8Array => {
  const theirs = fromBinary(EnvelopeSchema, bytes)
  const ours = toProtobuf(read)
  const used: Record<Message["kind"], ReadonlyArray<keyof typeof ours>> = {
    phase: ["sequence", "lane", "index", "method", "round", "acknowledgedBelow", "body"],
    retransmit: ["sequence"],
    rewind: ["sequence"],
    truncated: ["sequence"],
    lagging: ["lane", "index"],
    retransmitLane: ["lane", "index", "indexEnd"],
    retransmitByDigest: ["lane", "index", "body"],
    transfer: ["index", "body"],
    progress: ["sequence", "finished"],
    epoch: ["sequence"],
    request: ["lane", "index", "method", "acknowledgedBelow", "deadlineMs", "body"],
    oneWay: ["method", "body"],
    cancel: ["lane", "index"],
    reply:
      theirs.code === 0
        ? ["lane", "index", "body"]
        : ["lane", "index", "body", "code", "detail", "node", "expiryWatermarkMs"]
  }
  const kept = Object.fromEntries(used[read.kind].map((name) => [name, theirs[name]]))
  return toBinary(EnvelopeSchema, { ...ours, kind: theirs.kind, ...kept })
}
