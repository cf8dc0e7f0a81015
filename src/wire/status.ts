/**
 * The *status* of a reply: everything that a handler sends besides its message and its error text.
 * A status travels, is logged and is compared as an encoded `quorate.v1.Status` message.
 *
 * Protobuf merges concatenated messages, so a failure and a call's headers are encoded separately
 * and then joined.
 */
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary
} from "@bufbuild/protobuf"
import { StatusSchema } from "../../gen/quorate/v1/link_pb.ts"
import { concatBytes } from "../base/bytes.ts"
import { CODES, type Code, ERROR_CODES, type ErrorCode } from "../base/errorCode.ts"
import { METADATA_BYTES_MAX, type Metadata, NO_METADATA } from "../base/metadata.ts"

/** An encoded Protobuf message that describes an error to programs, as in Connect and gRPC. */
export interface ErrorDetail {
  /** The message's full type name, such as `"google.rpc.RetryInfo"`. */
  readonly type: string
  /** The message in the binary format. */
  readonly value: Uint8Array
}
/**
 * An error detail, either as a schema with a value or already encoded.
 * @inline
 */
export type ErrorDetailInit =
  { readonly desc: DescMessage; readonly value: MessageInitShape<DescMessage> } | ErrorDetail

export type Header = readonly [name: string, value: string]

export interface Status {
  /** The code with which a handler failed the call. */
  readonly code?: Code | undefined
  readonly details: ReadonlyArray<ErrorDetail>
  readonly headers: ReadonlyArray<Header>
  readonly trailers: ReadonlyArray<Header>
}
const NO_STATUS: Status = { details: [], headers: [], trailers: [] }

/** The code and details may take up `METADATA_BYTES_MAX`, and so may the headers and trailers. */
export const STATUS_BYTES_MAX = 2 * METADATA_BYTES_MAX

/** Returns the Connect code of a reply that failed with `reason`. */
export const toCode = (reason: ErrorCode, status?: Uint8Array): Code =>
  (reason === "handler_failed" ? readStatus(status).code : undefined) ?? ERROR_CODES[reason].code

/** Names a failure in a report: by the handler's Connect code, or else by the precise reason. */
export const formatCode = (reason: ErrorCode, status?: Uint8Array): string =>
  reason === "handler_failed" ? toCode(reason, status) : reason

export const encodeDetail = (detail: ErrorDetailInit): ErrorDetail =>
  "desc" in detail
    ? {
        type: detail.desc.typeName,
        value: toBinary(detail.desc, create(detail.desc, detail.value))
      }
    : { type: detail.type, value: detail.value }

/** Decodes the details of one type. Like Connect, it skips details that fail to decode. */
export const findDetails = <Desc extends DescMessage>(
  details: ReadonlyArray<ErrorDetail>,
  desc: Desc
): Array<MessageShape<Desc>> =>
  details.flatMap(({ type, value }) => (type === desc.typeName && tryDecode(desc, value)) || [])

const tryDecode = <Desc extends DescMessage>(desc: Desc, bytes: Uint8Array) => {
  try {
    return fromBinary(desc, bytes)
  } catch {
    return undefined
  }
}

/** Joins the values of each name with commas, as `Headers.get` does. */
export const joinHeaders = (headers: ReadonlyArray<Header>): Metadata => {
  if (headers.length === 0) return NO_METADATA
  const joined: { [name: string]: string } = Object.create(null)
  for (const [name, value] of headers)
    joined[name] = name in joined ? `${joined[name]}, ${value}` : value
  return joined
}

// ---------------------------------------------------------------- headers and trailers

/**
 * Sets the response headers and trailers of a call. They are sent whether the call succeeds or
 * fails, and may take up 4 KiB together. Setting a name again adds another value.
 *
 * A name consists of letters, digits, `-`, `_` and `.`, and is converted to lowercase. The names
 * that HTTP, Connect, gRPC and Quorate use themselves are reserved. A value consists of printable
 * ASCII characters. For binary data, end the name with `-bin` and encode the value with Connect's
 * `encodeBinaryHeader`.
 */
