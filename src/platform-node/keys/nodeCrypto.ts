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
import type { Cipher, Crypto, Exchange } from "../../base/ports.ts"
import type { Sha256 } from "../../state/blob.ts"
import { rawOf, verify } from "./nodeKeys.ts"

const GCM = "aes-256-gcm"
const TAG = { authTagLength: 16 } as const
const NOTHING = Buffer.alloc(0)

export const nodeCrypto: Crypto = {
  random: (length) => randomFillSync(new Uint8Array(length)),
  makeExchange: () => exchangeOf(generateKeyPairSync("x25519")),
  hmac: (key, bytes) => plain(createHmac("sha256", key).update(bytes).digest()),
  cipher: (key) => cipherOf(createSecretKey(key)),
  verifyNow: verify
}

export const nodeSha256: Sha256 = (bytes) => plain(createHash("sha256").update(bytes).digest())

const exchangeOf = ({
  privateKey,
  publicKey
}: {
  readonly privateKey: KeyObject
  readonly publicKey: KeyObject
}): Exchange => ({
  publicKey: rawOf(publicKey),
  agree: (theirs) => {
    try {
      const x = Buffer.from(theirs).toString("base64url")
      const key = createPublicKey({ key: { kty: "OKP", crv: "X25519", x }, format: "jwk" })
      // Throws if the result is zero, as RFC 7748, 6.1 asks.
      return plain(diffieHellman({ privateKey, publicKey: key }))
    } catch {
      return undefined
    }
  }
})

const cipherOf = (key: KeyObject): Cipher => ({
  encrypt: (nonce, bytes) => {
    const cipher = createCipheriv(GCM, key, nonce, TAG)
    const frame = cipher.update(bytes)
    cipher.final()
    return { frame: viewOf(frame), tag: viewOf(cipher.getAuthTag()) }
  },
  decrypt: (nonce, { frame, tag }) => {
    const opening = createDecipheriv(GCM, key, nonce, TAG).setAuthTag(tag)
    const bytes = opening.update(frame)
    return ended(opening) && viewOf(bytes)
  }
})

/** Returns `undefined` if the tag is wrong: then `final` throws. */
const ended = (opening: { readonly final: () => Buffer }): Buffer | undefined => {
  try {
    opening.final()
    return NOTHING
  } catch {
    return undefined
  }
}

/** A plain array in place of a Buffer, whose `slice` does not copy. */
const viewOf = (bytes: Buffer): Uint8Array =>
  new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
/** A copy, because small Buffers share memory. */
const plain = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes)
