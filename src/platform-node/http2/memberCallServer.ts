/**
 * Emulates a link between two members with unary calls, for networks that block streaming.
 *
 * Each host sends its frames as unary calls over a session that it dials (memberCallClient.ts), and
 * receives the peer's frames through its listener. A random link ID joins the two directions.
 */
import type { IncomingHttpHeaders, ServerHttp2Stream } from "node:http2"
import { constants } from "node:http2"
import { toHex } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import {
  type ConnectionEvents,
  HANDSHAKE_FRAME_BYTES_MAX,
  HANDSHAKE_FRAMES_MAX
} from "../../base/ports.ts"
import {
  LINK_HEADER,
  LINK_ID_BYTES,
  parseRoute,
  type UnaryRoute
} from "../../link/unary/unaryHeaders.ts"
import { type LinkReply, UnaryLink } from "../../link/unary/unaryLink.ts"
import { randomBytes } from "../../runtime/transport/clocks.ts"
import {
  type HostServices,
  makeUnaryError,
  type UnaryError,
  type UnaryPeer
} from "../../runtime/transport/Transport.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { LinkCaller } from "./memberCallClient.ts"
import type { DialTls } from "./tls.ts"
import { CONTENT_TYPE, makeResponder, readRequest } from "./unaryCalls.ts"

/** A link, and the total size of its pending incoming calls. */
interface ServedLink {
  readonly link: UnaryLink
  bytes: number
}

/** Called when a handshake ends. */
export type HandshakeCallback = (succeeded: boolean) => void

export interface ServeOptions {
  readonly host: HostServices
  readonly remote: string
  /** Whether the host is shutting down, in which case new links are rejected. */
  readonly isDraining: boolean
  /** Admits a new link's handshake, or reports and returns why it is rejected. */
  readonly admit: (evict: (reason: string) => void) => HandshakeCallback | string
  /** Applies the limits for unauthenticated callers to the request. */
  readonly limitRequest: () => void
}

/** Returns true if the request carries a frame of a link between members. */
export const isMemberCall = (headers: IncomingHttpHeaders): boolean =>
  headers[LINK_HEADER.link] !== undefined

export class UnaryLinks {
  private readonly limits: Limits
  private readonly tls: DialTls | undefined
  /** The links by link ID and local node ID, because both ends may be in this process. */
  private readonly links = new Map<string, ServedLink>()

  constructor(limits: Limits, tls: DialTls | undefined) {
    this.limits = limits
    this.tls = tls
  }

  dial(peer: UnaryPeer, events: ConnectionEvents): UnaryLink {
    const route = { ...getEndpoints(peer), link: toHex(randomBytes(LINK_ID_BYTES)) }
    const link = this.open(peer, { route, remote: peer.address })
    link.events = events
    return link
  }

  /** Passes an incoming call to its link, which is created if the call starts a handshake. */
  serve(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, options: ServeOptions): void {
    const respond = makeResponder(stream)
    const served = this.find(headers, options)
    if ("code" in served || !served.link.isAuthenticated) options.limitRequest()
    else {
      // The stream would otherwise outlive its link, and the link's limit on pending bytes.
      const cancel = (): void => stream.close(constants.NGHTTP2_CANCEL)
      const timer = setTimeout(cancel, this.limits.requestTimeoutMs)
      stream.once("close", () => clearTimeout(timer))
    }
    if ("code" in served) return respond(served)
    this.limitPendingBytes(stream, served, respond)
    readRequest(stream, served.link.bodyBytesMax, respond, (body) => {
      served.link.handleCall({ method: String(headers[":path"]).slice(1), headers, body }, respond)
    })
  }

  /** Rejects the call if the link's pending calls are too large in total. */
  private limitPendingBytes(
    stream: ServerHttp2Stream,
    served: ServedLink,
    respond: (reply: LinkReply) => void
  ): void {
    let bytes = 0
    stream.on("data", (chunk: Uint8Array) => {
      bytes += chunk.length
      served.bytes += chunk.length
      const { linkQueueBytesMax } = this.limits
      const bytesMax = served.link.isAuthenticated
        ? linkQueueBytesMax
        : HANDSHAKE_FRAMES_MAX * HANDSHAKE_FRAME_BYTES_MAX
      if (served.bytes <= bytesMax) return
      const detail = `too many request bytes in flight (limit: ${bytesMax})`
      respond(makeUnaryError("resource_exhausted", detail))
      stream.close(constants.NGHTTP2_CANCEL)
    })
    stream.once("close", () => {
      served.bytes -= bytes
    })
  }

