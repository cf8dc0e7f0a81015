/**
 * A client's connection to one node on the *unary transport*, for networks that block streaming.
 *
 * Each call is a unary Connect call that carries its call ID in headers. The channel opens after an
 * exchange of *hellos*, in which both sides check that they belong to the same group, and it
 * reconnects with exponential backoff. It uses `node:http2` directly instead of a Connect client,
 * so that it can send bodies that are already encoded.
 */
import {
  type ClientHttp2Stream,
  constants,
  type IncomingHttpHeaders,
  type IncomingHttpStatusHeader
} from "node:http2"
import { NO_BYTES } from "../../base/bytes.ts"
import { ERROR_CODES, type ErrorCode } from "../../base/errorCode.ts"
import type { ClientChannel, ClientChannelOptions } from "../../runtime/transport/Transport.ts"
import { decodeHello, encodeHello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { encodeLane, type LaneKey } from "../../wire/messages/laneKey.ts"
import type { Cancel, ClientMessage, OneWay, Reply, Request } from "../../wire/messages/message.ts"
import { formatTraceparent } from "../../wire/traceContext.ts"
import { decodeBytesHeader, encodeBytesHeader, encodeProofHeader, HEADER } from "./callHeaders.ts"
import { ClientSessions } from "./clientSessions.ts"
import { formatNetworkError } from "./http2Sessions.ts"
import type { DialTls } from "./tls.ts"
import { CONTENT_TYPE, HELLO_PATH, parseIntegerHeader, readBody } from "./unaryServer.ts"

export const openUnaryChannel = (options: ClientChannelOptions, tls?: DialTls): ClientChannel =>
  new UnaryChannel(options, tls)

/** The maximum size of an error response's body. */
const ERROR_BYTES_MAX = 65_536

interface PendingCall {
  readonly stream: ClientHttp2Stream
  /** The time at which the call is canceled, on the monotonic clock `performance.now`. */
  readonly dueMs: number
}

class UnaryChannel implements ClientChannel {
  private readonly options: ClientChannelOptions
  private readonly sessions: ClientSessions
  private ready = false
  private backoffMs: number
  private timer: ReturnType<typeof setTimeout> | undefined
  private closed = false
  /** The first recorded reason why the channel is down. */
  private downReason: string | undefined
  private rejection: Goodbye | undefined
  private readonly pending = new Map<string, PendingCall>()

  constructor(options: ClientChannelOptions, tls: DialTls | undefined) {
    const { address, limits } = options
    this.options = options
    this.backoffMs = limits.redialMsMin
    this.sessions = new ClientSessions({
      address,
      limits,
      tls,
      onGoaway: (reason) => {
        this.ready = false
        this.downReason ??= reason
      },
      onClosed: () => this.handleDisconnect()
    })
    this.sendHello()
  }

  get isOpen(): boolean {
    return this.ready && this.sessions.connected
  }

  send(message: ClientMessage): boolean {
    if (!this.isOpen) return false
    switch (message.kind) {
      case "request":
        return this.sendRequest(message)
      case "oneWay":
        return this.sendOneWay(message)
      case "cancel":
        return this.cancel(message)
    }
  }

  tick(): void {
    const now = performance.now()
    for (const { stream, dueMs } of this.pending.values()) {
      if (dueMs <= now) stream.close(constants.NGHTTP2_CANCEL)
    }
  }

  close(): void {
    this.closed = true
    this.ready = false
    clearTimeout(this.timer)
    for (const { stream } of this.pending.values()) stream.close(constants.NGHTTP2_CANCEL)
    this.sessions.close()
  }

  private sendHello(): void {
    const { hello, limits } = this.options
    this.downReason = undefined
    this.rejection = undefined
    const stream = this.sessions.request(makeRequestHeaders(HELLO_PATH, limits.helloTimeoutMs))
    stream.setTimeout(limits.helloTimeoutMs, () => {
      this.downReason ??= `timed out after ${limits.helloTimeoutMs} ms waiting for the node's hello`
      stream.close(constants.NGHTTP2_CANCEL)
    })
    stream.once("error", (error) => {
      this.downReason ??= formatNetworkError(error)
    })
    stream.once("close", () => {
      if (!this.ready) this.sessions.close()
    })
    readReply(stream, ERROR_BYTES_MAX, (answer) => this.handleHello(answer))
    stream.end(encodeHello(hello))
  }

  private handleHello(reply: ReplyContent): void {
    if (this.closed) return
    const peerHello = reply.code === undefined ? decodeHello(reply.body) : undefined
    const rejection =
      peerHello === undefined
        ? { code: reply.code ?? "malformed", detail: reply.detail ?? "" }
        : this.options.check(peerHello)
    if (peerHello !== undefined && rejection === undefined) {
      this.ready = true
      this.backoffMs = this.options.limits.redialMsMin
      this.options.onUp(peerHello)
    } else if (rejection !== undefined) {
      this.rejection = rejection
      this.downReason ??= `${rejection.code}: ${rejection.detail}`
    }
  }

  private handleDisconnect(): void {
    this.ready = false
    if (this.closed) return
    this.options.onDown(
      this.downReason ?? this.sessions.closeReason ?? "the connection was closed",
      this.rejection
    )
    const { redialMsMax } = this.options.limits
    const waitMs = this.backoffMs * (0.5 + Math.random() / 2)
    this.backoffMs = Math.min(2 * this.backoffMs, redialMsMax)
    this.timer = setTimeout(() => this.sendHello(), waitMs)
  }

  private sendRequest(message: Request): boolean {
    const { session, index, ackedBelow, deadlineMs } = message
    const path = this.getPath(message.method)
    if (path === undefined) return false
    const stream = this.sessions.request({
      ...makeRequestHeaders(path, deadlineMs),
      [HEADER.call]: "request",
      [HEADER.lane]: Buffer.from(encodeLane(session)).toString("hex"),
      [HEADER.index]: String(index),
      [HEADER.acknowledged]: String(ackedBelow),
      ...(message.proof && { [HEADER.proof]: encodeProofHeader(message.proof) }),
      ...(message.trace && { traceparent: formatTraceparent(message.trace) }),
      ...encodeBytesHeader("metadata", message.metadata)
    })
    const key = toCallKey(session, index)
    const { callTimeoutMsMax, bodyBytesMax } = this.options.limits
    const dueMs = performance.now() + (deadlineMs || callTimeoutMsMax)
    this.pending.set(key, { stream, dueMs })
    stream.once("close", () => {
      if (this.pending.get(key)?.stream === stream) this.pending.delete(key)
    })
    stream.end(message.body)
    readReply(stream, bodyBytesMax, (answer) => {
      this.options.onReply({ kind: "reply", session, index, ...answer })
    })
    return true
  }

  private sendOneWay(message: OneWay): boolean {
    const path = this.getPath(message.method)
    if (path === undefined) return false
    const stream = this.sessions.request({
      ...makeRequestHeaders(path, 0),
      [HEADER.call]: "oneWay",
      ...encodeBytesHeader("metadata", message.metadata)
    })
    stream.end(message.body)
    readReply(stream, ERROR_BYTES_MAX, () => {})
    return true
  }

  private cancel({ session, index }: Cancel): boolean {
    this.pending.get(toCallKey(session, index))?.stream.close(constants.NGHTTP2_CANCEL)
    return true
  }

  private getPath(method: number): string | undefined {
    const name = this.options.methodName(method)
    return name === undefined ? undefined : `/${name}`
  }
}

const toCallKey = (session: LaneKey, index: number): string => `${session}${index}`

export const makeRequestHeaders = (path: string, deadlineMs: number) => ({
  ":method": "POST",
  ":path": path,
  "content-type": CONTENT_TYPE,
  "connect-protocol-version": "1",
  ...(deadlineMs === 0 ? {} : { "connect-timeout-ms": String(Math.ceil(deadlineMs)) })
})

type ResponseHeaders = IncomingHttpHeaders & IncomingHttpStatusHeader
type ReplyContent = Omit<Reply, "kind" | "session" | "index">

/** Calls `done` once with the reply, or never if the stream is canceled or its session is lost. */
export const readReply = (
  stream: ClientHttp2Stream,
  bytesMax: number,
  done: (reply: ReplyContent) => void
): void => {
  let headers: ResponseHeaders = {}
  stream.once("response", (it) => {
    headers = it
  })
  readBody(stream, bytesMax, (body) => {
    if (stream.rstCode !== constants.NGHTTP2_NO_ERROR) return
    if (body === undefined) {
      stream.close(constants.NGHTTP2_CANCEL)
      done({
        body: NO_BYTES,
        code: "too_large",
        detail: `reply is too large (limit: ${bytesMax} bytes)`
      })
    } else if (headers[":status"] === 200) done({ body, ...decodeBytesHeader("status", headers) })
    else if (headers[":status"] !== undefined) done(decodeErrorReply(headers, body))
  })
}

const decodeErrorReply = (headers: ResponseHeaders, body: Uint8Array): ReplyContent => {
  const text = String(headers[HEADER.code] ?? "")
  // A response without a known code comes from a proxy, or from a node that turned the request away
  // before handling it. Report `not_ready`, which makes the client retry.
  const code: ErrorCode = Object.hasOwn(ERROR_CODES, text) ? (text as ErrorCode) : "not_ready"
  const node = parseIntegerHeader(headers[HEADER.node])
  const expiryWatermarkMs = parseIntegerHeader(headers[HEADER.expiryWatermark])
  return {
    body: NO_BYTES,
    code,
    detail: parseErrorMessage(body) ?? `HTTP status ${headers[":status"]}`,
    ...decodeBytesHeader("status", headers),
    ...(node === undefined ? {} : { node }),
    ...(expiryWatermarkMs === undefined ? {} : { expiryWatermarkMs })
  }
}

const parseErrorMessage = (body: Uint8Array): string | undefined => {
  try {
    const { message } = JSON.parse(Buffer.from(body).toString("utf8")) as { message?: unknown }
    return typeof message === "string" ? message : undefined
  } catch {
    return undefined
  }
}
