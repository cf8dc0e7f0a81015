/**
 * Carries the requests of membership changes (src/server/membership) between hosts.
 *
 * A *membership channel* belongs to no epoch, so it connects nodes that disagree about the current
 * one, and candidates. Unlike the channels of an epoch, it is always dialed by the node that asks.
 * The other node replies in the order of the requests.
 *
 * Invariants:
 * - A channel is accepted only from a node that a certified or requested configuration lists.
 * - A node that has left the group learns the chain, but is sent no state.
 * - A node has one incoming channel, on which the rate and the number of requests are limited.
 */
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import {
  type MembershipReply,
  MembershipReplySchema,
  MembershipRequestSchema,
  type MembershipStatus,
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
  readonly self: NodeId
  readonly group: string
  readonly limits: Limits
  readonly getMembership: () => Membership<GroupPlan>
  /** Called before a node is sent the status. */
  readonly onStatusRequest: (peer: Peer, request: StatusRequest) => void
}

export class MembershipLinks {
  private readonly options: MembershipLinksOptions
  private readonly clock = makeClock()
  private readonly hello: Hello
  /** Both tables are keyed by the peer's name. */
  private readonly outgoing = new Map<string, Outgoing>()
  private readonly incoming = new Map<string, Transfer>()

  constructor(options: MembershipLinksOptions) {
    this.options = options
    this.hello = {
      version: LINK_VERSION,
      group: options.group,
      groupDigest: NO_EPOCH,
      node: options.self,
      clientKey: NO_BYTES,
      storeId: new Uint8Array(STORE_ID_BYTES),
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
    const replyBytesMax = getRangeBytesMax(limits) + 2 * CHAIN_MAX.bytes
    const onEnd = ({ goodbye, text }: LinkEnd): void =>
      void setImmediate(() => this.fail(out, goodbye?.detail ?? text))
    const target = {
      ...getLinkTarget(group, id),
      handshake: () => makeDialHandshake(group, id)
    }
    const channel = host.links.openPersistentChannel(target, {
      hello: () => this.hello,
      check: (peerHello) => checkNodeId(id, target.address, peerHello),
      onOpen: (opened) => {
        // A renewed link would lose the replies that are in flight on the old one.
        if (transfer.channel !== undefined) return this.fail(out, "the link was renewed")
        transfer.channel = opened
        transfer.flush(limits)
      },
      receive: (_, message) => {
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

  /** Returns the port for a membership channel that another node is opening. */
  accept(): ChannelPort {
    const rate = new RateLimiter(STATUS_RATE)
    const transfer = new Transfer()
    let name = ""
    return {
      hello: () => this.hello,
      check: (peerHello, channel) => {
        const peer = this.identify(peerHello, channel)
        name = peer === undefined ? "" : getPeerName(peer)
        return peer === undefined ? UNKNOWN_NODE : undefined
      },
      onOpen: (channel) => {
        this.incoming.get(name)?.channel?.close(REPLACED, false)
        transfer.channel = channel
        this.incoming.set(name, transfer)
      },
      receive: (channel, message) => this.serve(channel, transfer, message, rate),
      onClose: () => void (this.incoming.get(name) === transfer && this.incoming.delete(name))
    }
  }

  /** Returns the newest entry that lists the node at the other end of a channel. */
  private identify(peerHello: Hello, { session }: Channel): Peer<GroupPlan> | undefined {
    const { plans, requested } = this.options.getMembership()
    const { node: id } = peerHello
    const plan = [...plans, ...requested].findLast(
      ({ system, group }) => system.rank(id) >= 0 && !checkIdentity(group, peerHello, session)
    )
    return plan && { plan, id }
  }

  private serve(channel: Channel, transfer: Transfer, message: Message, rate: RateLimiter): void {
    const { limits, getMembership, onStatusRequest } = this.options
    const request = transfer.read(message, 2 * FETCH_HEADER_BYTES_MAX, (bytes) =>
      tryOrUndefined(() => fromBinary(MembershipRequestSchema, bytes).request)
    )
    if (request === undefined) return
    const membership = getMembership()
    const peer = this.identify(channel.peerHello!, channel)
    const nowMs = this.clock.nowMs()
    if (peer === undefined) return channel.close(UNKNOWN_NODE, false)
    if (request.case === undefined) return channel.close(MALFORMED, false)
    if (transfer.unsent.length >= REQUESTS_MAX || rate.waitMs(nowMs) > 0)
      return channel.close({ code: "resource_exhausted", detail: "too many requests" }, false)
    const reply = create(MembershipReplySchema)
    if (request.case === "status") {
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
    if (request.case === "status") rate.take(Math.max(bytes.length, STATUS_BYTES_MIN), nowMs)
    transfer.unsent.push(bytes)
    transfer.flush(limits)
  }
}

const NOT_OFFERED = { kind: "not_offered" } as const
const MALFORMED: Goodbye = { code: "malformed", detail: "malformed membership message" }
const UNKNOWN_NODE: Goodbye = {
  code: "not_ready",
  detail: "that node has not been given a configuration that lists this one"
}
