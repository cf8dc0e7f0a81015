/**
 * Creates this node's signature shares, and combines the shares of a quorum. Both operations are
 * asynchronous, because they take milliseconds and run in another thread.
 */

import type { NodeId } from "../../base/NodeId.ts"
import type { SignatureShare } from "../../base/ports.ts"
import type { PhaseMessage } from "../../wire/messages/message.ts"
import {
  encodeThresholdPreimage,
  type SigningScope,
  type ThresholdKeyring
} from "../../wire/signedBytes.ts"
import type { ThresholdVote } from "../engine/types/output.ts"

type Combination = { readonly signature: Uint8Array } | { readonly invalid: ReadonlyArray<NodeId> }

export class ThresholdSigner {
  private readonly scope: SigningScope
  private readonly keyring: ThresholdKeyring
  /** The messages that are being signed, with the callbacks that are waiting for each share. */
  private readonly signing = new Map<PhaseMessage, Array<() => void>>()

  constructor(scope: SigningScope, keyring: ThresholdKeyring) {
    this.scope = scope
    this.keyring = keyring
  }

  /** Sets the `signature` of this node's message, which must be durable, and then calls `done`. */
  sign(message: PhaseMessage, done: () => void): void {
    const waiting = this.signing.get(message)
    if (waiting !== undefined) {
      waiting.push(done)
      return
    }
    const callbacks = [done]
    this.signing.set(message, callbacks)
    const { scheme, keyShare } = this.keyring
    scheme.sign(keyShare, encodeThresholdPreimage(this.scope, message), (share) => {
      message.signature = share
      // The cached envelope was encoded for the write-ahead log, and lacks the share.
      delete message.wire
      this.signing.delete(message)
      for (const callback of callbacks) callback()
    })
  }

  /**
   * Passes the group's signature to `done`, or else the authors of the invalid shares. If there are
   * none, the keys do not belong together. A valid result costs only one verification.
   */
  combine(votes: ReadonlyArray<ThresholdVote>, done: (outcome: Combination) => void): void {
    const own = votes.find(({ message }) => message.signature === undefined)
    if (own !== undefined) return this.sign(own.message, () => this.combine(votes, done))
    const { scheme, keys } = this.keyring
    const shares = votes.map(({ author, message }) => ({ author, signature: message.signature! }))
    const message = encodeThresholdPreimage(this.scope, votes[0]!.message)
    scheme.combine(shares, (signature) =>
      scheme.verify({ key: keys.publicKey, message, signature }, (isValid) =>
        isValid ? done({ signature }) : this.findInvalid(shares, message, done)
      )
    )
  }

  private findInvalid(
    shares: ReadonlyArray<SignatureShare>,
    message: Uint8Array,
    done: (outcome: Combination) => void
  ): void {
    const { scheme, keys } = this.keyring
    const invalid: Array<NodeId> = []
    let remaining = shares.length
    for (const { author, signature } of shares)
      scheme.verify({ key: keys.publicShares.get(author)!, message, signature }, (isValid) => {
        if (!isValid) invalid.push(author)
        if (--remaining === 0) done({ invalid })
      })
  }
}
