/**
 * Replies by digest. Where a call needs equal answers from several nodes, one node sends a large
 * answer whole, and the others send its digest. A digest counts once a whole answer fits it, as if
 * its node had sent that answer.
 * @source Castro and Liskov, Practical Byzantine fault tolerance, OSDI 1999, section 5.1
 */

import { bytesEqual } from "../base/bytes.ts"
import { sha256 } from "../base/sha256.ts"
import type { Sha256 } from "../state/blob.ts"
import type { Reply } from "../wire/messages/message.ts"

interface FullReply {
  readonly body: Uint8Array
  /** Made when a digest is first compared with it. */
  digest?: Uint8Array
}
type TargetReply = readonly [slot: number, reply: Reply]

/** The replies of one call: of each target only the latest one. */
export class DigestMatcher {
  /** Digests that no answer fits yet, by target. Each target is without a final reply. */
  readonly waiting = new Map<number, Reply>()
  private readonly fullReplies = new Map<number, FullReply>()
  private readonly hash: Sha256

  constructor(hash: Sha256 = sha256) {
    this.hash = hash
  }

  /** Returns the replies that count now, all of them whole. */
  match(slot: number, reply: Reply): ReadonlyArray<TargetReply> {
    this.waiting.delete(slot)
    if (reply.node === undefined) {
      const whole = { body: reply.body }
      this.fullReplies.set(slot, whole)
      const fitting = [...this.waiting].filter(([, { body }]) => this.matchesDigest(whole, body))
      for (const [at] of fitting) this.waiting.delete(at)
      return [
        [slot, reply],
        ...fitting.map(([at, digest]) => [at, withBody(digest, whole)] as const)
      ]
    }
    for (const whole of this.fullReplies.values()) {
      if (this.matchesDigest(whole, reply.body)) return [[slot, withBody(reply, whole)]]
    }
    this.waiting.set(slot, reply)
    return []
  }

  private matchesDigest(whole: FullReply, digest: Uint8Array): boolean {
    whole.digest ??= this.hash(whole.body)
    return bytesEqual(whole.digest, digest)
  }
}

const withBody = ({ node: _, ...reply }: Reply, { body }: FullReply): Reply => ({ ...reply, body })
