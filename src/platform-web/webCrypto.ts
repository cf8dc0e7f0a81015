/**
 * Implements keys, signatures and link encryption with the noble libraries. The Web Crypto API
 * supplies only randomness, because its other functions are asynchronous and the ports are not.
 */
import { gcm } from "@noble/ciphers/aes.js"
import { ed25519, x25519 } from "@noble/curves/ed25519.js"
import { hmac } from "@noble/hashes/hmac.js"
import { sha256 } from "@noble/hashes/sha2.js"
import { concatBytes, encodeAscii, toHex } from "../base/bytes.ts"
import { type Crypto, type Signer, TAG_BYTES } from "../base/ports.ts"
import { randomBytes } from "../runtime/transport/clocks.ts"

/** Returns `undefined` if `run` throws, which is how noble and `atob` report invalid input. */
const attempt = <A>(run: () => A): A | undefined => {
  try {
    return run()
  } catch {
    return undefined
  }
}

const SECRET_BYTES = 32

export const webCrypto: Crypto = {
  random: randomBytes,
  makeKeyExchange: () => {
    const secret = randomBytes(SECRET_BYTES)
    return {
      publicKey: x25519.getPublicKey(secret),
      deriveSecret: (peerKey) => attempt(() => x25519.getSharedSecret(secret, peerKey))
    }
  },
  hmac: (key, bytes) => hmac(sha256, key, bytes),
  cipher: (key) => ({
    encrypt: (nonce, bytes) => {
      const sealed = gcm(key, nonce).encrypt(bytes)
      return { frame: sealed.subarray(0, -TAG_BYTES), tag: sealed.subarray(-TAG_BYTES) }
    },
    decrypt: (nonce, { frame, tag }) =>
      attempt(() => gcm(key, nonce).decrypt(concatBytes(frame, tag)))
  }),
  // Without `zip215: false`, noble accepts the non-canonical encodings that RFC 8032 rejects.
  verifySync: (key, message, signature) =>
    attempt(() => ed25519.verify(signature, message, key, { zip215: false })) === true
}

export const makeSigner = (secret = randomBytes(SECRET_BYTES)): Signer => ({
  publicKey: ed25519.getPublicKey(secret),
  sign: (message) => ed25519.sign(message, secret)
})

/** The DER bytes that precede the secret in a PKCS #8 key. @source RFC 8410, section 10.3 */
const PKCS8_PREFIX = atob("MC4CAQAwBQYDK2VwBCIEIA==")
const PEM_BEGIN = "-----BEGIN PRIVATE KEY-----"
const PEM_END = "-----END PRIVATE KEY-----"

/** Parses a private key. Returns `undefined` unless it is an Ed25519 key in PEM format. */
export const parseSigner = (pem: string): Signer | undefined => {
  const der = attempt(() => atob(pem.replace(PEM_BEGIN, "").replace(PEM_END, "")))
  const isKey = der?.length === PKCS8_PREFIX.length + SECRET_BYTES && der.startsWith(PKCS8_PREFIX)
  return isKey ? makeSigner(encodeAscii(der.slice(PKCS8_PREFIX.length))) : undefined
}

/**
 * Generates an Ed25519 key pair for a client, in the same formats as `quorate keygen`.
 *
 * @returns the private key as PEM text for the `key` option, and the public key as 64 hexadecimal
 * digits for the `clients` field of a group file
 */
export const generateKey = (): { readonly privateKey: string; readonly publicKey: string } => {
  const secret = randomBytes(SECRET_BYTES)
  const base64 = btoa(PKCS8_PREFIX + String.fromCharCode(...secret))
  return {
    privateKey: `${PEM_BEGIN}\n${base64}\n${PEM_END}\n`,
    publicKey: toHex(makeSigner(secret).publicKey)
  }
}
