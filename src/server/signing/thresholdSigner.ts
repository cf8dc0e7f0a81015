/**
 * Creates this node's signature shares, and combines the shares of a quorum. Both operations are
 * asynchronous, because they take milliseconds and run in another thread.
 */

import type { PhaseMessage } from "../../wire/messages/message.ts"
import {
  encodeThresholdPreimage,
  type SigningScope,
  type ThresholdKeyring
} from "../../wire/signedBytes.ts"
import type { ThresholdVote } from "../engine/types/output.ts"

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
   * Passes the group's signature to `done`. Valid shares always combine into a valid signature
   * unless the keys do not belong together. Nodes would then derive different coins, so the result
   * is verified, and `done` receives `undefined` if it is invalid.
   */
  combine(
    votes: ReadonlyArray<ThresholdVote>,
    done: (signature: Uint8Array | undefined) => void
  ): void {
    const own = votes.find(({ message }) => message.signature === undefined)
    if (own !== undefined) return this.sign(own.message, () => this.combine(votes, done))
    const { scheme, keys } = this.keyring
    const shares = votes.map(({ author, message }) => ({ author, signature: message.signature! }))
    const message = encodeThresholdPreimage(this.scope, votes[0]!.message)
    scheme.combine(shares, (signature) =>
      scheme.verify({ key: keys.publicKey, message, signature }, (isValid) =>
        done(isValid ? signature : undefined)
      )
    )
  }
}