export interface CallResponse {
  /**
   * Adds a response header.
   *
   * @throws RangeError if the header is invalid, reserved or too large, or if a stream has already
   * sent its headers
   */
  header(name: string, value: string): void
  /**
   * Adds a response trailer.
   *
   * @throws RangeError if the trailer is invalid, reserved or too large
   */
  trailer(name: string, value: string): void
}

/** Collects what a handler passes to its {@link CallResponse}. */
export class ResponseBuilder implements CallResponse {
  headers = NO_STATUS.headers
  trailers = NO_STATUS.trailers
  /** Whether a stream's headers are on their way to the client, so that no more can be added. */
  hasSentHeaders = false
  private bytes = 0

  header(name: string, value: string): void {
    if (this.hasSentHeaders) {
      throw new RangeError(
        `cannot set header "${name}" after the stream has sent its headers; use a trailer`
      )
    }
    this.headers = [...this.headers, this.accept(name, value)]
  }

  trailer(name: string, value: string): void {
    this.trailers = [...this.trailers, this.accept(name, value)]
  }

  private accept(name: string, value: string): Header {
    const header = [String(name).toLowerCase(), value] as const
    const problem = checkHeader(header)
    if (problem !== undefined) throw new RangeError(`invalid response header "${name}": ${problem}`)
    const bytes = this.bytes + ENTRY_OVERHEAD_BYTES + name.length + value.length
    if (bytes > METADATA_BYTES_MAX) {
      throw new RangeError(
        `response headers and trailers are too large: ${bytes} bytes ` +
          `(limit: ${METADATA_BYTES_MAX}); move the data into the reply`
      )
    }
    this.bytes = bytes
    return header
  }
}

/** The maximum size of the Protobuf tags and length prefixes of one header or trailer. */
const ENTRY_OVERHEAD_BYTES = 9

const RESERVED_PREFIX = /^(accept-|connect-|content-|grpc-|proxy-|quorate-|trailer-)/
const RESERVED_NAMES: ReadonlySet<string> = new Set([
  "connection",
  "date",
  "host",
  "http2-settings",
  "keep-alive",
  "te",
  "trailer",
  "transfer-encoding",
  "upgrade"
])

/** @source https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md, "Custom-Metadata" */
const checkHeader = ([name, value]: Header): string | undefined => {
  if (!/^[0-9a-z_.-]+$/.test(name)) return 'expected only letters, digits, "-", "_" and "."'
  if (RESERVED_PREFIX.test(name) || RESERVED_NAMES.has(name))
    return "the name is reserved for HTTP, Connect, gRPC or Quorate"
  if (typeof value !== "string" || !/^[ -~]*$/.test(value))
    return 'expected a string of printable ASCII; send other data in base64 in a "-bin" header'
  return undefined
}

// ---------------------------------------------------------------- encoding and decoding

export const encodeStatus = (status: Partial<Status>): Uint8Array => {
  const { code, details = [], headers = [], trailers = [] } = status
  const message = create(StatusSchema, {
    code: code === undefined ? 0 : CODES.indexOf(code) + 1,
    details: [...details],
    headers: headers.map(([name, value]) => ({ name, value })),
    trailers: trailers.map(([name, value]) => ({ name, value }))
  })
  return toBinary(StatusSchema, message)
}

/** Decodes an untrusted status. Missing or invalid bytes yield an empty status. */
export const readStatus = (bytes: Uint8Array | undefined): Status => {
  if (bytes === undefined || bytes.length > STATUS_BYTES_MAX) return NO_STATUS
  const message = tryDecode(StatusSchema, bytes)
  if (message === undefined) return NO_STATUS
  const headers = message.headers.map(({ name, value }): Header => [name, value])
  const trailers = message.trailers.map(({ name, value }): Header => [name, value])
  if ([...headers, ...trailers].some((it) => checkHeader(it) !== undefined)) return NO_STATUS
  return {
    code: CODES[message.code - 1],
    details: message.details.map(encodeDetail),
    headers,
    trailers
  }
}

/** Returns `status` with a response's headers and trailers added. */
export const addResponse = (
  status: Uint8Array | undefined,
  { headers, trailers }: ResponseBuilder
): Uint8Array | undefined => {
  if (headers.length + trailers.length === 0) return status
  const added = encodeStatus({ headers, trailers })
  return status === undefined ? added : concatBytes(status, added)
}
