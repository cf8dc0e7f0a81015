/**
 * Carries the requests of membership changes (src/server/membership) between hosts.
 *
 * A *membership channel* belongs to no epoch, so it connects nodes that disagree about the current
 * one, and candidates. Unlike the channels of an epoch, it is always dialed by the node that asks.
 * The other node replies in the order of the requests.
 *
 * Invariants:
 * - A channel is accepted only from a node that a certified or requested configuration lists, or
 *   from a client of the group, which is sent nothing but a `NodeReport`.
 * - Even on a plaintext link, each node must name its listed key, because the hello has no digest.
 * - A node that has left the group learns the chain, but is sent no state.
 * - Each node has one incoming channel, and all clients together have a few. The rate and the
 *   number of requests on it are limited.
 */
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import {
  type MembershipReply,
  MembershipReplySchema,
  MembershipRequestSchema,
  type MembershipStatus,
  type NodeReport,
  type StatusRequest
} from "../../../gen/quorate/v1/membership_pb.ts"
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import { Fifo } from "../../base/fifo.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { RateLimiter } from "../../base/rateLimiter.ts"
import { tryOrUndefined } from "../../base/tryOrUndefined.ts"
import type { GroupPlan } from "../../group/groupPlan.ts"
import { checkIdentity, getLinkTarget, makeDialHandshake } from "../../group/hostIdentity.ts"
import type { Channel, ChannelPort, LinkEnd } from "../../link/channel.ts"
import { checkNodeId } from "../../link/checkHello.ts"
import { type PersistentChannel, REPLACED } from "../../link/linkPool.ts"
import { STOPPING } from "../../server/endpoint.ts"
import { CHAIN_MAX, type Membership } from "../../server/membership/membership.ts"
import { getPeerName, type Peer } from "../../server/membership/survey.ts"
import type { FetchResult } from "../../server/transfer/download.ts"
import { type FetchRange, getRangeBytesMax } from "../../server/transfer/offers.ts"
import { DIGEST_BYTES } from "../../state/blob.ts"
import {
  type Hello,
  INCARNATION_BYTES,
  LINK_VERSION,
  STORE_ID_BYTES
} from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Message } from "../../wire/messages/message.ts"
import { makeClock } from "../transport/clocks.ts"
import {
  FETCH_HEADER_BYTES_MAX,
  fromFetchReply,
  fromFetchRequest,
  toFetchReply,
  toFetchRequest
} from "./fetchMessage.ts"
import type { Host } from "./host.ts"
import { Transfer } from "./peerFetcher.ts"

/** The digest in the hellos of a membership channel, which no configuration has. */
const NO_EPOCH = new Uint8Array(DIGEST_BYTES)

export const isMembershipHello = ({ groupDigest, transfer }: Hello): boolean =>
  transfer === true && bytesEqual(groupDigest, NO_EPOCH)

/** The time after which an unused channel is closed, and after which a failed one is redialed. */
const IDLE_MS = 3_000
const REDIAL_MS = 250
/** The number of unanswered requests at which a channel is closed. */
const REQUESTS_MAX = 64
/** The channels of clients. A new one replaces the oldest, so idle ones never keep it out. */
const CLIENTS_MAX = 16
/** A status counts as at least this large, and its sender may exceed the normal rate eightfold. */
const STATUS_BYTES_MIN = 16_384
const STATUS_RATE = { bytesPerSecond: 8 * 20 * STATUS_BYTES_MIN, burstMs: 10_000 }

type Callback = (reply: MembershipReply["reply"] | string) => void

/** A channel that this node has dialed. */
interface Outgoing {
  readonly channel: PersistentChannel
  readonly transfer: Transfer
  readonly awaited: Fifo<Callback>
  /** When the channel was last used, or else when it failed. */
  usedMs: number
  failure?: string
}

interface MembershipLinksOptions {
  readonly host: Host
  /** This node's ID, or 0 for a client. */
  readonly self: NodeId | 0
  readonly key: Uint8Array | undefined
  readonly group: string
  readonly limits: Limits
}

/** The node that answers incoming channels. */
interface Responder {
  readonly membership: Membership<GroupPlan>
  /** Called before a node is sent the status. */
  readonly onStatusRequest: (peer: Peer, request: StatusRequest) => void
  readonly getReport: () => NodeReport
}

export class MembershipLinks {
  private readonly options: MembershipLinksOptions
  private readonly clock = makeClock()
  private readonly hello: Hello
  /** Both tables are keyed by the peer's name. */
  private readonly outgoing = new Map<string, Outgoing>()
  private readonly incoming = new Map<string, Transfer>()
  private clientCount = 0

