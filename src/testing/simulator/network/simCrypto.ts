/**
 * Fast, deterministic stand-ins for the link layer's cryptography. They provide no secrecy, but
 * they detect modified, reordered and replayed frames, as the production ciphers do.
 */
import { bytesEqual, concatBytes, encodeAscii, toHex } from "../../../base/bytes.ts"
import {
  type Cipher,
  type Crypto,
  type KeyExchange,
  type SealedFrame,
  TAG_BYTES
} from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import { sha256 } from "../../../base/sha256.ts"
import { EventHash } from "../time/eventHash.ts"
import type { SimKeys } from "./simKeys.ts"

export class SimCrypto implements Crypto {
  private readonly prng: Prng
  private readonly keys: SimKeys
  /** Secrets by public key. Key exchange looks up the peer's secret instead of doing the math. */
  private readonly secrets = new Map<string, Uint8Array>()

  constructor(random: Prng, keys: SimKeys) {
    this.prng = random
    this.keys = keys
  }

  random(length: number): Uint8Array {
    return this.prng.bytes(length)
  }

  makeKeyExchange(): KeyExchange {
    const secret = this.prng.bytes(32)
    const publicKey = sha256(secret)
    this.secrets.set(toHex(publicKey), secret)
    return {
      publicKey,
      // If the peer's key was forged, the two sides derive different secrets.
      deriveSecret: (peerKey) =>
        combineSecrets(secret, this.secrets.get(toHex(peerKey)) ?? sha256(peerKey))
    }
  }

  hmac(key: Uint8Array, bytes: Uint8Array): Uint8Array {
    return sha256(concatBytes(key, bytes))
  }

  cipher(key: Uint8Array): Cipher {
    return new SimCipher(key)
  }

  verifySync(key: Uint8Array, message: Uint8Array, signature: Uint8Array): boolean {
    return this.keys.verifySync(key, message, signature)
  }
}

class SimCipher implements Cipher {
  private readonly key: Uint8Array

  constructor(key: Uint8Array) {
    this.key = key
  }

  encrypt(nonce: Uint8Array, bytes: Uint8Array): SealedFrame {
    const frame = this.applyMask(nonce, bytes)
    return { frame, tag: this.tag(nonce, frame) }
  }

  decrypt(nonce: Uint8Array, { frame, tag }: SealedFrame): Uint8Array | undefined {
    return bytesEqual(this.tag(nonce, frame), tag) ? this.applyMask(nonce, frame) : undefined
  }

  private tag(nonce: Uint8Array, bytes: Uint8Array): Uint8Array {
    const hash = new EventHash()
    for (const part of [this.key, nonce, bytes]) hash.bytes(part)
    return encodeAscii(hash.digest()).subarray(0, TAG_BYTES)
  }

  private applyMask(nonce: Uint8Array, bytes: Uint8Array): Uint8Array {
    const mask = this.tag(nonce, this.key)
    const masked = new Uint8Array(bytes.length)
    for (let i = 0; i < bytes.length; i++) masked[i] = bytes[i]! ^ mask[i % TAG_BYTES]!
    return masked
  }
}

/** Combines two secrets commutatively, so that both sides derive the same key. */
const combineSecrets = (a: Uint8Array, b: Uint8Array): Uint8Array =>
  sha256(toHex(a) < toHex(b) ? concatBytes(a, b) : concatBytes(b, a))
