/** Fuzzes a link with sequences of handshake, message and fragment frames. */
import type { Packet } from "../../src/base/ports.ts"
import { Prng } from "../../src/base/prng.ts"
import { decodeFrame, encodeFrame, type Frame } from "../../src/wire/frame.ts"
import {
  makeHello,
  phaseMessage,
  plaintextDialer,
  retransmit,
  SMALL_LIMITS,
  TestLink
} from "../support/harnesses/link.ts"
import type { Target } from "./fuzz.ts"

const CORPUS = 60

/** Concatenates frames, each with a two-byte length prefix. */
const pack = (parts: ReadonlyArray<Uint8Array>): Uint8Array =>
  Uint8Array.from(parts.flatMap((it) => [it.length >> 8, it.length & 0xff, ...it]))
const unpack = (bytes: Uint8Array): ReadonlyArray<Uint8Array> => {
  const parts: Array<Uint8Array> = []
  for (let at = 0; at + 2 <= bytes.length;) {
    const end = at + 2 + (bytes[at]! << 8) + bytes[at + 1]!
    parts.push(bytes.slice(at + 2, end))
    at = end
  }
  return parts
}

/** Records the frames that a dialer sends during a valid session. */
const conversation = (random: Prng): Uint8Array => {
  const dialer = new TestLink({
    handshake: plaintextDialer(),
    hello: makeHello(1),
    limits: SMALL_LIMITS
  })
  const acceptor = new TestLink({ hello: makeHello(2), limits: SMALL_LIMITS })
  const sent: Array<Uint8Array> = []
  const pass = (): void => {
    for (const packet of dialer.flushAll()) {
      sent.push(packet.frame)
      acceptor.take([packet])
      dialer.take(takeReplies(acceptor))
    }
  }
  pass()
  dialer.core.open(dialer.port)
  pass()
  for (let sequence = 1; sequence <= 6; sequence++) {
    // A body above `fragmentBytes` is sent in fragments.
    const length = random.chance(300) ? 700 + random.below(1_200) : random.below(60)
    dialer.channel?.send(random.chance(200) ? retransmit(sequence) : phaseMessage(sequence, length))
    if (random.chance(600)) pass()
  }
  pass()
  return pack(sent)
}

const takeReplies = (side: TestLink): ReadonlyArray<Packet> => {
  side.release()
  return side.flushAll()
}

/** Modifies, duplicates, drops or moves one frame, and then renumbers all frames. */
const mutateFrames = (random: Prng, bytes: Uint8Array): Uint8Array => {
  const frames = unpack(bytes).flatMap((it) => decodeFrame(it, SMALL_LIMITS) ?? [])
  if (frames.length === 0) return bytes
  const at = random.below(frames.length)
  const frame = frames[at]!
  const changes: ReadonlyArray<() => unknown> = [
    () => frames.splice(at, 1),
    () => frames.splice(at, 0, frame),
    () => frames.splice(random.below(frames.length), 0, ...frames.splice(at, 1)),
    () => (frames[at] = { ...frame, credit: random.pick([0, 1, 5_000, 2 ** 40]) }),
    () => (frames[at] = { ...frame, content: changed(random, frame.content) })
  ]
  random.pick(changes)()
  const wrong = random.chance(30)
  const numbered = frames.map((it, i) => encodeFrame({ ...it, sequence: i + (wrong ? 2 : 1) }))
  return pack(numbered.filter(({ length }) => length < 65_536))
}

const changed = (random: Prng, content: Frame["content"]): Frame["content"] => {
  switch (content.kind) {
    case "handshake":
      return { kind: "handshake", hello: { versions: [random.below(3)] } }
    case "fragment": {
      const left = random.pick([1, content.left + 1, 2 * content.left, 3_000, 2 ** 31])
      return { ...content, left, channel: 1 + random.below(3) }
    }
    case "messages":
      return { ...content, channel: 1 + random.below(3) }
    default:
      return { ...content, channel: random.below(4) }
  }
}

const link: Target = {
  name: "link",
  cost: 12,
  corpus: (seed) => {
    const random = new Prng(seed)
    return Array.from({ length: CORPUS }, () => conversation(random))
  },
  mutate: mutateFrames,
  run: (bytes) => {
    const side = new TestLink({ hello: makeHello(2), limits: SMALL_LIMITS })
    for (const frame of unpack(bytes)) {
      side.take([{ frame }])
      takeReplies(side)
    }
    if ((side.channel?.queuedBytes ?? 0) > SMALL_LIMITS.linkQueueBytesMax)
      throw new Error("the queue is above its limit")
    if (side.ends.length > 1) throw new Error("a channel ended twice")
    return !side.core.isClosed && side.ends.length === 0 && side.received.length > 0
  }
}

export const SESSION_TARGETS: ReadonlyArray<Target> = [link]
