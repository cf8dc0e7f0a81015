/**
 * A Byzantine node that tests the engine, with messages that are malformed, misnumbered, wrongly
 * signed or too many. Few of them reach a handler. To test a protocol, see coalition.ts.
 *
 * Random bytes rarely get past a decoder. The node therefore runs the unmodified `ReplicaCore` (the
 * core), and the corrupter rewrites the core's outgoing messages. simProofs.ts forges signatures.
 */
import { NO_BYTES } from "../../../base/bytes.ts"
import type { Prng } from "../../../base/prng.ts"
import type { MethodSpec } from "../../../server/engine/types/protocol.ts"
import type { Hello } from "../../../wire/channelHello.ts"
import { EPOCH_STATES } from "../../../wire/messages/epochStatus.ts"
import {
  getMethodId,
  isAbandonment,
  type PeerMessage,
  type PhaseMessage,
  type Reply
} from "../../../wire/messages/message.ts"
import { START_MS } from "../network/world.ts"
import { drawSkewMs } from "../time/randomTimings.ts"
import {
  addStopSign,
  forgeEpochStatus,
  garble,
  HUGE_NUMBER,
  inflate,
  MessageForger
} from "./forgedMessages.ts"

/**
 * The attacks that a {@link Corrupter} can apply to its node's outgoing messages:
 * - silent: sends nothing
 * - renumber: falsifies sequence numbers and indexes, including those in control messages
 * - replay: resends old messages
 * - fabricate: votes in calls that no client made
 * - flood: sends bursts of messages of many kinds
 * - corrupt: changes bytes in bodies and in encoded messages
 * - stop: claims that the epoch has ended, and proposes a stop sign
 * - inflate: pads messages to their maximum size
 */
export const ATTACKS = [
  "silent",
  "renumber",
  "replay",
  "fabricate",
  "flood",
  "corrupt",
  "stop",
  "inflate"
] as const
export type AttackKind = (typeof ATTACKS)[number]

const DESCRIPTIONS: { readonly [Kind in AttackKind]: string } = {
  silent: "drops its messages",
  renumber: "falsifies sequence numbers and indexes",
  replay: "replays old messages",
  fabricate: "votes in calls that no client made",
  flood: "floods its peers",
  corrupt: "corrupts its messages",
  stop: "forges the end of the epoch",
  inflate: "pads its messages to the maximum size"
}

/** What a corrupter knows about its group. */
export interface Target {
  readonly methods: ReadonlyArray<MethodSpec>
  readonly bodyBytesMax: number
}

/** Rewrites the messages of a correct core, applying one of its attacks at random to each. */
export class Corrupter {
  readonly attacks: ReadonlyArray<AttackKind>
  private readonly random: Prng
  private readonly target: Target
  private readonly forger: MessageForger
  /** The body of the last reply, which can replace that of the next. */
  private lastReply = NO_BYTES as Uint8Array

  /** @param attacks the attacks to use. By default, one to three are chosen at random. */
  constructor(random: Prng, target: Target, ...attacks: ReadonlyArray<AttackKind>) {
    this.random = random
    this.target = target
    this.forger = new MessageForger(random)
    const drawn = (): AttackKind => random.pick(ATTACKS)
    this.attacks = attacks.length > 0 ? attacks : Array.from({ length: 1 + random.below(3) }, drawn)
  }

  /** Describes the attacks in a failure report. */
  get strategy(): string {
    return [...new Set(this.attacks)].map((attack) => DESCRIPTIONS[attack]).join(", ")
  }

  /** Remembers a message that this node has sent or received, so that attacks can use its body. */
  observe(message: PhaseMessage): void {
    this.forger.observe(message)
  }

  /** Returns the messages to send instead of `message`. */
  mutatePeerMessage(message: PeerMessage, epoch = 1): ReadonlyArray<PeerMessage> {
    const attack = this.random.pick(this.attacks)
    // Sequence number 0 marks a message that is relayed because a peer requested it by digest.
    if (message.kind === "phase" && (message.sequence === 0 || isAbandonment(message)))
      return attack === "silent" ? NOTHING : [message]
    if (message.kind === "phase") this.observe(message)
    switch (attack) {
      case "silent":
        return NOTHING
      case "renumber":
        return [this.random.chance(700) ? message : this.renumber(message)]
      case "flood":
        if (this.random.chance(900)) return [message]
        return [message, ...this.forger.flood(message)]
      case "stop": {
        if (message.kind !== "phase")
          return this.random.chance(900) ? [message] : [message, forgeEpochStatus(this.random)]
        const { input } = this.getMethod(message)
        return [withBody(message, addStopSign(input, message.body, epoch))]
      }
      default:
        return message.kind === "phase" ? this.replace(attack, message) : [message]
    }
  }

