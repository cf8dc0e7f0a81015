/**
 * The cryptography of simulated links. It is fast and not secret, but a changed, moved or repeated
 * byte is detected as in production.
 */
import { asciiBytes, bytesEqual, hexOf, joinBytes } from "../../../base/bytes.ts"
import {
  type Cipher,
  type Crypto,
  type Exchange,
  type Sealed,
  TAG_BYTES
} from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import { sha256 } from "../../../base/sha256.ts"
import { EventHash } from "../time/eventHash.ts"
import type { SimKeys } from "./simKeys.ts"

export class SimCrypto implements Crypto {
  private readonly prng: Prng
  private readonly keys: SimKeys
  /** Secrets by public key, so that two sides can agree on a key. */
  private readonly secrets = new Map<string, Uint8Array>()

  constructor(random: Prng, keys: SimKeys) {
    this.prng = random
    this.keys = keys
  }

  random(length: number): Uint8Array {
    return this.prng.bytes(length)
  }

  makeExchange(): Exchange {
    const secret = this.prng.bytes(32)
    const publicKey = sha256(secret)
    this.secrets.set(hexOf(publicKey), secret)
    return {
      publicKey,
      // If nobody made `theirs`, the two sides get different keys.
      agree: (theirs) => combined(secret, this.secrets.get(hexOf(theirs)) ?? sha256(theirs))
    }
  }

  hmac(key: Uint8Array, bytes: Uint8Array): Uint8Array {
    return sha256(joinBytes(key, bytes))
  }

  cipher(key: Uint8Array): Cipher {
    return new SimCipher(key)
  }

  verifyNow(key: Uint8Array, message: Uint8Array, signature: Uint8Array): boolean {
    return this.keys.verifyNow(key, message, signature)
  }
}

class SimCipher implements Cipher {
  private readonly key: Uint8Array

  constructor(key: Uint8Array) {
    this.key = key
  }

  encrypt(nonce: Uint8Array, bytes: Uint8Array): Sealed {
    const frame = this.masked(nonce, bytes)
    return { frame, tag: this.tag(nonce, frame) }
  }

  decrypt(nonce: Uint8Array, { frame, tag }: Sealed): Uint8Array | undefined {
    return bytesEqual(this.tag(nonce, frame), tag) ? this.masked(nonce, frame) : undefined
  }

  private tag(nonce: Uint8Array, bytes: Uint8Array): Uint8Array {
    const hash = new EventHash()
    for (const part of [this.key, nonce, bytes]) hash.bytes(part)
    return asciiBytes(hash.digest()).subarray(0, TAG_BYTES)
  }

  private masked(nonce: Uint8Array, bytes: Uint8Array): Uint8Array {
    const mask = this.tag(nonce, this.key)
    return bytes.map((byte, i) => byte ^ mask[i % TAG_BYTES]!)
  }
}

/** Gives the same result for (a, b) and (b, a). */
const combined = (a: Uint8Array, b: Uint8Array): Uint8Array =>
  sha256(hexOf(a) < hexOf(b) ? joinBytes(a, b) : joinBytes(b, a))
