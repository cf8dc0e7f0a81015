/**
 * Forges the extra messages that a Byzantine node sends: votes in calls or log slots that do not
 * exist, old messages under new numbers, floods of control messages, stop signs that the group has
 * not authorized, messages of the maximum size, and malformed bytes.
 */
import { NO_BYTES } from "../../../base/bytes.ts"
import type { Prng } from "../../../base/prng.ts"
import { type Codec, tryDecode } from "../../../server/engine/types/protocol.ts"
import type { EpochStatus } from "../../../wire/messages/epochStatus.ts"
import {
  encodeLane,
  isSession,
  makeSessionKey,
  makeStopSignSession
} from "../../../wire/messages/laneKey.ts"
import type { PeerMessage, PhaseMessage } from "../../../wire/messages/message.ts"
import { encodeStopSign } from "../../../wire/statement.ts"
import { START_MS } from "../network/world.ts"

/** The maximum number of observed messages that are kept for reuse. */
const HISTORY_MAX = 64
/** The maximum number of messages in one flood. */
const FLOOD_MAX = 12
/** A number that no correct node reaches. */
export const HUGE_NUMBER = 2 ** 40

export class MessageForger {
  private readonly random: Prng
  private readonly history: Array<PhaseMessage> = []

  constructor(random: Prng) {
    this.random = random
  }

  observe(message: PhaseMessage): void {
    if (this.history.length >= HISTORY_MAX) this.history.shift()
    this.history.push(message)
  }

  /** Returns an old message: unchanged, with a new sequence number, or at `current`'s position. */
  replay(current: PhaseMessage): PhaseMessage {
    const old = this.pickOld(current)
    switch (this.random.below(3)) {
      case 0:
        return old
      case 1:
        return { ...old, sequence: current.sequence }
      default:
        return { ...old, lane: current.lane, index: current.index, sequence: current.sequence }
    }
  }

  /** Returns an old message moved to a later index, another round or a nonexistent client. */
  forge(current: PhaseMessage): PhaseMessage {
    const old = this.pickOld(current)
    const random = this.random
    if (random.chance(300)) return { ...old, index: old.index + 1 + random.below(8) }
    if (!isSession(old.lane)) return { ...old, round: random.below(4) }
    const openedMs = START_MS + random.below(70_000)
    const lane = makeSessionKey(openedMs, random.bytes(16))
    return { ...old, lane, index: 1 + random.below(3), ackedBelow: 1 }
  }

  /** Returns a burst of messages, each of which costs the receiver some work. */
  flood(current: PeerMessage): ReadonlyArray<PeerMessage> {
    const count = 1 + this.random.below(FLOOD_MAX)
    return Array.from({ length: count }, () => this.drawMessage(current))
  }

  private drawMessage(current: PeerMessage): PeerMessage {
    const random = this.random
    const message = current.kind === "phase" ? current : this.history[0]
    if (message === undefined) return { kind: "retransmit", sequence: random.below(3) }
    switch (random.below(7)) {
      case 0:
        return { kind: "retransmit", sequence: random.pick([0, 1, message.sequence, HUGE_NUMBER]) }
      case 1:
        return { kind: "rewind", sequence: random.pick([1, message.sequence, HUGE_NUMBER]) }
      case 2:
        return {
          kind: "retransmitLane",
          lane: message.lane,
          from: 1,
          to: random.pick([2, 50, HUGE_NUMBER])
        }
      case 3:
        return this.forge(message)
      case 4:
        return { kind: "truncated", sequence: random.pick([1, message.sequence, HUGE_NUMBER]) }
      case 5:
        return {
          kind: "lagging",
          lane: message.lane,
          lowWatermark: random.pick([1, message.index + 1, HUGE_NUMBER])
        }
      default:
        return this.replay(message)
    }
  }

  private pickOld(current: PhaseMessage): PhaseMessage {
    const old = this.history.length === 0 ? current : this.random.pick(this.history)
    const { wire: _, ...message } = old
    return message
  }
}

/** Describes an epoch that no operator has asked for. */
const UNKNOWN_EPOCH = Uint8Array.of(0xff)

/** Returns a claim that the current epoch is ending or has ended. */
export const forgeEpochStatus = (random: Prng): EpochStatus => ({
  kind: "epoch",
  state: random.pick(["closing", "over"]),
  chain: NO_BYTES
})

/** Adds an unsigned stop sign to every list of client requests in a message. */
export const addStopSign = (codec: Codec, body: Uint8Array, epoch: number): Uint8Array => {
  const session = encodeLane(makeStopSignSession(UNKNOWN_EPOCH))
  const unsigned = {
    body: encodeStopSign(UNKNOWN_EPOCH),
    clientKey: NO_BYTES,
    nonce: NO_BYTES,
    signature: NO_BYTES
  }
  const visit = (value: unknown): void => {
    if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return
    if (Array.isArray(value) && value[0]?.$typeName === "quorate.v1.SignedRequest")
      value.push({ ...value[0], ...unsigned, session, index: epoch })
    else Object.values(value).forEach(visit)
  }
  const message = tryDecode(codec, body)
  visit(message)
  return message === undefined ? body : codec.encode(message)
}

/** The tag of the highest Protobuf field number, with the wire type of a byte string. */
const UNKNOWN_TAG = [0xfa, 0xff, 0xff, 0xff, 0x0f]

/** Pads a message to `size` bytes with an unknown field, which does not change its meaning. */
export const inflate = (body: Uint8Array, size: number): Uint8Array => {
  const length = size - body.length - UNKNOWN_TAG.length - 4
  if (length < 0) return body
  const varint = [0, 7, 14, 21].map((shift) => ((length >> shift) & 0x7f) | (shift < 21 ? 0x80 : 0))
  const padded = new Uint8Array(size)
  padded.set(body)
  padded.set([...UNKNOWN_TAG, ...varint], body.length)
  return padded
}

/** Returns a copy of `bytes` in which some bytes may be changed, removed or appended. */
export const garble = (random: Prng, bytes: Uint8Array): Uint8Array => {
  const extraLength = random.chance(200) ? 1 + random.below(8) : 0
  const length = random.chance(200) ? random.below(bytes.length + 1) : bytes.length
  const garbled = new Uint8Array(length + extraLength)
  garbled.set(bytes.subarray(0, length))
  for (let i = random.below(4); i > 0 && garbled.length > 0; i--) {
    garbled[random.below(garbled.length)] = random.below(256)
  }
  return garbled
}
