/**
 * Links by unary calls over HTTP/2. This host makes its calls over sessions that it dials, and its
 * listener gets those of the other side. A link's id joins the two directions.
 */
import type { IncomingHttpHeaders, ServerHttp2Stream } from "node:http2"
import { constants } from "node:http2"
import { hexOf } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { ConnectionEvents } from "../../base/ports.ts"
import {
  LINK_HEADER,
  LINK_ID_BYTES,
  routeOf,
  type UnaryRoute
} from "../../link/unary/unaryHeaders.ts"
import { type LinkReply, UnaryLink } from "../../link/unary/unaryLink.ts"
import { randomBytes } from "../../runtime/transport/clocks.ts"
import {
  type HostServices,
  type Refusal,
  refusal,
  type UnaryPeer
} from "../../runtime/transport/Transport.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { LinkCaller } from "./memberCallClient.ts"
import type { DialTls } from "./tls.ts"
import { answering, CONTENT_TYPE, receive } from "./unaryServer.ts"

/** A link, and the bytes of calls for it that are not answered yet. */
interface Served {
  readonly link: UnaryLink
  bytes: number
}

/** Called after a handshake: `done` is false if it failed. */
type Settled = (done: boolean) => void

export interface ServeOptions {
  readonly host: HostServices
  readonly remote: string
  /** True: refuses new links. */
  readonly refusing: boolean
  /** Admits a new link, or returns why it is refused. After an admitted one, `settled` runs. */
  readonly begin: () => string | undefined
  readonly settled: Settled
}

/** True for a call that carries a frame of a link between members. */
export const isMemberCall = (headers: IncomingHttpHeaders): boolean =>
  headers[LINK_HEADER.link] !== undefined

export class UnaryLinks {
  private readonly limits: Limits
  private readonly tls: DialTls | undefined
  /** By link id and node of this side: both ends may be in this process. */
  private readonly links = new Map<string, Served>()

  constructor(limits: Limits, tls: DialTls | undefined) {
    this.limits = limits
    this.tls = tls
  }

  dial(peer: UnaryPeer, events: ConnectionEvents): UnaryLink {
    const route = { ...endsOf(peer), link: hexOf(randomBytes(LINK_ID_BYTES)) }
    const link = this.open(peer, { route, remote: peer.address })
    link.events = events
    return link
  }

  /** Serves a call for a link. */
  serve(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, options: ServeOptions): void {
    const answer = answering(stream)
    if (headers["content-type"] !== CONTENT_TYPE) {
      const type = headers["content-type"]
      const what = `members send ${CONTENT_TYPE}, and this is ${type}`
      return answer(refusal("malformed", what))
    }
    const served = this.find(headers, options)
    if ("code" in served) return answer(served)
    this.bound(stream, served, answer)
    receive(stream, served.link.bodyBytesMax, answer, (body) => {
      served.link.take({ method: String(headers[":path"]).slice(1), headers, body }, answer)
    })
  }

  /** Limits the bytes of unanswered calls for one link. */
  private bound(stream: ServerHttp2Stream, served: Served, answer: (it: LinkReply) => void): void {
    let bytes = 0
    stream.on("data", (chunk: Uint8Array) => {
      bytes += chunk.length
      served.bytes += chunk.length
      if (served.bytes <= this.limits.linkQueueBytesMax) return
      const what = `calls of more than ${this.limits.linkQueueBytesMax} bytes are in flight`
      answer(refusal("overloaded", what))
      stream.close(constants.NGHTTP2_CANCEL)
    })
    stream.once("close", () => {
      served.bytes -= bytes
    })
  }

  private find(headers: IncomingHttpHeaders, options: ServeOptions): Served | Refusal {
    const theirs = routeOf(headers)
    if (theirs === undefined) return refusal("malformed", "its headers name no link")
    const known = this.links.get(keyOf(theirs.link, theirs.to))
    if (known !== undefined) {
      if (known.link.unary.to === theirs.from) return known
      return refusal("malformed", `the link is with node ${known.link.unary.to}`)
    }
    const begins = headers[LINK_HEADER.call] === "shake" && headers[LINK_HEADER.frame] === "1"
    if (!begins) return refusal("not_ready", "there is no such link: dial again")
    return this.accept(theirs, options)
  }

  private accept(theirs: UnaryRoute, options: ServeOptions): Served | Refusal {
    const { host, remote, refusing, begin, settled } = options
    if (refusing) return refusal("not_ready", "the node stops")
    const { group, from, to, link } = theirs
    const ends = { group, from: to, to: from }
    const peer = host.peer?.(ends) ?? NO_PEERS
    if ("code" in peer) {
      host.garbage(remote, peer.detail)
      return refusal(peer.code, peer.detail)
    }
    const linksMax = 2 * this.limits.membersMax + this.limits.handshakesOpenMax
    if (this.links.size >= linksMax) return refusal("overloaded", `${linksMax} links are open`)
    const refused = begin()
    if (refused !== undefined) {
      host.garbage(remote, refused)
      return refusal("overloaded", refused)
    }
    const made = this.open(peer, { route: { ...ends, link }, remote, settled })
    made.events = host.accept(made)
    return this.links.get(keyOf(link, to)) ?? refusal("not_ready", "the link is over")
  }

  private open(
    peer: UnaryPeer,
    it: { readonly route: UnaryRoute; readonly remote: string; readonly settled?: Settled }
  ): UnaryLink {
    const { route, remote, settled } = it
    const key = keyOf(route.link, route.from)
    let isSettled = settled === undefined
    const settle = (done: boolean): void => {
      if (!isSettled) settled?.(done)
      isSettled = true
    }
    const caller = new LinkCaller(peer.address, this.limits, this.tls)
    let late: ReturnType<typeof setTimeout> | undefined
    const link: UnaryLink = new UnaryLink({
      limits: this.limits,
      remote,
      route,
      dialled: settled === undefined,
      methodName: peer.methodName,
      call: (call, done) => caller.call(call, done),
      closing: () => {
        late = setTimeout(
          () => link.fail("the other side answers no more"),
          this.limits.shutdownMs / 2
        )
      },
      later: (run) => void setImmediate(run),
      settled: () => settle(true),
      ended: () => {
        clearTimeout(late)
        settle(false)
        this.links.delete(key)
        caller.close()
      }
    })
    this.links.set(key, { link, bytes: 0 })
    return link
  }
}

const keyOf = (link: string, self: number): string => `${link} ${self}`
const endsOf = ({ group, from, to }: UnaryPeer) => ({ group, from, to })

const NO_PEERS: Goodbye = { code: "not_ready", detail: "this node takes no calls of members" }
