/**
 * Implements the cryptography of the connections between hosts with `node:crypto`: X25519,
 * HMAC-SHA-256 and AES-256-GCM. See docs/decisions/0017-identity.md for its cost.
 */
import {
  createCipheriv,
  createDecipheriv,
  createHmac,
  createPublicKey,
  createSecretKey,
  diffieHellman,
  generateKeyPairSync,
  type KeyObject,
  randomFillSync
} from "node:crypto"
import type { Cipher, Crypto, KeyExchange } from "../../base/ports.ts"
import { exportRawKey, verify } from "./nodeKeys.ts"

const GCM = "aes-256-gcm"
const TAG = { authTagLength: 16 } as const
const EMPTY_BUFFER = Buffer.alloc(0)

export const nodeCrypto: Crypto = {
  random: (length) => randomFillSync(new Uint8Array(length)),
  makeKeyExchange: () => makeKeyExchange(generateKeyPairSync("x25519")),
  hmac: (key, bytes) => copyBytes(createHmac("sha256", key).update(bytes).digest()),
  cipher: (key) => makeCipher(createSecretKey(key)),
  verifySync: verify
}

const makeKeyExchange = ({
  privateKey,
  publicKey
}: {
  readonly privateKey: KeyObject
  readonly publicKey: KeyObject
}): KeyExchange => ({
  publicKey: exportRawKey(publicKey),
  deriveSecret: (peerKey) => {
    try {
      const x = Buffer.from(peerKey).toString("base64url")
      const key = createPublicKey({ key: { kty: "OKP", crv: "X25519", x }, format: "jwk" })
      // This throws if the shared secret is all zeros, which is the check in RFC 7748, section 6.1.
      return copyBytes(diffieHellman({ privateKey, publicKey: key }))
    } catch {
      return undefined
    }
  }
})

const makeCipher = (key: KeyObject): Cipher => ({
  encrypt: (nonce, bytes) => {
    const cipher = createCipheriv(GCM, key, nonce, TAG)
    const frame = cipher.update(bytes)
    cipher.final()
    return { frame: toByteView(frame), tag: toByteView(cipher.getAuthTag()) }
  },
  decrypt: (nonce, { frame, tag }) => {
    const decipher = createDecipheriv(GCM, key, nonce, TAG).setAuthTag(tag)
    const bytes = decipher.update(frame)
    return verifyTag(decipher) && toByteView(bytes)
  }
})

/** Returns `undefined` if authentication fails, which `final` reports by throwing. */
const verifyTag = (decipher: { readonly final: () => Buffer }): Buffer | undefined => {
  try {
    decipher.final()
    return EMPTY_BUFFER
  } catch {
    return undefined
  }
}

/** Converts a Buffer to a plain view, because a Buffer's `slice` unexpectedly does not copy. */
const toByteView = (bytes: Buffer): Uint8Array =>
  new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
/** Copies the bytes, because small Buffers share a memory pool. */
const copyBytes = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes)
