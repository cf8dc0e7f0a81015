/**
 * Encodes and decodes the handshake messages of a link. Each host sends a `quorate.v1.LinkHello`
 * with its keys. On an encrypted link, each host then sends a `quorate.v1.LinkProof` to show that
 * it holds the corresponding private keys.
 */
import { create, toBinary } from "@bufbuild/protobuf"
import {
  type LinkHello_SecurityLevel,
  LinkHelloSchema,
  LinkProofSchema
} from "../../gen/quorate/v1/link_pb.ts"
import { assert } from "../base/assert.ts"
import { UINT32_MAX } from "../base/binary.ts"
import { decodeStrict } from "./decodeStrict.ts"
import { SIGNATURE_BYTES } from "./merkleBatch.ts"
import { KEY_BYTES } from "./signedBytes.ts"

/**
 * How a link is protected. `"plaintext"` provides no protection. With `"encrypted"`, both hosts
 * authenticate, and an on-path attacker can neither read frames nor modify, replay or drop them
 * undetected.
 */
export type SecurityLevel = "plaintext" | "encrypted"

/** On the wire, a security level is its one-based position in this list. */
export const SECURITY_LEVELS: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]

export const LINK_NONCE_BYTES = 32
const MAC_BYTES = 32
/** The maximum size of a handshake message. It leaves room for fields of later versions. */
const MESSAGE_BYTES_MAX = 1024
/** The maximum number of versions that the dialer may offer. */
const VERSIONS_MAX = 16

export interface LinkHello {
  readonly version: number
  readonly security: SecurityLevel
  /** This field and the next two have 32 bytes each, or are empty on a plaintext link. */
  readonly hostKey: Uint8Array
  readonly nonce: Uint8Array
  readonly ephemeralKey: Uint8Array
  /** The versions that a dialer supports in addition to `version`. */
  readonly versions: ReadonlyArray<number>
}

export interface LinkProof {
  readonly signature: Uint8Array
  readonly mac: Uint8Array
}

/** The encoded handshake messages that one frame carries. */
export interface HandshakeParts {
  readonly hello?: Uint8Array
  readonly proof?: Uint8Array
}

const isWellFormed = (hello: LinkHello): boolean => {
  const [keyBytes, nonceBytes] =
    hello.security === "plaintext" ? [0, 0] : [KEY_BYTES, LINK_NONCE_BYTES]
  return (
    [hello.version, ...hello.versions].every((version) => version >= 1 && version <= UINT32_MAX) &&
    hello.versions.length < VERSIONS_MAX &&
    hello.hostKey.length === keyBytes &&
    hello.nonce.length === nonceBytes &&
    hello.ephemeralKey.length === keyBytes
  )
}

export const encodeLinkHello = (hello: LinkHello): Uint8Array => {
  assert(isWellFormed(hello), "local link hello is malformed")
  const security = (1 + SECURITY_LEVELS.indexOf(hello.security)) as LinkHello_SecurityLevel
  const message = create(LinkHelloSchema, { ...hello, security, versions: [...hello.versions] })
  return toBinary(LinkHelloSchema, message)
}

export const decodeLinkHello = (bytes: Uint8Array): LinkHello | undefined => {
  const message =
    bytes.length > MESSAGE_BYTES_MAX ? undefined : decodeStrict(LinkHelloSchema, bytes)
  const security = message && SECURITY_LEVELS[message.security - 1]
  if (message === undefined || security === undefined) return undefined
  const hello: LinkHello = {
    version: message.version,
    security,
    hostKey: new Uint8Array(message.hostKey),
    nonce: new Uint8Array(message.nonce),
    ephemeralKey: new Uint8Array(message.ephemeralKey),
    versions: message.versions
  }
  return isWellFormed(hello) ? hello : undefined
}

export const encodeLinkProof = (proof: LinkProof): Uint8Array =>
  toBinary(LinkProofSchema, create(LinkProofSchema, proof))

export const decodeLinkProof = (bytes: Uint8Array): LinkProof | undefined => {
  const proof = bytes.length > MESSAGE_BYTES_MAX ? undefined : decodeStrict(LinkProofSchema, bytes)
  if (proof?.signature.length !== SIGNATURE_BYTES || proof.mac.length !== MAC_BYTES)
    return undefined
  return { signature: new Uint8Array(proof.signature), mac: new Uint8Array(proof.mac) }
}
