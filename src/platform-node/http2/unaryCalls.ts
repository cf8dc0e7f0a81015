/**
 * Sends and serves unary Connect calls directly on HTTP/2 streams, without decoding their bodies.
 * Members use these calls on the unary transport.
 */
import {
  type ClientHttp2Stream,
  constants,
  type Http2Stream,
  type IncomingHttpHeaders,
  type IncomingHttpStatusHeader,
  type ServerHttp2Stream
} from "node:http2"
import { ByteAccumulator } from "../../base/byteAccumulator.ts"
import { ERROR_CODES, type ErrorCode, HTTP_STATUS } from "../../base/errorCode.ts"
import { makeUnaryError, type UnaryReply } from "../../runtime/transport/Transport.ts"
import { HEADER } from "../../wire/callHeaders.ts"
import { toCode } from "../../wire/status.ts"

export const CONTENT_TYPE = "application/proto"

// ---------------------------------------------------------------- sending

export const makeRequestHeaders = (path: string, timeoutMs: number) => ({
  ":method": "POST",
  ":path": path,
  "content-type": CONTENT_TYPE,
  "connect-protocol-version": "1",
  "connect-timeout-ms": String(Math.ceil(timeoutMs))
})

type ResponseHeaders = IncomingHttpHeaders & IncomingHttpStatusHeader

/** Calls `done` once with the reply, or never if the stream is canceled or its session is lost. */
export const readReply = (
  stream: ClientHttp2Stream,
  bytesMax: number,
  done: (reply: UnaryReply) => void
): void => {
  let headers: ResponseHeaders = {}
  stream.once("response", (it) => {
    headers = it
  })
  readBody(stream, bytesMax, (body) => {
    if (stream.rstCode !== constants.NGHTTP2_NO_ERROR) return
    if (body === undefined) {
      stream.close(constants.NGHTTP2_CANCEL)
      done(makeUnaryError("too_large", `reply is too large (limit: ${bytesMax} bytes)`))
    } else if (headers[":status"] === 200) done({ body })
    else if (headers[":status"] !== undefined) done(decodeErrorReply(headers, body))
  })
}

const decodeErrorReply = (headers: ResponseHeaders, body: Uint8Array): UnaryReply => {
  const text = String(headers[HEADER.code] ?? "")
  // A response without a known code comes from a proxy, or from a node that turned the request away
  // before handling it. Report `not_ready`, which makes the caller retry.
  const code: ErrorCode = Object.hasOwn(ERROR_CODES, text) ? (text as ErrorCode) : "not_ready"
  return makeUnaryError(code, parseErrorMessage(body) ?? `HTTP status ${headers[":status"]}`)
}

const parseErrorMessage = (body: Uint8Array): string | undefined => {
  try {
    const { message } = JSON.parse(Buffer.from(body).toString("utf8")) as { message?: unknown }
    return typeof message === "string" ? message : undefined
  } catch {
    return undefined
  }
}

// ---------------------------------------------------------------- serving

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

const respond = (stream: ServerHttp2Stream, reply: UnaryReply): void => {
  if (reply.code === undefined) {
    stream.respond({ ":status": 200, "content-type": CONTENT_TYPE })
    stream.end(reply.body)
  } else {
    const code = toCode(reply.code, reply.status)
    stream.respond({
      ":status": HTTP_STATUS[code],
      "content-type": "application/json",
      [HEADER.code]: reply.code
    })
    stream.end(JSON.stringify({ code, message: reply.detail ?? reply.code }))
  }
  // Close the stream so that the client stops sending the rest of a rejected request.
  if (!stream.readableEnded) stream.once("finish", () => stream.close(constants.NGHTTP2_NO_ERROR))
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

/**
 * Calls `done` with the complete body, or with `undefined` if the body exceeds `bytesMax`. It is
 * not called for a truncated body. When a connection closes, Node.js ends the stream normally, and
 * only `aborted` reveals the truncation.
 */
const readBody = (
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
