/** Encodes and decodes `quorate.v1.LinkHello`, the first message that each host sends on a link. */
import { create, toBinary } from "@bufbuild/protobuf"
import { LinkHelloSchema } from "../../gen/quorate/v1/link_pb.ts"
import { decodeStrict } from "./decodeStrict.ts"

/**
 * How a link is protected. `"plaintext"` provides no protection. With `"encrypted"`, both hosts
 * authenticate, and an on-path attacker can neither read frames nor modify, replay or drop them
 * undetected.
 */
export type SecurityLevel = "plaintext" | "encrypted"

export const SECURITY_LEVELS: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]

/** The maximum number of versions that the dialer may offer. */
const VERSIONS_MAX = 16

export interface LinkHello {
  /** The versions that the dialer supports, or the one that the acceptor has chosen. */
  readonly versions: ReadonlyArray<number>
}

export const encodeLinkHello = ({ versions }: LinkHello): Uint8Array =>
  toBinary(LinkHelloSchema, create(LinkHelloSchema, { versions: [...versions] }))

export const decodeLinkHello = (bytes: Uint8Array): LinkHello | undefined => {
  const versions = decodeStrict(LinkHelloSchema, bytes)?.versions
  return versions === undefined || versions.length > VERSIONS_MAX ? undefined : { versions }
}
