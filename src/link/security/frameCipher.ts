import { assert } from "../../base/assert.ts"
import { toBigEndian } from "../../base/bytes.ts"
import { type Cipher, NONCE_BYTES, type SealedFrame, TAG_BYTES } from "../../base/ports.ts"

/**
 * Encrypts one direction of a connection with AES-GCM. Each connection has its own keys, and each
 * frame's nonce is its sequence number, so a modified, replayed or reordered frame fails
 * authentication.
 */
export class FrameCipher {
  private readonly cipher: Cipher
  private last = 0

  constructor(cipher: Cipher) {
    this.cipher = cipher
  }

  /** Encrypts a frame. `sequence` must increase, because reusing a nonce breaks AES-GCM. */
  seal(sequence: number, frame: Uint8Array): SealedFrame {
    assert(
      Number.isSafeInteger(sequence) && sequence > this.last,
      "frame sequence numbers must increase"
    )
    this.last = sequence
    return this.cipher.encrypt(toBigEndian(sequence, NONCE_BYTES), frame)
  }

  /** Decrypts a frame, or returns `undefined` unless the peer sealed it with this `sequence`. */
  open(sequence: number, { frame, tag }: SealedFrame): Uint8Array | undefined {
    if (tag.length !== TAG_BYTES) return undefined
    return this.cipher.decrypt(toBigEndian(sequence, NONCE_BYTES), { frame, tag })
  }
}