  constructor(options: MembershipLinksOptions) {
    this.options = options
    this.hello = {
      version: LINK_VERSION,
      group: options.group,
      groupDigest: NO_EPOCH,
      node: options.self,
      clientKey: options.key ?? NO_BYTES,
      storeId: new Uint8Array(options.self === 0 ? 0 : STORE_ID_BYTES),
      incarnation: new Uint8Array(INCARNATION_BYTES),
      expiryWatermarkMs: 0,
      receivedSequence: 0,
      clockMs: 0,
      transfer: true
    }
  }

  readonly requestStatus = (
    peer: Peer<GroupPlan>,
    value: StatusRequest,
    done: (result: MembershipStatus | string) => void
  ): void =>
    this.request(peer, { case: "status", value }, (reply) =>
      done(
        typeof reply === "string" ? reply : reply.case === "status" ? reply.value : MALFORMED.detail
      )
    )

  readonly requestRange = (
    peer: Peer<GroupPlan>,
    range: FetchRange,
    done: (result: FetchResult) => void
  ): void =>
    this.request(peer, { case: "range", value: toFetchRequest(range) }, (reply) => {
      const isRange = typeof reply !== "string" && reply.case === "range"
      done((isRange ? fromFetchReply(reply.value) : undefined) ?? { kind: "unreachable" })
    })

  /** Asks as a client. Calls `done` with the node's report, or with the cause of failure. */
  requestReport(peer: Peer<GroupPlan>, done: (result: NodeReport | string) => void): void {
    this.request(peer, { case: "status", value: {} }, (reply) =>
      done(
        typeof reply === "string" ? reply : reply.case === "report" ? reply.value : MALFORMED.detail
      )
    )
  }

  get isIdle(): boolean {
    return this.transfers.every(({ unsent }) => unsent.length === 0)
  }

  tick(): void {
    for (const transfer of this.transfers) transfer.flush(this.options.limits)
    for (const [name, out] of this.outgoing) {
      if (this.clock.nowMs() < out.usedMs + IDLE_MS) continue
      this.fail(out, "no response")
      this.outgoing.delete(name)
    }
  }

  stop(): void {
    for (const out of this.outgoing.values()) this.fail(out, STOPPING.detail)
    for (const { channel } of this.incoming.values()) channel?.close(STOPPING, false)
  }

  private get transfers(): ReadonlyArray<Transfer> {
    return [...this.outgoing.values()].map((it) => it.transfer).concat([...this.incoming.values()])
  }

  private request(
    peer: Peer<GroupPlan>,
    request: NonNullable<MessageInitShape<typeof MembershipRequestSchema>["request"]>,
    done: Callback
  ): void {
    const name = getPeerName(peer)
    const nowMs = this.clock.nowMs()
    let out = this.outgoing.get(name)
    if (out === undefined || (out.failure !== undefined && nowMs >= out.usedMs + REDIAL_MS))
      this.outgoing.set(name, (out = this.dial(peer)))
    if (out.awaited.length >= REQUESTS_MAX) this.fail(out, "no response")
    const { failure, transfer } = out
    if (failure !== undefined) return void setImmediate(() => done(failure))
    out.usedMs = nowMs
    out.awaited.push(done)
    transfer.unsent.push(
      toBinary(MembershipRequestSchema, create(MembershipRequestSchema, { request }))
    )
    transfer.flush(this.options.limits)
  }

  private dial({ plan: { group }, id }: Peer<GroupPlan>): Outgoing {
    const { host, limits } = this.options
    const transfer = new Transfer()
    const onEnd = ({ goodbye, text }: LinkEnd): void =>
      void setImmediate(() => this.fail(out, goodbye?.detail ?? text))
    const target = {
      ...getLinkTarget(group, id),
      handshake: () => makeDialHandshake(group, id)
    }
    const channel = host.links.openPersistentChannel(target, {
      hello: () => this.hello,
      check: (peerHello) =>
        checkNodeId(id, target.address, peerHello) ??
        (hasKey(group, peerHello) ? undefined : OTHER_KEY),
      onOpen: (opened) => {
        // A renewed link would lose the replies that are in flight on the old one.
        if (transfer.channel !== undefined) return this.fail(out, "the link was renewed")
        transfer.channel = opened
        transfer.flush(limits)
      },
      receive: (_, message) => {
        const replyBytesMax = getRangeBytesMax(limits) + 2 * CHAIN_MAX.bytes
        const reply = transfer.read(message, replyBytesMax, (bytes) =>
          tryOrUndefined(() => fromBinary(MembershipReplySchema, bytes).reply)
        )
        if (reply !== undefined)
          (out.awaited.shift() ?? (() => this.fail(out, MALFORMED.detail)))(reply)
      },
      onClose: (_, end) => onEnd(end),
      onDialFailed: onEnd
    })
    const out: Outgoing = { channel, transfer, awaited: new Fifo(), usedMs: 0 }
    return out
  }

