/**
 * Encodes the fields of requests and replies as headers, for calls that are sent as individual HTTP
 * requests instead of over a long-lived stream.
 */
import { concatBytes, fromHex, toHex } from "../../base/bytes.ts"
import type { UnaryReply } from "../../runtime/transport/Transport.ts"
import { isSignature } from "../../wire/merkleBatch.ts"
import type { RequestProof } from "../../wire/messages/message.ts"
import { KEY_BYTES, NONCE_BYTES } from "../../wire/signedBytes.ts"

/** The request and response headers of a Quorate client's calls on the unary transport. */
export const HEADER = {
  /** `request` or `oneWay`. Its presence identifies a call from a Quorate client. */
  call: "quorate-call",
  /** The ID of the client's session: 44 hex digits. */
  lane: "quorate-lane",
  /** The call's index in its session. */
  index: "quorate-index",
  /** The client no longer needs the replies to the session's calls below this index. */
  acknowledged: "quorate-acknowledged",
  /** For a signed method, the client key, nonce and signature, in hexadecimal. */
  proof: "quorate-proof",
  /** The encoded metadata of a request, in base64url. */
  metadata: "quorate-metadata",
  /** The encoded status of a reply, in base64url. */
  status: "quorate-status",
  /** The error code's name from error.proto, in lowercase. */
  code: "quorate-code",
  /** With `redirect`, the node that accepts the call. */
  node: "quorate-node",
  /** With `session_expired`, a time: the node refuses sessions opened at or before it. */
  expiryWatermark: "quorate-expiry-watermark",
  /** For a standard client's failed call, whether it took effect: `maybe` or `no`. */
  tookEffect: "quorate-took-effect",
  /** For a standard client's failed call, the number of replies that a result requires. */
  needed: "quorate-replies-needed",
  /** For a standard client's failed call, the number of replies that counted toward a result. */
  received: "quorate-replies-received"
} as const

export const encodeReplyHeaders = ({
  code,
  node,
  expiryWatermarkMs,
  status
}: UnaryReply): Record<string, string> => ({
  ...encodeBytesHeader("status", status),
  ...(code === undefined ? {} : { [HEADER.code]: code }),
  ...(node === undefined ? {} : { [HEADER.node]: String(node) }),
  ...(expiryWatermarkMs === undefined
    ? {}
    : { [HEADER.expiryWatermark]: String(expiryWatermarkMs) })
})

type BytesField = "metadata" | "status"

export const encodeBytesHeader = (
  field: BytesField,
  bytes: Uint8Array | undefined
): Record<string, string> =>
  bytes === undefined ? {} : { [HEADER[field]]: Buffer.from(bytes).toString("base64url") }

export const decodeBytesHeader = <Field extends BytesField>(
  field: Field,
  headers: { readonly [name: string]: unknown }
): { readonly [F in Field]?: Uint8Array } => {
  const header = headers[HEADER[field]]
  const fields: { [F in Field]?: Uint8Array } = {}
  if (typeof header === "string") fields[field] = Buffer.from(header, "base64url")
  return fields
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
