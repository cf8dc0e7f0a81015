/**
 * Separates a peer's duplicates from legitimate retransmission, before signatures are verified.
 *
 * A correct peer that is catching up can send as fast as a flooding peer, so a rate limit cannot
 * tell them apart. This filter instead checks the order of the peer's phase messages, which carry
 * sequence numbers. A correct peer sends them in *passes*, each of which this node has requested:
 * - This node sends RETRANSMIT. The peer answers with REWIND, and streams all of its messages from
 *   that sequence number on.
 * - This node sends RETRANSMIT_LANE. The peer searches the messages that it has already sent, and
 *   resends those of one lane.
 *
 * Within a pass, sequence numbers increase and no position occurs twice.
 *
 * Invariant: the filter never flags a message from a correct peer. The simulator checks this in
 * every run. The filter flags every unrequested repeat of a sequence number. It can miss copies
 * under fresh sequence numbers, because it remembers only recent positions and a sample of older
 * ones. The sampling is deterministic, so a Byzantine peer can repeat only forgotten positions.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { LaneKey } from "../wire/messages/laneKey.ts"
import type { MethodId, PeerMessage, PhaseMessage } from "../wire/messages/message.ts"
import { MESSAGE_DIGEST_BYTES } from "../wire/messages/signedMessage.ts"

const SAMPLE_BITS = 8
/**
 * The sample in slot `i` is kept for `4 ** (i % LIFETIMES)` messages. With this range of lifetimes,
 * some sample is still present when a peer repeats a run of up to four million messages.
 */
const LIFETIMES = 12

interface Sample {
  readonly lane: LaneKey
  readonly index: number
  readonly method: MethodId
  readonly round: number
  readonly author: NodeId | undefined
  readonly pass: number
  /** The message count at which a newer position may replace this sample. */
  readonly expires: number
}

/** The filter for one connection to a peer. A reconnect starts with a new filter. */
export class DuplicateFilter {
  /**
   * This node's requests that the peer may still answer: a RETRANSMIT (`rewind`), the number of
   * RETRANSMIT_LANE requests (`searches`), and the number of messages named by digest (`names`).
   */
  private readonly outstanding = { rewind: false, searches: 0, names: 0 }
  /** The peer has sent RETRANSMIT, and this node has not answered it yet. */
  private isRewindDue = false
  private passes = 0
  /** The current pass of each kind, with the last sequence number that it has delivered. */
  private readonly stream = { pass: 0, sequence: 0 }
  private readonly search = { pass: 0, sequence: Number.POSITIVE_INFINITY }
  /**
   * Two tables that are indexed by the hash of a position. `recent` holds the latest position with
   * each hash, and `samples` holds an older position until it expires.
   */
  private readonly recent = new Array<Sample | undefined>(2 ** SAMPLE_BITS)
  private readonly samples = new Array<Sample | undefined>(2 ** SAMPLE_BITS)
  private messages = 0

  /** Records a message from this node to the peer. */
  recordSent(message: PeerMessage): void {
    const { outstanding } = this
    if (message.kind === "retransmit") outstanding.rewind = true
    else if (message.kind === "retransmitLane") outstanding.searches++
    else if (message.kind === "retransmitByDigest")
      outstanding.names += message.body.length / MESSAGE_DIGEST_BYTES
    else if (message.kind === "rewind") this.isRewindDue = false
  }

  /** Records a message from the peer. Returns true if a correct peer would not have sent it. */
  isDuplicate(message: PeerMessage): boolean {
    switch (message.kind) {
      case "phase":
        return message.sequence === 0 ? this.isUnrequested() : this.isRepeated(message)
      case "rewind":
        if (!this.outstanding.rewind) return true
        this.outstanding.rewind = false
        this.stream.pass = ++this.passes
        this.stream.sequence = message.sequence - 1
        return false
      case "retransmit":
        // A correct peer waits for the answer before it asks again.
        if (this.isRewindDue) return true
        this.isRewindDue = true
        return false
      default:
        return false
    }
  }

  /** Checks a message without a sequence number, which must answer RETRANSMIT_BY_DIGEST. */
  private isUnrequested(): boolean {
    if (this.outstanding.names === 0) return true
    this.outstanding.names--
    return false
  }

  private isRepeated(message: PhaseMessage): boolean {
    const { stream, search, outstanding } = this
    const current = message.sequence > stream.sequence ? stream : search
    if (message.sequence <= current.sequence) {
      if (outstanding.searches === 0) return true
      outstanding.searches--
      search.pass = ++this.passes
    }
    current.sequence = message.sequence
    return this.wasSeen(message, current.pass)
  }

  /** Returns true if the position has occurred in this pass, under another sequence number. */
  private wasSeen({ lane, index, method, round, author }: PhaseMessage, pass: number): boolean {
    const mixed = Math.imul(index, 31) + Math.imul(round, 8191) + lane.charCodeAt(lane.length - 1)
    const at = Math.imul(mixed ^ method, 0x9e3779b1) >>> (32 - SAMPLE_BITS)
    const now = ++this.messages
    const expires = now + (1 << (2 * (at % LIFETIMES)))
    const current = { lane, index, method, round, author, pass, expires }
    const sample = this.samples[at]
    if (isSameSample(this.recent[at], current) || isSameSample(sample, current)) return true
    this.recent[at] = current
    const isLive = sample?.pass === pass || sample?.pass === this.stream.pass
    if (!isLive || now >= sample.expires) this.samples[at] = current
    return false
  }
}

const isSameSample = (a: Sample | undefined, b: Sample): boolean =>
  a?.pass === b.pass &&
  a.index === b.index &&
  a.method === b.method &&
  a.round === b.round &&
  a.author === b.author &&
  a.lane === b.lane