  private fail(out: Outgoing, failure: string): void {
    if (out.failure !== undefined) return
    out.failure = failure
    out.usedMs = this.clock.nowMs()
    out.channel.close(STOPPING)
    for (const done of out.awaited.toArray()) setImmediate(() => done(failure))
  }

  /** Returns the port for a membership channel that another node or a client is opening. */
  accept(responder: Responder): ChannelPort {
    const rate = new RateLimiter(STATUS_RATE)
    const transfer = new Transfer()
    let name = ""
    return {
      hello: () => this.hello,
      check: (peerHello, channel) => {
        const peer = identify(responder, peerHello, channel)
        if ("code" in peer) return peer
        name = peer.id === 0 ? `client ${this.clientCount++ % CLIENTS_MAX}` : getPeerName(peer)
        return undefined
      },
      onOpen: (channel) => {
        this.incoming.get(name)?.channel?.close(REPLACED, false)
        transfer.channel = channel
        this.incoming.set(name, transfer)
      },
      receive: (_, message) => this.serve(responder, transfer, message, rate),
      onClose: () => void (this.incoming.get(name) === transfer && this.incoming.delete(name))
    }
  }

  private serve(responder: Responder, transfer: Transfer, message: Message, rate: RateLimiter) {
    const { limits } = this.options
    const { membership, onStatusRequest, getReport } = responder
    const channel = transfer.channel!
    const request = transfer.read(message, 2 * FETCH_HEADER_BYTES_MAX, (bytes) =>
      tryOrUndefined(() => fromBinary(MembershipRequestSchema, bytes).request)
    )
    if (request === undefined) return
    const peer = identify(responder, channel.peerHello!, channel)
    const nowMs = this.clock.nowMs()
    if ("code" in peer) return channel.close(peer, false)
    if (request.case === undefined) return channel.close(MALFORMED, false)
    if (transfer.unsent.length >= REQUESTS_MAX || rate.waitMs(nowMs) > 0)
      return channel.close({ code: "resource_exhausted", detail: "too many requests" }, false)
    const reply = create(MembershipReplySchema)
    if (peer.id === 0) reply.reply = { case: "report", value: getReport() }
    else if (request.case === "status") {
      onStatusRequest(peer, request.value)
      reply.reply = { case: "status", value: membership.answer(request.value) }
    } else {
      const hasLeft = peer.plan.number < membership.manifest.opened
      const range = hasLeft
        ? NOT_OFFERED
        : membership.serve(peer.id, fromFetchRequest(request.value))
      reply.reply = { case: "range", value: toFetchReply(range) }
    }
    const bytes = toBinary(MembershipReplySchema, reply)
    if (reply.reply.case !== "range") rate.take(Math.max(bytes.length, STATUS_BYTES_MIN), nowMs)
    transfer.unsent.push(bytes)
    transfer.flush(limits)
  }
}

/** Returns the newest entry that lists the other end of a channel. A client has ID 0. */
const identify = (
  { membership }: Responder,
  peerHello: Hello,
  { session }: Channel
): Peer<GroupPlan> | Goodbye => {
  const { plans, requested, newest = requested[0] } = membership
  const { node: id } = peerHello
  if (id === 0 && newest !== undefined)
    return checkIdentity(newest.group, peerHello, session) ?? { plan: newest, id }
  const plan = [...plans, ...requested].findLast(
    ({ group }) => hasKey(group, peerHello) && !checkIdentity(group, peerHello, session)
  )
  return plan === undefined ? UNKNOWN_NODE : { plan, id }
}

const hasKey = ({ keys }: GroupPlan["group"], { node, clientKey }: Hello): boolean =>
  keys.has(node) && bytesEqual(keys.get(node)!, clientKey)

const OTHER_KEY: Goodbye = {
  code: "wrong_group",
  detail: 'the node at that address has another key; check its "address" and "key"',
  groupFileDiffers: true
}
const NOT_OFFERED = { kind: "not_offered" } as const
const MALFORMED: Goodbye = { code: "malformed", detail: "malformed membership message" }
const UNKNOWN_NODE: Goodbye = {
  code: "not_ready",
  detail: "that node has not been given a configuration that lists this one"
}
