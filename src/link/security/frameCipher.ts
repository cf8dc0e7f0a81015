import { assert } from "../../base/assert.ts"
import { bigEndian } from "../../base/bytes.ts"
import { type Cipher, NONCE_BYTES, type Sealed, TAG_BYTES } from "../../base/ports.ts"

/**
 * Protects the frames of one direction of a link with AES-GCM. A frame's sequence number is its
 * nonce, so a frame that was changed, repeated, moved or sent on another link does not open.
 */
export class Sealing {
  private readonly cipher: Cipher
  private last = 0

  constructor(cipher: Cipher) {
    this.cipher = cipher
  }

  /** A second frame with the same sequence would reveal the key. */
  seal(sequence: number, frame: Uint8Array): Sealed {
    assert(Number.isSafeInteger(sequence) && sequence > this.last, "a sequence seals one frame")
    this.last = sequence
    return this.cipher.encrypt(bigEndian(sequence, NONCE_BYTES), frame)
  }

  /** The frame, or `undefined` when it is not the one that the peer sealed as `sequence`. */
  open(sequence: number, { frame, tag }: Sealed): Uint8Array | undefined {
    if (tag.length !== TAG_BYTES) return undefined
    return this.cipher.decrypt(bigEndian(sequence, NONCE_BYTES), { frame, tag })
  }
}