  private replace(attack: AttackKind, message: PhaseMessage): ReadonlyArray<PhaseMessage> {
    const random = this.random
    switch (attack) {
      case "replay":
        return random.chance(500) ? [message] : [message, this.forger.replay(message)]
      case "fabricate":
        return random.chance(500) ? [message] : [message, this.forger.forge(message)]
      case "corrupt":
        return [random.chance(700) ? message : withBody(message, garble(random, message.body))]
      case "inflate": {
        // Hashing large messages is slow, and one of them is enough to overflow a certificate.
        if (random.chance(800)) return [message]
        const { bodyBytesMax } = this.target
        const { maxBytes = bodyBytesMax } = this.getMethod(message)
        return [withBody(message, inflate(message.body, Math.min(maxBytes, bodyBytesMax)))]
      }
      default:
        return [message]
    }
  }

  private getMethod({ method }: PhaseMessage): MethodSpec {
    return this.target.methods.find(({ fullName }) => getMethodId(fullName) === method)!
  }

  /** Occasionally corrupts an encoded message, if the attacks include "corrupt". */
  mutateBytes(bytes: Uint8Array): Uint8Array {
    if (!this.attacks.includes("corrupt") || !this.random.chance(20)) return bytes
    return garble(this.random, bytes)
  }

  /** Falsifies some of the fields in the hello, with which this node opens a connection. */
  mutateHello(correct: Hello): Hello {
    const random = this.random
    const expiryWatermarkMs = random.chance(300)
      ? random.pick([0, START_MS + random.below(30_000), HUGE_NUMBER])
      : correct.expiryWatermarkMs
    const { receivedSequence, clockMs } = correct
    return {
      ...correct,
      expiryWatermarkMs,
      receivedSequence: random.chance(100) ? this.mutateNumber(receivedSequence) : receivedSequence,
      clockMs: random.chance(300) ? START_MS + drawSkewMs(random) : clockMs
    }
  }

  /** Returns the reply to send instead of `reply`, or `undefined` to drop it. */
  mutateReply(reply: Reply): Reply | undefined {
    const attack = this.random.pick(this.attacks)
    if (attack === "silent" || this.random.chance(300)) return undefined
    const { lastReply } = this
    this.lastReply = reply.body
    if (reply.code !== undefined || !this.random.chance(500)) return reply
    if (this.random.chance(200)) {
      const code = this.random.pick(REJECTION_CODES)
      const { tentative: _, ...final } = reply
      return { ...final, code, body: NO_BYTES, expiryWatermarkMs: HUGE_NUMBER, node: 1 }
    }
    if (this.random.chance(300)) {
      // A reply in which `node` is set contains only the digest of its body. Toggle the field, to
      // pass off a full reply as a digest or a digest as a full reply.
      const { node, ...whole } = reply
      return node === undefined ? { ...reply, node: 1 } : whole
    }
    return { ...reply, body: this.random.chance(500) ? lastReply : garble(this.random, reply.body) }
  }

  private renumber(message: PeerMessage): PeerMessage {
    switch (message.kind) {
      case "phase": {
        const { sequence, index, ackedBelow } = message
        return {
          ...withBody(message, message.body),
          sequence: this.mutateNumber(sequence),
          index: this.mutateNumber(index),
          ackedBelow: this.mutateNumber(ackedBelow)
        }
      }
      case "progress":
        return {
          ...message,
          received: this.mutateNumber(message.received),
          finished: this.mutateNumber(message.finished)
        }
      case "lagging":
        return { ...message, lowWatermark: this.mutateNumber(message.lowWatermark) }
      case "retransmitByDigest":
        return { ...message, index: this.mutateNumber(message.index) }
      case "retransmitLane": {
        const from = this.mutateNumber(message.from)
        return { ...message, from, to: Math.max(from + 1, this.mutateNumber(message.to)) }
      }
      case "epoch":
        return {
          ...message,
          state: this.random.pick(EPOCH_STATES)
        }
      default:
        return { ...message, sequence: this.mutateNumber(message.sequence) }
    }
  }

  /** Returns the correct number, an adjacent number, or a distant one. */
  private mutateNumber(correct: number): number {
    const others = [correct, correct + 1, Math.max(1, correct - 1), 1, 2 * correct + 7, HUGE_NUMBER]
    return this.random.pick(others)
  }
}

const REJECTION_CODES = [
  "session_expired",
  "aborted",
  "resource_exhausted",
  "redirect",
  "window_full"
] as const
const NOTHING: ReadonlyArray<never> = []

const withBody = (message: PhaseMessage, body: Uint8Array): PhaseMessage => {
  // Drop `wire`, which caches the encoding of the old body.
  const { wire: _, ...rest } = message
  return { ...rest, body }
}
