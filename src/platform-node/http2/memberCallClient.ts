/**
 * The sending half of a link between two members on networks that block streaming. Each frame is
 * sent as a unary call, and each link has its own HTTP/2 session.
 */
import { type ClientHttp2Stream, constants } from "node:http2"
import type { ErrorCode } from "../../base/errorCode.ts"
import type { Limits } from "../../base/limits.ts"
import { HANDSHAKE_FRAME_BYTES_MAX } from "../../base/ports.ts"
import { LINK_HEADER, type LinkCall } from "../../link/unary/unaryHeaders.ts"
import type { LinkReply } from "../../link/unary/unaryLink.ts"
import { makeUnaryError } from "../../runtime/transport/Transport.ts"
import { HEADER } from "../../wire/callHeaders.ts"
import { ClientSessions } from "./clientSessions.ts"
import { formatNetworkError } from "./http2Sessions.ts"
import type { DialTls } from "./tls.ts"
import { makeRequestHeaders, readReply } from "./unaryCalls.ts"

export class LinkCaller {
  private readonly limits: Limits
  private readonly sessions: ClientSessions
  /** A function to cancel each pending call. */
  private readonly cancels = new Set<() => void>()

  constructor(address: string, limits: Limits, tls: DialTls | undefined) {
    this.limits = limits
    this.sessions = new ClientSessions({ address, limits, tls })
  }

  /**
   * Sends a call, and invokes `done` exactly once. A call that gets no response from the node is
   * retried once, because proxies can end sessions at any time. Retrying is safe because the
   * receiver drops duplicate frames. Handshake calls are not retried, because only the first
   * response contains the peer's half of the handshake.
   */
  call(call: LinkCall, done: (reply: LinkReply) => void): void {
    const { unaryTimeoutMs } = this.limits
    let isSettled = false
    let stream: ClientHttp2Stream | undefined
    const end = (reply: LinkReply): void => {
      if (isSettled) return
      isSettled = true
      clearTimeout(timer)
      this.cancels.delete(cancel)
      done(reply)
    }
    const abort = (code: ErrorCode, detail: string): void => {
      end(makeLostReply(code, detail))
      stream?.close(constants.NGHTTP2_CANCEL)
    }
    const timer = setTimeout(
      () => abort("deadline_exceeded", `timed out after ${unaryTimeoutMs} ms`),
      unaryTimeoutMs
    )
    const cancel = (): void => abort("canceled", "the link is closed")
    this.cancels.add(cancel)
    const canRetry = call.headers[LINK_HEADER.call] !== "handshake"
    const onNoResponse = (reason: string): void => {
      if (isSettled) return
      if (!canRetry) return end(makeLostReply("unavailable", reason))
      stream = this.attempt(call, end, (last) => end(makeLostReply("unavailable", last)))
    }
    stream = this.attempt(call, end, onNoResponse)
  }

  /** Fails all pending calls with `canceled`, and closes the session. */
  close(): void {
    for (const cancel of this.cancels) cancel()
    this.sessions.close()
  }

  /** Makes one attempt, and then calls exactly one of the two callbacks. */
  private attempt(
    { method, headers, body }: LinkCall,
    onReply: (reply: LinkReply) => void,
    onNoResponse: (reason: string) => void
  ): ClientHttp2Stream {
    const { unaryTimeoutMs } = this.limits
    const { sessions } = this
    const stream = sessions.request({
      ...makeRequestHeaders(`/${method}`, unaryTimeoutMs),
      ...headers
    })
    let isSettled = false
    const fail = (reason: string): void => {
      if (!isSettled) onNoResponse(reason)
      isSettled = true
    }
    let isFromNode = false
    stream.once("response", (responseHeaders) => {
      isFromNode = responseHeaders[":status"] === 200 || responseHeaders[HEADER.code] !== undefined
    })
    readReply(stream, 2 * HANDSHAKE_FRAME_BYTES_MAX, (reply) => {
      if (isSettled) return
      if (!isFromNode) return fail(reply.detail ?? "")
      isSettled = true
      onReply(reply)
    })
    stream.once("error", (error) => fail(formatNetworkError(error)))
    stream.once("close", () => fail(sessions.closeReason ?? "the stream closed without a response"))
    stream.end(body)
    return stream
  }
}

const makeLostReply = (code: ErrorCode, detail: string): LinkReply => ({
  ...makeUnaryError(code, detail),
  lost: true
})
