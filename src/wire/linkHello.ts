/** `quorate.v1.LinkHello` and `LinkProof`, the messages of a link's handshake. */
import { assert } from "../base/assert.ts"
import { Reader, UINT32_MAX, Writer } from "../base/binary.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { SIGNATURE_BYTES } from "./merkleBatch.ts"
import { KEY_BYTES } from "./signedBytes.ts"
import { decodeFields, encodeFields } from "./smallMessageCodec.ts"

/**
 * How a link is protected. `plaintext`: not at all. `encrypted`: both hosts prove who they are, and
 * nobody else can read, change, repeat or drop a frame.
 */
export type SecurityLevel = "plaintext" | "encrypted"

/** On the wire a security level is its position here, from 1 on. */
export const SECURITY_LEVELS: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]

export const LINK_NONCE_BYTES = 32
const MAC_BYTES = 32
/** A LinkHello with fields of later versions still fits. */
const MESSAGE_BYTES_MAX = 1024
/** The most versions that a dialer may offer. */
const VERSIONS_MAX = 16

export interface LinkHello {
  readonly version: number
  readonly security: SecurityLevel
  /** 32 bytes each, or none on a plaintext link. */
  readonly hostKey: Uint8Array
  readonly nonce: Uint8Array
  readonly ephemeralKey: Uint8Array
  /** The versions that a dialer speaks besides `version`. */
  readonly versions: ReadonlyArray<number>
}

export interface LinkProof {
  readonly signature: Uint8Array
  readonly mac: Uint8Array
}

/** The serialized messages of the handshake in one frame. */
export interface HandshakeParts {
  readonly hello?: Uint8Array
  readonly proof?: Uint8Array
}

const NO_HELLO = {
  version: 0,
  security: 0,
  hostKey: NO_BYTES,
  nonce: NO_BYTES,
  ephemeralKey: NO_BYTES,
  versions: NO_BYTES
}
const NO_PROOF: LinkProof = { signature: NO_BYTES, mac: NO_BYTES }

const isWellFormed = (h: LinkHello): boolean => {
  const [key, nonce] = h.security === "plaintext" ? [0, 0] : [KEY_BYTES, LINK_NONCE_BYTES]
  return (
    [h.version, ...h.versions].every((version) => version >= 1 && version <= UINT32_MAX) &&
    h.versions.length < VERSIONS_MAX &&
    h.hostKey.length === key &&
    h.nonce.length === nonce &&
    h.ephemeralKey.length === key
  )
}

export const encodeLinkHello = (hello: LinkHello): Uint8Array => {
  assert(isWellFormed(hello), "this side's hello is well formed")
  const security = 1 + SECURITY_LEVELS.indexOf(hello.security)
  return encodeFields(NO_HELLO, { ...hello, security, versions: packed(hello.versions) })
}

export const decodeLinkHello = (bytes: Uint8Array): LinkHello | undefined => {
  const found = bytes.length <= MESSAGE_BYTES_MAX ? decodeFields(NO_HELLO, bytes) : undefined
  const security = found && SECURITY_LEVELS[found.security - 1]
  const versions = found && unpacked(found.versions)
  if (security === undefined || versions === undefined) return undefined
  const hello = { ...found!, security, versions }
  return isWellFormed(hello) ? hello : undefined
}

/** A repeated number is a block of varints. */
const packed = (numbers: ReadonlyArray<number>): Uint8Array => {
  const writer = new Writer(8 * VERSIONS_MAX)
  for (const number of numbers) writer.uint(number)
  return writer.take()
}
const unpacked = (bytes: Uint8Array): ReadonlyArray<number> | undefined => {
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  const numbers: Array<number> = []
  while (reader.hasMore) numbers.push(reader.uint())
  return reader.ok ? numbers : undefined
}

export const encodeLinkProof = (proof: LinkProof): Uint8Array => encodeFields(NO_PROOF, proof)

export const decodeLinkProof = (bytes: Uint8Array): LinkProof | undefined => {
  const proof = bytes.length <= MESSAGE_BYTES_MAX ? decodeFields(NO_PROOF, bytes) : undefined
  const whole = proof?.signature.length === SIGNATURE_BYTES && proof.mac.length === MAC_BYTES
  return whole ? proof : undefined
}
