/**
 * A client's channel to one node without a link. Each call is a unary call of Connect, with its ids
 * in headers. This code uses HTTP/2 itself, so that it can send bodies as they are encoded.
 */
import {
  type ClientHttp2Stream,
  constants,
  type IncomingHttpHeaders,
  type IncomingHttpStatusHeader
} from "node:http2"
import { NO_BYTES } from "../../base/bytes.ts"
import { ERROR_CODES, type ErrorCode } from "../../base/errorCode.ts"
import type { NodeChannel, NodeChannelOptions } from "../../runtime/transport/Transport.ts"
import { decodeHello, encodeHello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { type LaneKey, laneBytes } from "../../wire/messages/laneKey.ts"
import type { Cancel, ClientMessage, OneWay, Reply, Request } from "../../wire/messages/message.ts"
import { traceparent } from "../../wire/traceContext.ts"
import { ClientSessions } from "./clientSessions.ts"
import { HEADER, metadataHeader, metadataIn, proofHeader } from "./connectCode.ts"
import { networkErrorText } from "./http2Sessions.ts"
import type { DialTls } from "./tls.ts"
import { CONTENT_TYPE, counter, GREET_PATH, readBody } from "./unaryServer.ts"

export const openUnaryChannel = (options: NodeChannelOptions, tls?: DialTls): NodeChannel =>
  new UnaryChannel(options, tls)

/** The largest body of an error. */
const ERROR_BYTES_MAX = 65_536

interface Open {
  readonly stream: ClientHttp2Stream
  /** When the call is dropped, by `performance.now`, which does not jump. */
  readonly dueMs: number
}

class UnaryChannel implements NodeChannel {
  private readonly options: NodeChannelOptions
  private readonly sessions: ClientSessions
  private ready = false
  private backoffMs: number
  private timer: ReturnType<typeof setTimeout> | undefined
  private closed = false
  /** The first reason for which the channel is down. */
  private why: string | undefined
  private refusal: Goodbye | undefined
  private readonly open = new Map<string, Open>()

  constructor(options: NodeChannelOptions, tls: DialTls | undefined) {
    const { address, limits } = options
    this.options = options
    this.backoffMs = limits.redialMsMin
    this.sessions = new ClientSessions({
      address,
      limits,
      tls,
      leaving: (why) => {
        this.ready = false
        this.why ??= why
      },
      closed: () => this.lost()
    })
    this.greet()
  }

  get isOpen(): boolean {
    return this.ready && this.sessions.connected
  }

  send(message: ClientMessage): boolean {
    if (!this.isOpen) return false
    switch (message.kind) {
      case "request":
        return this.request(message)
      case "oneWay":
        return this.oneWay(message)
      case "cancel":
        return this.cancel(message)
    }
  }

  tick(): void {
    const now = performance.now()
    for (const { stream, dueMs } of this.open.values()) {
      if (dueMs <= now) stream.close(constants.NGHTTP2_CANCEL)
    }
  }

  close(): void {
    this.closed = true
    this.ready = false
    clearTimeout(this.timer)
    for (const { stream } of this.open.values()) stream.close(constants.NGHTTP2_CANCEL)
    this.sessions.close()
  }

  private greet(): void {
    const { hello, limits } = this.options
    this.why = undefined
    this.refusal = undefined
    const stream = this.sessions.request(headersOf(GREET_PATH, limits.helloTimeoutMs))
    stream.setTimeout(limits.helloTimeoutMs, () => {
      this.why ??= `the node did not answer within ${limits.helloTimeoutMs} ms`
      stream.close(constants.NGHTTP2_CANCEL)
    })
    stream.once("error", (error) => {
      this.why ??= networkErrorText(error)
    })
    stream.once("close", () => {
      if (!this.ready) this.sessions.close()
    })
    answerOf(stream, ERROR_BYTES_MAX, (answer) => this.greeted(answer))
    stream.end(encodeHello(hello))
  }

  private greeted(answer: Answer): void {
    if (this.closed) return
    const theirs = answer.code === undefined ? decodeHello(answer.body) : undefined
    const refusal =
      theirs === undefined
        ? { code: answer.code ?? "malformed", detail: answer.detail ?? "" }
        : this.options.check(theirs)
    if (theirs !== undefined && refusal === undefined) {
      this.ready = true
      this.backoffMs = this.options.limits.redialMsMin
      this.options.up(theirs)
    } else if (refusal !== undefined) {
      this.refusal = refusal
      this.why ??= `${refusal.code}: ${refusal.detail}`
    }
  }

  private lost(): void {
    this.ready = false
    if (this.closed) return
    this.options.down(this.why ?? this.sessions.why ?? "the connection ended", this.refusal)
    const { redialMsMax } = this.options.limits
    const waitMs = this.backoffMs * (0.5 + Math.random() / 2)
    this.backoffMs = Math.min(2 * this.backoffMs, redialMsMax)
    this.timer = setTimeout(() => this.greet(), waitMs)
  }

  private request(message: Request): boolean {
    const { session, index, ackedBelow, deadlineMs } = message
    const path = this.path(message.method)
    if (path === undefined) return false
    const stream = this.sessions.request({
      ...headersOf(path, deadlineMs),
      [HEADER.call]: "request",
      [HEADER.lane]: Buffer.from(laneBytes(session)).toString("hex"),
      [HEADER.index]: String(index),
      [HEADER.acknowledged]: String(ackedBelow),
      ...(message.proof && { [HEADER.proof]: proofHeader(message.proof) }),
      ...(message.trace && { traceparent: traceparent(message.trace) }),
      ...metadataHeader(message.metadata)
    })
    const key = keyOf(session, index)
    const { callTimeoutMsMax, bodyBytesMax } = this.options.limits
    const dueMs = performance.now() + (deadlineMs || callTimeoutMsMax)
    this.open.set(key, { stream, dueMs })
    stream.once("close", () => {
      if (this.open.get(key)?.stream === stream) this.open.delete(key)
    })
    stream.end(message.body)
    answerOf(stream, bodyBytesMax, (answer) => {
      this.options.reply({ kind: "reply", session, index, ...answer })
    })
    return true
  }

  private oneWay(message: OneWay): boolean {
    const path = this.path(message.method)
    if (path === undefined) return false
    const stream = this.sessions.request({
      ...headersOf(path, 0),
      [HEADER.call]: "oneWay",
      ...metadataHeader(message.metadata)
    })
    stream.end(message.body)
    answerOf(stream, ERROR_BYTES_MAX, () => {})
    return true
  }

  private cancel({ session, index }: Cancel): boolean {
    this.open.get(keyOf(session, index))?.stream.close(constants.NGHTTP2_CANCEL)
    return true
  }

  private path(method: number): string | undefined {
    const name = this.options.methodName(method)
    return name === undefined ? undefined : `/${name}`
  }
}

const keyOf = (session: LaneKey, index: number): string => `${session}${index}`

export const headersOf = (path: string, deadlineMs: number) => ({
  ":method": "POST",
  ":path": path,
  "content-type": CONTENT_TYPE,
  "connect-protocol-version": "1",
  ...(deadlineMs === 0 ? {} : { "connect-timeout-ms": String(Math.ceil(deadlineMs)) })
})

type ResponseHeaders = IncomingHttpHeaders & IncomingHttpStatusHeader
type Answer = Omit<Reply, "kind" | "session" | "index">

/** Calls `done` with the answer: once, or never if the stream was cancelled or lost its session. */
export const answerOf = (
  stream: ClientHttp2Stream,
  bytesMax: number,
  done: (answer: Answer) => void
): void => {
  let headers: ResponseHeaders = {}
  stream.once("response", (it) => {
    headers = it
  })
  readBody(stream, bytesMax, (body) => {
    if (stream.rstCode !== constants.NGHTTP2_NO_ERROR) return
    if (body === undefined) {
      stream.close(constants.NGHTTP2_CANCEL)
      done({ body: NO_BYTES, code: "too_large", detail: `a reply of more than ${bytesMax} bytes` })
    } else if (headers[":status"] === 200) done({ body, ...metadataIn(headers) })
    else if (headers[":status"] !== undefined) done(failure(headers, body))
  })
}

const failure = (headers: ResponseHeaders, body: Uint8Array): Answer => {
  const text = String(headers[HEADER.code] ?? "")
  // An answer without a code is of a proxy, or of a node that has not read the call: retry it.
  const code: ErrorCode = Object.hasOwn(ERROR_CODES, text) ? (text as ErrorCode) : "not_ready"
  const node = counter(headers[HEADER.node])
  const expiryWatermarkMs = counter(headers[HEADER.expiryWatermark])
  return {
    body: NO_BYTES,
    code,
    detail: messageOf(body) ?? `HTTP status ${headers[":status"]}`,
    ...(node === undefined ? {} : { node }),
    ...(expiryWatermarkMs === undefined ? {} : { expiryWatermarkMs })
  }
}

const messageOf = (body: Uint8Array): string | undefined => {
  try {
    const { message } = JSON.parse(Buffer.from(body).toString("utf8")) as { message?: unknown }
    return typeof message === "string" ? message : undefined
  } catch {
    return undefined
  }
}
