/**
 * Authentication and encryption for state transfer. Fetches use separate connections that have no
 * handshake. Their keys are instead derived from the *exporter secret*, which the two hosts share
 * from the handshake of their link.
 */
import { concatBytes, encodeAscii, toBigEndian } from "../../base/bytes.ts"
import { CIPHER_KEY_BYTES, type Crypto, NONCE_BYTES, TAG_BYTES } from "../../base/ports.ts"
import { hkdf } from "../../link/security/linkKeys.ts"
import type { FetchRange } from "./offers.ts"

const INFO = encodeAscii("quorate-fetch/1")
/** The maximum number of bytes that encryption adds to a range. */
export const FETCH_SEAL_BYTES = NONCE_BYTES + TAG_BYTES

/** Authorizes one host to fetch a group's snapshots for as long as the hosts stay connected. */
export interface FetchCredential {
  /** The bearer token that each request presents. */
  readonly token: Uint8Array
  readonly seal: (range: FetchRange, bytes: Uint8Array) => Uint8Array
  /** Decrypts a reply, or returns `undefined` unless the peer sealed it for this range. */
  readonly open: (range: FetchRange, bytes: Uint8Array) => Uint8Array | undefined
}

/** Creates a credential for a plaintext link, which provides no encryption. */
export const makePlaintextCredential = (token: Uint8Array): FetchCredential => ({
  token,
  seal: (_, bytes) => bytes,
  open: (_, bytes) => bytes
})

/**
 * Creates a credential for an encrypted link. Each range is encrypted with its own key, so an
 * attacker cannot substitute one range's reply for another's.
 *
 * @param exporter the link's exporter secret
 * @param token the `fetchToken` that the serving host sent in its hello message on the link
 */
export const makeSealedCredential = (
  crypto: Crypto,
  exporter: Uint8Array,
  token: Uint8Array
): FetchCredential => {
  const length = CIPHER_KEY_BYTES + token.length
  const keys = hkdf(crypto, { secret: exporter, salt: token, info: INFO, length })
  const key = keys.subarray(0, CIPHER_KEY_BYTES)
  const cipher = (range: FetchRange) => crypto.cipher(crypto.hmac(key, encodeRange(range)))
  return {
    token: keys.subarray(CIPHER_KEY_BYTES),
    seal: (range, bytes) => {
      const nonce = crypto.random(NONCE_BYTES)
      const { frame, tag } = cipher(range).encrypt(nonce, bytes)
      return concatBytes(nonce, frame, tag)
    },
    open: (range, bytes) => {
      const end = bytes.length - TAG_BYTES
      if (end < NONCE_BYTES) return undefined
      const sealed = { frame: bytes.subarray(NONCE_BYTES, end), tag: bytes.subarray(end) }
      return cipher(range).decrypt(bytes.subarray(0, NONCE_BYTES), sealed)
    }
  }
}

const encodeRange = ({ digest, manifest, offset, length }: FetchRange): Uint8Array =>
  concatBytes(
    digest,
    toBigEndian(manifest ? 1 : 0, 1),
    toBigEndian(offset, 8),
    toBigEndian(length, 4)
  )
