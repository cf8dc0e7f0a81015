/**
 * Maps error codes and call IDs to Connect codes and headers. This is for calls that are sent as
 * individual HTTP requests, instead of over a long-lived stream.
 */
import { concatBytes, fromHex, toHex } from "../../base/bytes.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import type { UnaryReply } from "../../runtime/transport/Transport.ts"
import { isSignature } from "../../wire/merkleBatch.ts"
import type { RequestProof } from "../../wire/messages/message.ts"
import { KEY_BYTES, NONCE_BYTES } from "../../wire/signedBytes.ts"

interface ConnectCode {
  readonly name: string
  readonly httpStatus: number
}
const defineCode = (name: string, httpStatus: number): ConnectCode => ({ name, httpStatus })

/** @source https://connectrpc.com/docs/protocol, "Error Codes" */
const INVALID_ARGUMENT = defineCode("invalid_argument", 400)
const FAILED_PRECONDITION = defineCode("failed_precondition", 400)
const RESOURCE_EXHAUSTED = defineCode("resource_exhausted", 429)
const UNAVAILABLE = defineCode("unavailable", 503)
const INTERNAL = defineCode("internal", 500)
const UNAUTHENTICATED = defineCode("unauthenticated", 401)

const CODES: { readonly [K in ErrorCode]: ConnectCode } = {
  invalid_argument: INVALID_ARGUMENT,
  not_found: defineCode("not_found", 404),
  aborted: defineCode("aborted", 409),
  unavailable: UNAVAILABLE,
  internal: INTERNAL,
  handler_threw: INTERNAL,
  already_acknowledged: FAILED_PRECONDITION,
  session_expired: FAILED_PRECONDITION,
  unimplemented: defineCode("unimplemented", 501),
  malformed: INVALID_ARGUMENT,
  too_large: RESOURCE_EXHAUSTED,
  deadline_exceeded: defineCode("deadline_exceeded", 504),
  canceled: defineCode("canceled", 499),
  outcome_unknown: defineCode("unknown", 500),
  resource_exhausted: RESOURCE_EXHAUSTED,
  too_early: UNAVAILABLE,
  redirect: UNAVAILABLE,
  window_full: RESOURCE_EXHAUSTED,
  not_ready: UNAVAILABLE,
  wrong_group: FAILED_PRECONDITION,
  unsupported_version: FAILED_PRECONDITION,
  unauthenticated: UNAUTHENTICATED,
  link_overrun: UNAVAILABLE,
  replaced: UNAVAILABLE,
  wrong_store: FAILED_PRECONDITION,
  integrity_failure: UNAVAILABLE,
  epoch_closing: UNAVAILABLE,
  epoch_ended: FAILED_PRECONDITION,
  epoch_gone: FAILED_PRECONDITION,
  bad_signature: UNAUTHENTICATED
}

export const toConnectCode = (code: ErrorCode): ConnectCode => CODES[code]

/** The request and response headers of a Quorate client's calls on the unary transport. */
export const HEADER = {
  /** `request` or `oneWay`. Its presence identifies a call from a Quorate client. */
  call: "quorate-call",
  /** The ID of the client's session, which is a numbered sequence of calls: 44 hex digits. */
  lane: "quorate-lane",
  /** The call's index in its session. */
  index: "quorate-index",
  /** The client no longer needs the replies to the session's calls below this index. */
  acknowledged: "quorate-acknowledged",
  /** For a signed method, the client key, nonce and signature, in hexadecimal. */
  proof: "quorate-proof",
  /** The encoded metadata of a request or reply, in base64url. */
  metadata: "quorate-metadata",
  /** The error code's name from error.proto, in lowercase. */
  code: "quorate-code",
  /** With `redirect`, the node that accepts the call. */
  node: "quorate-node",
  /** With `session_expired`, a time: the node refuses sessions opened at or before it. */
  expiryWatermark: "quorate-expiry-watermark"
} as const

export const encodeReplyHeaders = ({
  code,
  node,
  expiryWatermarkMs,
  metadata
}: UnaryReply): Record<string, string> => ({
  ...encodeMetadataHeader(metadata),
  ...(code === undefined ? {} : { [HEADER.code]: code }),
  ...(node === undefined ? {} : { [HEADER.node]: String(node) }),
  ...(expiryWatermarkMs === undefined
    ? {}
    : { [HEADER.expiryWatermark]: String(expiryWatermarkMs) })
})

export const encodeMetadataHeader = (metadata: Uint8Array | undefined): Record<string, string> =>
  metadata === undefined ? {} : { [HEADER.metadata]: Buffer.from(metadata).toString("base64url") }

export const decodeMetadataHeader = (headers: {
  readonly [name: string]: unknown
}): { readonly metadata?: Uint8Array } => {
  const header = headers[HEADER.metadata]
  return typeof header === "string" ? { metadata: Buffer.from(header, "base64url") } : {}
}

export const encodeProofHeader = ({ clientKey, nonce, signature }: RequestProof): string =>
  toHex(concatBytes(clientKey, nonce, signature))

export const decodeProofHeader = (header: string): RequestProof | undefined => {
  const bytes = /^[0-9a-f]*$/.test(header) ? fromHex(header) : undefined
  const signature = bytes?.slice(KEY_BYTES + NONCE_BYTES)
  if (bytes === undefined || signature === undefined || !isSignature(signature)) return undefined
  return {
    clientKey: bytes.slice(0, KEY_BYTES),
    nonce: bytes.slice(KEY_BYTES, KEY_BYTES + NONCE_BYTES),
    signature
  }
}
