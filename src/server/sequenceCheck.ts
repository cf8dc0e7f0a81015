/**
 * Checks that a peer repeats a message only at this node's request.
 *
 * Phase messages carry sequence numbers, and a correct peer sends them in *passes*, within which
 * the numbers increase. This node requests every pass after the first:
 * - It sends RETRANSMIT. The peer answers with REWIND, and streams all of its messages from that
 *   sequence number on.
 * - It sends RETRANSMIT_LANE. The peer searches the messages that it has already sent, and resends
 *   those of one lane.
 *
 * Invariant: the check never flags a message from a correct peer. The simulator verifies this in
 * every run. A copy under a new sequence number passes, and costs its sender work like any other
 * useless message (accounts.ts).
 */
import type { PeerMessage } from "../wire/messages/message.ts"
import { MESSAGE_DIGEST_BYTES } from "../wire/messages/signedMessage.ts"

/** The check for one link to a peer. */
export class SequenceCheck {
  /**
   * This node's requests that the peer may still answer: a RETRANSMIT (`rewind`), the number of
   * RETRANSMIT_LANE requests (`searches`), and the number of messages named by digest (`names`).
   */
  private readonly outstanding = { rewind: false, searches: 0, names: 0 }
  /** The peer has sent RETRANSMIT, and this node has not answered it yet. */
  private isRewindDue = false
  /** The last sequence number of the current pass of each kind. */
  private readonly last = { streamed: 0, searched: Number.POSITIVE_INFINITY }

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
        return message.sequence === 0 ? this.isUnrequested() : this.isRepeated(message.sequence)
      case "rewind":
        if (!this.outstanding.rewind) return true
        this.outstanding.rewind = false
        this.last.streamed = message.sequence - 1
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

  private isRepeated(sequence: number): boolean {
    const { last, outstanding } = this
    if (sequence > last.streamed) {
      last.streamed = sequence
      return false
    }
    if (sequence <= last.searched) {
      if (outstanding.searches === 0) return true
      outstanding.searches--
    }
    last.searched = sequence
    return false
  }
}
