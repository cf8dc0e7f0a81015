/** Fuzzes the decoders for network input: envelopes, frames, packets, hellos and proofs. */
import { EventEmitter } from "node:events"
import type { ServerHttp2Stream } from "node:http2"
import type { Duplex } from "node:stream"
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import {
  CertificateSchema,
  SignedMessageSchema,
  SignedRequestSchema
} from "../../gen/quorate/v1/proof_pb.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { HANDSHAKE_FRAME_BYTES_MAX, type Packet } from "../../src/base/ports.ts"
import { Prng } from "../../src/base/prng.ts"
import { decodeUtf8, getUtf8Length } from "../../src/base/utf8.ts"
import { FrameStream } from "../../src/platform-node/http2/frameStream.ts"
import { decodeHello, encodeHello } from "../../src/wire/channelHello.ts"
import { decodeMessage, encodeMessage } from "../../src/wire/envelope.ts"
import { decodeFrame, encodeFrame } from "../../src/wire/frame.ts"
import { encodeLane, makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import {
  makeCertificate,
  type Proof,
  type SignedFields,
  toSignedMessage
} from "../../src/wire/messages/signedMessage.ts"
import {
  computeSessionDigest,
  encodeRequestPreimage,
  makeProofJobs
} from "../../src/wire/signedBytes.ts"
import { arbFrame, encodeFrameProtobuf } from "../support/models/frames.ts"
import { arbHello, arbMessage, encodeProtobuf } from "../support/models/messages.ts"
import type { Target } from "./fuzz.ts"
import { roundTrip } from "./roundTrip.ts"

const sample = <T>(
  arbitrary: fc.Arbitrary<T>,
  seed: number,
  count = 300
): Promise<ReadonlyArray<T>> => fc.sample(arbitrary, { seed, numRuns: count })

const envelope: Target = {
  name: "envelope",
  cost: 1,
  corpus: async (seed) => (await sample(arbMessage, seed)).map(encodeProtobuf),
  run: (bytes) => roundTrip(bytes, (it) => decodeMessage(it, 0, it.length), encodeMessage),
  retain: (bytes) => decodeMessage(bytes, 0, bytes.length)
}

const frames: Target = {
  name: "frame",
  cost: 2,
  corpus: async (seed) => (await sample(arbFrame, seed)).map(encodeFrameProtobuf),
  run: (bytes) => roundTrip(bytes, decodeFrame, encodeFrame)
}

/** The parts of an HTTP/2 stream that a connection uses. */
class FakeStream extends EventEmitter {
  readonly written: Array<Uint8Array> = []
  readonly push = (): boolean => true
  rstCode = 0
  destroyed = false
  closed = false
  write(bytes: Uint8Array): boolean {
    this.written.push(bytes)
    return true
  }
  end(bytes?: Uint8Array | string): void {
    if (bytes !== undefined) this.written.push(Buffer.from(bytes))
  }
  close(code: number): void {
    this.rstCode = code
    this.destroyed = true
  }
  destroy(): void {
    this.destroyed = true
  }
}

interface Received {
  readonly packets: ReadonlyArray<Packet>
  readonly garbage: number
}

/** Returns the packets that a connection reads when `bytes` arrives in chunks of these lengths. */
const readPackets = (bytes: Uint8Array, pieces: ReadonlyArray<number>): Received => {
  const stream = new FakeStream()
  const packets: Array<Packet> = []
  let garbage = 0
  const connection = new FrameStream(stream as unknown as ServerHttp2Stream & Duplex, {
    isServer: true,
    remote: "fuzz",
    limits: LIMITS,
    onProtocolError: () => garbage++
  })
  connection.events = {
    onPacket: (it: Packet) => void packets.push(it),
    onClose: () => {}
  } as never
  // Before the handshake, a connection ends after a few KiB, at a point that depends on the chunks.
  if (bytes.length > HANDSHAKE_FRAME_BYTES_MAX) connection.markAuthenticated()
  for (let at = 0, i = 0; at < bytes.length; i++) {
    const next = at + pieces[i % pieces.length]!
    stream.emit("data", bytes.subarray(at, next))
    at = next
  }
  return { packets, garbage }
}

const isSame = (a: Packet, b: Packet): boolean => Buffer.compare(a.frame, b.frame) === 0

const writePackets = (packets: ReadonlyArray<Packet>): Uint8Array => {
  const stream = new FakeStream()
  const connection = new FrameStream(stream as unknown as ServerHttp2Stream & Duplex, {
    isServer: false,
    remote: "fuzz",
    limits: LIMITS,
    onProtocolError: () => {}
  })
  for (const it of packets) connection.send(it)
  return new Uint8Array(Buffer.concat(stream.written))
}

const batches: Target = {
  name: "batch",
  cost: 4,
  corpus: async (seed) => {
    const all = (await sample(arbFrame, seed)).map(encodeFrameProtobuf)
    const small = all.filter((it) => it.length < 2_000).map((frame): Packet => ({ frame }))
    return small.map((it, at) => writePackets([it, ...small.slice(at, at + (at % 4))]))
  },
  run: (bytes) => {
    const whole = readPackets(bytes, [bytes.length])
    const torn = readPackets(bytes, [1 + (bytes.length % 7), 3, 1 + (bytes.length % 29)])
    const same =
      whole.garbage === torn.garbage &&
      whole.packets.length === torn.packets.length &&
      whole.packets.every((it, at) => isSame(it, torn.packets[at]!))
    if (!same) throw new Error("the packets depend on the pieces in which bytes arrive")
    if (whole.garbage > 1) throw new Error("a connection reported garbage twice")
    const again = readPackets(writePackets(whole.packets), [1_000])
    const kept = again.packets.every((it, at) => isSame(it, whole.packets[at]!))
    if (!kept || again.packets.length !== whole.packets.length) {
      throw new Error("packets that cannot be sent")
    }
    return whole.packets.length > 0 && whole.garbage === 0
  }
}

const encodeLatin1 = (it: string): Uint8Array => new Uint8Array(Buffer.from(it, "latin1"))

const hellos: Target = {
  name: "greeting",
  cost: 3,
  corpus: async (seed) => (await sample(arbHello, seed)).map(encodeHello),
  run: (bytes) => roundTrip(bytes, decodeHello, encodeHello)
}

/** Returns the result of `parse`, or `undefined` if it throws. */
const tryParse = <A>(parse: () => A): A | undefined => {
  try {
    return parse()
  } catch {
    return undefined
  }
}

const DIGEST = new Uint8Array(32).fill(7)
const scope = { digest: DIGEST, epoch: 0 }
const random = new Prng(5)
const keys = new Map([1, 2, 3, 4].map((node) => [node, random.bytes(32)] as const))

const signed = (author: number, body: string): SignedFields => ({
  lane: "slots",
  index: 7,
  method: 9,
  round: 1,
  author,
  body: encodeLatin1(body),
  signature: random.bytes(64)
})

/** Returns valid proofs. The first byte of each selects the message type of the remaining bytes. */
const proofBytes = (): ReadonlyArray<Uint8Array> => {
  const clientKey = random.bytes(32)
  const nonce = random.bytes(16)
  const session = encodeLane(
    makeSessionKey(63_000, computeSessionDigest(clientKey, DIGEST, nonce, 63_000))
  )
  const request = {
    session,
    index: 3,
    method: 9,
    body: encodeLatin1("a"),
    clientKey,
    nonce,
    signature: random.bytes(64)
  }
  const certificates = [
    makeCertificate([1, 2, 3].map((author) => signed(author, "a"))),
    makeCertificate([signed(2, "a"), signed(3, "a"), signed(4, "b")])
  ]
  const message = create(SignedMessageSchema, toSignedMessage(signed(1, "phase")) as never)
  return [
    [0, ...toBinary(SignedMessageSchema, message)],
    [1, ...toBinary(SignedRequestSchema, create(SignedRequestSchema, request as never))],
    ...certificates.map((it) => [
      2,
      ...toBinary(CertificateSchema, create(CertificateSchema, it as never))
    ])
  ].map((it) => Uint8Array.from(it))
}

const parseProof = (bytes: Uint8Array): Proof | undefined => {
  const rest = bytes.subarray(1)
  const parse = (): Proof => {
    switch (bytes[0]) {
      case 0:
        return { ...fromBinary(SignedMessageSchema, rest), kind: "message" }
      case 1:
        return { ...fromBinary(SignedRequestSchema, rest), kind: "request" }
      default:
        return { ...fromBinary(CertificateSchema, rest), kind: "certificate" } as Proof
    }
  }
  return tryParse(parse)
}

const proofs: Target = {
  name: "proof",
  cost: 5,
  corpus: proofBytes,
  run: (bytes) => {
    const proof = parseProof(bytes)
    const jobs = proof && makeProofJobs({ scope, keys }, proof)
    if (jobs === undefined) return false
    for (const { message, key, signature } of jobs) {
      if (message.length < DIGEST.length || key.length !== 32 || signature.length !== 64) {
        throw new Error("a signature over less than the group")
      }
    }
    if (proof?.kind === "request")
      encodeRequestPreimage(scope, { ...proof, session: "s".repeat(22) })
    return true
  }
}

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })
const utf8: Target = {
  name: "utf8",
  cost: 1,
  corpus: async (seed) =>
    (await sample(fc.string({ unit: "binary", maxLength: 60 }), seed)).map(
      (it) => new Uint8Array(Buffer.from(it.toWellFormed()))
    ),
  run: (bytes) => {
    const read = decodeUtf8(bytes, 0, bytes.length)
    if (read !== tryParse(() => strict.decode(bytes)))
      throw new Error("TextDecoder reads it otherwise")
    if (read !== undefined && getUtf8Length(read) !== bytes.length)
      throw new Error("another length")
    return read !== undefined
  }
}

export const WIRE_TARGETS: ReadonlyArray<Target> = [envelope, frames, batches, hellos, proofs, utf8]
