/**
 * Digest replies, which save bandwidth when a call needs identical replies from several nodes.
 *
 * One designated node sends a large reply in full, and the other nodes send only its digest. Once a
 * full reply matches a digest, the digest counts as if its sender had sent that reply. A successful
 * reply contains a digest if its `node` field, which names the designated node, is set.
 *
 * @source Castro and Liskov, Practical Byzantine fault tolerance, OSDI 1999, section 5.1
 */

import { bytesEqual } from "../base/bytes.ts"
import { sha256 } from "../base/sha256.ts"
import type { Reply } from "../wire/messages/message.ts"

interface FullReply {
  readonly body: Uint8Array
  /** Computed on first comparison. */
  digest?: Uint8Array
}
type TargetReply = readonly [slot: number, reply: Reply]

/**
 * Matches one call's digests with its full replies. It keeps the latest digest and full reply from
 * each node, keyed by slot.
 */
export class DigestMatcher {
  /** The digests that match no full reply yet, by slot. Their targets are still pending. */
  readonly waiting = new Map<number, Reply>()
  private readonly fullReplies = new Map<number, FullReply>()

  /** Adds a reply, and returns the replies that can now be counted, each with its full body. */
  match(slot: number, reply: Reply): ReadonlyArray<TargetReply> {
    this.waiting.delete(slot)
    if (reply.node === undefined) {
      const fullReply = { body: reply.body }
      this.fullReplies.set(slot, fullReply)
      if (this.waiting.size === 0) return [[slot, reply]]
      const matched = [...this.waiting].filter(([, { body }]) =>
        this.matchesDigest(fullReply, body)
      )
      for (const [at] of matched) this.waiting.delete(at)
      return [
        [slot, reply],
        ...matched.map(([at, digest]) => [at, withBody(digest, fullReply)] as const)
      ]
    }
    for (const candidate of this.fullReplies.values()) {
      if (this.matchesDigest(candidate, reply.body)) return [[slot, withBody(reply, candidate)]]
    }
    this.waiting.set(slot, reply)
    return []
  }

  private matchesDigest(fullReply: FullReply, digest: Uint8Array): boolean {
    fullReply.digest ??= sha256(fullReply.body)
    return bytesEqual(fullReply.digest, digest)
  }
}

const withBody = ({ node: _, ...reply }: Reply, { body }: FullReply): Reply => ({ ...reply, body })
