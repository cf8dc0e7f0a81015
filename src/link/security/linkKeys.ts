/**
 * The transcript hash and key schedule of the handshake between two hosts (handshake.ts). See
 * section 16 of docs/reference/wire-protocol.md.
 */
import { concatBytes, encodeAscii, NO_BYTES, toBigEndian } from "../../base/bytes.ts"
import type { Crypto } from "../../base/ports.ts"
import { sha256 } from "../../base/sha256.ts"

export type LinkRole = "dialer" | "acceptor"

/** Domain separation tags. None is a prefix of another, or of a tag in src/wire/signedBytes.ts. */
const TRANSCRIPT = encodeAscii("quorate-link/1")
const PROOF = encodeAscii("quorate-link-proof/1")
const KEYS = encodeAscii("quorate-link-keys/1")

const HASH_BYTES = 32
const ROLE_BYTE = { dialer: 1, acceptor: 2 } as const

/** Both hellos, exactly as they were sent. */
export interface Transcript {
  readonly dialer: Uint8Array
  readonly acceptor: Uint8Array
}

/** Returns the link's 32-byte session ID, which is unique because both hellos contain nonces. */
export const hashTranscript = ({ dialer, acceptor }: Transcript): Uint8Array =>
  sha256(concatBytes(TRANSCRIPT, prefixLength(dialer), prefixLength(acceptor)))

/** Returns the bytes that a side signs to prove possession of its host key. */
export const encodeProofPreimage = (
  session: Uint8Array,
  role: LinkRole,
  hostKey: Uint8Array
): Uint8Array => concatBytes(PROOF, Uint8Array.of(ROLE_BYTE[role]), session, hostKey)

/** One side's 32-byte keys, for the MAC in its proof and for the frames that it sends. */
export interface SideKeys {
  readonly proof: Uint8Array
  readonly sealing: Uint8Array
}

export type LinkKeys = Readonly<Record<LinkRole, SideKeys>>

export const deriveLinkKeys = (
  crypto: Crypto,
  session: Uint8Array,
  secret: Uint8Array
): LinkKeys => {
  const bytes = hkdf(crypto, { secret, salt: session, info: KEYS, length: 4 * HASH_BYTES })
  const key = (i: number): Uint8Array => bytes.slice(i * HASH_BYTES, (i + 1) * HASH_BYTES)
  return {
    dialer: { proof: key(0), sealing: key(2) },
    acceptor: { proof: key(1), sealing: key(3) }
  }
}

/** HKDF-SHA256. @source RFC 5869 */
export const hkdf = (
  { hmac }: Pick<Crypto, "hmac">,
  options: {
    readonly secret: Uint8Array
    readonly salt: Uint8Array
    readonly info: Uint8Array
    /** The output length in bytes, which is at most 255 * 32. */
    readonly length: number
  }
): Uint8Array => {
  const key = hmac(options.salt, options.secret)
  const blocks: Array<Uint8Array> = []
  for (let i = 1; (i - 1) * HASH_BYTES < options.length; i++) {
    blocks.push(hmac(key, concatBytes(blocks.at(-1) ?? NO_BYTES, options.info, Uint8Array.of(i))))
  }
  return concatBytes(...blocks).slice(0, options.length)
}

const prefixLength = (bytes: Uint8Array): Uint8Array =>
  concatBytes(toBigEndian(bytes.length, 2), bytes)