  private find(headers: IncomingHttpHeaders, options: ServeOptions): ServedLink | UnaryError {
    if (headers["content-type"] !== CONTENT_TYPE) {
      const type = headers["content-type"]
      const detail = `invalid content type ${type} for a member call: expected ${CONTENT_TYPE}`
      return makeUnaryError("malformed", detail)
    }
    const peerRoute = parseRoute(headers)
    if (peerRoute === undefined)
      return makeUnaryError("malformed", "missing or invalid link headers")
    const known = this.links.get(toLinkKey(peerRoute.link, peerRoute.to))
    if (known !== undefined) {
      if (known.link.unary.to === peerRoute.from) return known
      return makeUnaryError("malformed", `the link belongs to node ${known.link.unary.to}`)
    }
    const startsHandshake =
      headers[LINK_HEADER.call] === "handshake" && headers[LINK_HEADER.frame] === "1"
    if (!startsHandshake) return makeUnaryError("not_ready", "unknown link: reconnect")
    return this.accept(peerRoute, options)
  }

  private accept(peerRoute: UnaryRoute, options: ServeOptions): ServedLink | UnaryError {
    const { host, remote, isDraining, admit } = options
    if (isDraining) return makeUnaryError("not_ready", "node is shutting down")
    const { group, from, to, link } = peerRoute
    const endpoints = { group, from: to, to: from }
    const peer = host.peer?.(endpoints) ?? NO_PEERS
    if ("code" in peer) {
      host.onProtocolError(remote, peer.detail)
      return makeUnaryError(peer.code, peer.detail)
    }
    const linksMax = 2 * this.limits.membersMax + this.limits.handshakesOpenMax
    if (this.links.size >= linksMax)
      return makeUnaryError("resource_exhausted", `too many open links (limit: ${linksMax})`)
    const settled = admit((reason) => accepted.fail(reason))
    if (typeof settled === "string") return makeUnaryError("resource_exhausted", settled)
    const accepted: UnaryLink = this.open(peer, { route: { ...endpoints, link }, remote, settled })
    accepted.events = host.accept(accepted)
    return this.links.get(toLinkKey(link, to)) ?? makeUnaryError("not_ready", "the link is closed")
  }

  private open(
    peer: UnaryPeer,
    options: {
      readonly route: UnaryRoute
      readonly remote: string
      readonly settled?: HandshakeCallback
    }
  ): UnaryLink {
    const { route, remote, settled } = options
    const key = toLinkKey(route.link, route.from)
    let isSettled = settled === undefined
    const settle = (succeeded: boolean): void => {
      if (!isSettled) settled?.(succeeded)
      isSettled = true
    }
    const caller = new LinkCaller(peer.address, this.limits, this.tls)
    let closeTimer: ReturnType<typeof setTimeout> | undefined
    const link: UnaryLink = new UnaryLink({
      limits: this.limits,
      remote,
      route,
      isDialer: settled === undefined,
      methodName: peer.methodName,
      call: (call, done) => caller.call(call, done),
      onClosing: () => {
        closeTimer = setTimeout(
          () => link.fail("the peer stopped responding"),
          this.limits.shutdownMs / 2
        )
      },
      defer: (run) => void setImmediate(run),
      onHandshakeDone: () => settle(true),
      onEnd: () => {
        clearTimeout(closeTimer)
        settle(false)
        this.links.delete(key)
        caller.close()
      }
    })
    this.links.set(key, { link, bytes: 0 })
    return link
  }
}

const toLinkKey = (link: string, self: number): string => `${link} ${self}`
const getEndpoints = ({ group, from, to }: UnaryPeer) => ({ group, from, to })

const NO_PEERS: Goodbye = {
  code: "not_ready",
  detail: "this node does not accept calls from members"
}
