/**
 * Serves Quorate clients that send one unary Connect request per call, with the call ID in headers.
 * This module implements Connect's unary protocol directly on the HTTP/2 stream, so that it can
 * pass bodies through without decoding them.
 */

import {
  constants,
  type Http2Stream,
  type IncomingHttpHeaders,
  type ServerHttp2Stream
} from "node:http2"
import { ByteAccumulator } from "../../base/byteAccumulator.ts"
import { HTTP_STATUS } from "../../base/errorCode.ts"
import type { Limits } from "../../base/limits.ts"
import {
  type HostServices,
  makeUnaryError,
  type UnaryHandler,
  type UnaryIds,
  type UnaryReply
} from "../../runtime/transport/Transport.ts"
import { decodeHello, encodeHello } from "../../wire/channelHello.ts"
import { decodeLane, isSession } from "../../wire/messages/laneKey.ts"
import { toCode } from "../../wire/status.ts"
import { parseTraceparent } from "../../wire/traceContext.ts"
import { decodeBytesHeader, decodeProofHeader, encodeReplyHeaders, HEADER } from "./callHeaders.ts"

export const CONTENT_TYPE = "application/proto"
export const HELLO_PATH = "/quorate.v1.Peer/ExchangeHello"

/** Returns a function that responds to a call. Only its first invocation has an effect. */
export const makeResponder = (stream: ServerHttp2Stream): ((reply: UnaryReply) => void) => {
  let answered = false
  stream.on("error", () => {})
  return (reply) => {
    if (answered || stream.destroyed || stream.closed) return
    answered = true
    respond(stream, reply)
  }
}

/** Calls `onBody` with the complete request body, or responds with `too_large`. */
export const readRequest = (
  stream: ServerHttp2Stream,
  bytesMax: number,
  sendReply: (reply: UnaryReply) => void,
  onBody: (body: Uint8Array) => void
): void =>
  readBody(stream, bytesMax, (body) => {
    if (body !== undefined) onBody(body)
    else
      sendReply(makeUnaryError("too_large", `request body is too large (limit: ${bytesMax} bytes)`))
  })

/** Returns true if the request comes from a Quorate client rather than a standard client. */
export const hasCallIds = (headers: IncomingHttpHeaders): boolean =>
  headers[HEADER.call] !== undefined && headers["content-type"] === CONTENT_TYPE

export const serveWithIds = (
  stream: ServerHttp2Stream,
  headers: IncomingHttpHeaders,
  {
    calls,
    limits,
    address
  }: { readonly calls: UnaryHandler; readonly limits: Limits; readonly address?: string }
): void => {
  const sendReply = makeResponder(stream)
  const ids = parseCallIds(headers)
  if (ids === undefined) return sendReply(MALFORMED)
  readRequest(stream, limits.bodyBytesMax, sendReply, (body) => {
    const method = String(headers[":path"]).slice(1)
    const deadlineMs = parseIntegerHeader(headers["connect-timeout-ms"]) ?? 0
    const trace = parseTraceparent(headers["traceparent"])
    const call = {
      method,
      body,
      address,
      deadlineMs,
      ids,
      trace,
      ...decodeBytesHeader("metadata", headers)
    }
    const { session } = stream
    const end = calls.unary(call, sendReply)
    stream.once("close", () => end(session?.destroyed === true ? "broke" : "canceled"))
  })
}

/** Returns true if the request is a binary Protobuf call to the method at `path`. */
export const isCallTo = (path: string, headers: IncomingHttpHeaders): boolean =>
  headers[":path"] === path && headers["content-type"] === CONTENT_TYPE

/** Serves a client's first call, in which both sides check that they belong to the same group. */
export const serveHello = (stream: ServerHttp2Stream, host: HostServices): void => {
  const sendReply = makeResponder(stream)
  readRequest(stream, HELLO_BYTES_MAX, sendReply, (body) => {
    const clientHello = decodeHello(body)
    const response = clientHello && host.exchangeHello(clientHello)
    if (response === undefined) sendReply(makeUnaryError("malformed", "malformed hello message"))
    else
      sendReply(
        "code" in response
          ? makeUnaryError(response.code, response.detail)
          : { body: encodeHello(response) }
      )
  })
}
const HELLO_BYTES_MAX = 4096

const MALFORMED = makeUnaryError(
  "malformed",
  `missing or inconsistent call headers: ${Object.values(HEADER).slice(0, 5).join(", ")}`
)

const parseCallIds = (headers: IncomingHttpHeaders): UnaryIds | "oneWay" | undefined => {
  if (headers[HEADER.call] === "oneWay") return "oneWay"
  const session = decodeLane(Buffer.from(String(headers[HEADER.lane]), "hex"))
  const index = parseIntegerHeader(headers[HEADER.index])
  const ackedBelow = parseIntegerHeader(headers[HEADER.acknowledged])
  if (headers[HEADER.call] !== "request" || !isSession(session)) return undefined
  if (index === undefined || index < 1 || ackedBelow === undefined) return undefined
  if (headers[HEADER.proof] === undefined) return { session, index, ackedBelow }
  const proof = decodeProofHeader(String(headers[HEADER.proof]))
  return proof && { session, index, ackedBelow, proof }
}

/** Reads a safe integer from a header. */
export const parseIntegerHeader = (header: unknown): number | undefined => {
  if (typeof header !== "string" || !/^[0-9]{1,16}$/.test(header)) return undefined
  const value = Number(header)
  return Number.isSafeInteger(value) ? value : undefined
}

/**
 * Calls `done` with the complete body, or with `undefined` if the body exceeds `bytesMax`. It is
 * not called for a truncated body. When a connection closes, Node.js ends the stream normally, and
 * only `aborted` reveals the truncation.
 */
export const readBody = (
  stream: NodeJS.ReadableStream & Pick<Http2Stream, "aborted">,
  bytesMax: number,
  done: (body: Uint8Array | undefined) => void
): void => {
  const body = new ByteAccumulator()
  let isTooLarge = false
  stream.on("data", (chunk: Uint8Array) => {
    if (isTooLarge) return
    isTooLarge = body.length + chunk.length > bytesMax
    if (!isTooLarge) return body.add(chunk, bytesMax)
    body.clear()
    done(undefined)
  })
  stream.on("end", () => {
    if (!isTooLarge && !stream.aborted) done(body.take())
  })
}

const respond = (stream: ServerHttp2Stream, reply: UnaryReply): void => {
  const extra = encodeReplyHeaders(reply)
  if (reply.code === undefined) {
    stream.respond({ ":status": 200, "content-type": CONTENT_TYPE, ...extra })
    stream.end(reply.body)
  } else {
    const code = toCode(reply.code, reply.status)
    stream.respond({ ":status": HTTP_STATUS[code], "content-type": "application/json", ...extra })
    stream.end(JSON.stringify({ code, message: reply.detail ?? reply.code }))
  }
  // Close the stream so that the client stops sending the rest of a rejected request.
  if (!stream.readableEnded) stream.once("finish", () => stream.close(constants.NGHTTP2_NO_ERROR))
}
