/** Cryptography of links, by `node:crypto`. docs/decisions/0017-identity.md has its cost. */
import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createHmac,
  createPublicKey,
  createSecretKey,
  diffieHellman,
  generateKeyPairSync,
  type KeyObject,
  randomFillSync
} from "node:crypto"
import type { Cipher, Crypto, KeyExchange } from "../../base/ports.ts"
import type { Sha256 } from "../../state/blob.ts"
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

export const nodeSha256: Sha256 = (bytes) => copyBytes(createHash("sha256").update(bytes).digest())

const makeKeyExchange = ({
  privateKey,
  publicKey
}: {
  readonly privateKey: KeyObject
  readonly publicKey: KeyObject
}): KeyExchange => ({
  publicKey: exportRawKey(publicKey),
  deriveSecret: (theirs) => {
    try {
      const x = Buffer.from(theirs).toString("base64url")
      const key = createPublicKey({ key: { kty: "OKP", crv: "X25519", x }, format: "jwk" })
      // Throws if the result is zero, as RFC 7748, 6.1 asks.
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
    const opening = createDecipheriv(GCM, key, nonce, TAG).setAuthTag(tag)
    const bytes = opening.update(frame)
    return verifyTag(opening) && toByteView(bytes)
  }
})

/** Returns `undefined` if the tag is wrong: then `final` throws. */
const verifyTag = (opening: { readonly final: () => Buffer }): Buffer | undefined => {
  try {
    opening.final()
    return EMPTY_BUFFER
  } catch {
    return undefined
  }
}

/** A plain array in place of a Buffer, whose `slice` does not copy. */
const toByteView = (bytes: Buffer): Uint8Array =>
  new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
/** A copy, because small Buffers share memory. */
const copyBytes = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes)
