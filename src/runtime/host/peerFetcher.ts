/**
 * Carries the requests and replies of state transfer (src/server/transfer) over the members' links.
 *
 * A requester opens a *transfer channel* next to its ordinary channel to the member. The link
 * interleaves the two and gives each its own credit, so votes do not queue behind a snapshot, and a
 * node can download while it is not processing votes. The member replies in the order of the
 * requests.
 *
 * Invariants:
 * - A transfer channel is used only while the member's ordinary channel is open on the same link.
 *   It therefore needs no authentication of its own, and a ban covers it too.
 * - A member has at most one transfer channel in each direction, with a limited number of requests.
 * - Each part, and each channel that a member opens, counts against the member's work budget.
 */

import { Fifo } from "../../base/fifo.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Channel, ChannelPort } from "../../link/channel.ts"
import { checkHello } from "../../link/checkHello.ts"
import { Reassembler } from "../../link/reassembler.ts"
import { WORK } from "../../server/accounts.ts"
import { STOPPING } from "../../server/endpoint.ts"
import type { ReplicaNode } from "../../server/node.ts"
import type { FetchResult, PeerFetch } from "../../server/transfer/download.ts"
import { getRangeBytesMax } from "../../server/transfer/offers.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Message, TransferPart } from "../../wire/messages/message.ts"
import {
  decodeFetchReply,
  decodeFetchRequest,
  encodeFetchReply,
  encodeFetchRequest,
  FETCH_HEADER_BYTES_MAX
} from "./fetchMessage.ts"

const NOT_LINKED: Goodbye = {
  code: "not_ready",
  detail: "state transfer requires the member's channel on the same link"
}

const OVER_BUDGET: Goodbye = {
  code: "resource_exhausted",
  detail: "state transfer exceeds the member's work budget"
}

/** One end of a channel that carries requests and replies of any size. */
export class Transfer {
  /** Absent until the channel has opened. */
  channel: Channel | undefined
  /** At the requester, the IDs of the requests that await a reply. */
  readonly awaited = new Fifo<number>()
  /** The encoded messages that have not been passed to the channel in full. */
  readonly unsent = new Fifo<Uint8Array>()
  private readonly received = new Reassembler()
  private sentBytes = 0

  /** Sends in parts, because a manifest can exceed both a message and the channel's queue. */
  flush({ bodyBytesMax, creditBytes, fragmentBytes }: Limits): void {
    const { channel, unsent } = this
    while (unsent.length > 0 && channel !== undefined && channel.queuedBytes < creditBytes) {
      const bytes = unsent.peek()!
      const end = this.sentBytes + Math.min(bodyBytesMax, fragmentBytes)
      const body = bytes.subarray(this.sentBytes, end)
      const left = Math.max(0, bytes.length - end)
      this.sentBytes = left > 0 ? end : 0
      if (left === 0) unsent.shift()
      channel.send({ kind: "transfer", body, left })
    }
  }

  /** Returns the message that a part completes, if any. Closes the channel if it is malformed. */
  read<A>(part: Message, bytesMax: number, decode: (bytes: Uint8Array) => A | undefined) {
    this.channel?.release()
    // A transfer channel accepts no other kind of message.
    const { body, left } = part as TransferPart
    const bytes = this.received.take(body, left, bytesMax)
    if (bytes === undefined) return undefined
    const message = typeof bytes === "string" ? undefined : decode(bytes)
    if (message === undefined)
      this.channel?.close({ code: "malformed", detail: "malformed state transfer message" }, false)
    return message
  }
}

type Linked = Transfer & { readonly channel: Channel }
const link = (channel: Channel): Linked => Object.assign(new Transfer(), { channel })

export class PeerFetcher {
  private readonly limits: Limits
  private readonly getNode: () => ReplicaNode<Channel>
  private readonly downloads = new Map<NodeId, Linked>()
  private readonly uploads = new Map<NodeId, Linked>()
  /** The limit on a channel's requests. It leaves room for those that have timed out. */
  private readonly requestsMax: number
  private stopped = false

  constructor(limits: Limits, getNode: () => ReplicaNode<Channel>) {
    this.limits = limits
    this.getNode = getNode
    this.requestsMax = 2 * limits.fetchRequestsMax
  }

  readonly request = ({ id, peer, ...range }: PeerFetch): void => {
    const download = this.downloads.get(peer) ?? this.openDownload(peer)
    if (download === undefined || download.awaited.length >= this.requestsMax) return this.fail(id)
    download.awaited.push(id)
    download.unsent.push(encodeFetchRequest(range))
    download.flush(this.limits)
  }

  /** The port for the transfer channels that members open. */
  readonly uploadPort: ChannelPort = {
    hello: (peerHello) => this.makeHello(peerHello!.node),
    check: (peerHello, channel) =>
      checkHello(channel.localHello, peerHello) ??
      (this.isLinked(peerHello.node, channel) ? this.charge(peerHello.node) : NOT_LINKED),
    onOpen: (channel, { node }) => {
      channel.id = node
      const replaced = { code: "replaced", detail: "replaced by a newer channel" } as const
      this.uploads.get(node)?.channel.close(replaced, false)
      this.uploads.set(node, link(channel))
    },
    receive: ({ id }, message) => this.serve(this.uploads.get(id)!, message),
    onClose: ({ id }) => void this.uploads.delete(id)
  }

  /** Whether no message is waiting for room in its channel. */
  get isIdle(): boolean {
    return this.transfers.every(({ unsent }) => unsent.length === 0)
  }

  tick(): void {
    for (const transfer of this.transfers) {
      const { channel } = transfer
      if (this.isLinked(channel.id, channel)) transfer.flush(this.limits)
      else channel.close(NOT_LINKED, false)
    }
  }

  stop(): void {
    this.stopped = true
    for (const { channel } of this.transfers) channel.close(STOPPING, false)
  }

  private get transfers(): ReadonlyArray<Linked> {
    return [...this.downloads.values(), ...this.uploads.values()]
  }

  private openDownload(peer: NodeId): Linked | undefined {
    const channel = this.getNode()
      .endpoint.channelTo(peer)
      ?.openSibling({
        hello: () => this.makeHello(peer),
        check: (peerHello, { localHello }) => checkHello(localHello, peerHello),
        onOpen: () => {},
        receive: (_, message) => this.accept(this.downloads.get(peer)!, message),
        onClose: () => {
          for (const id of this.downloads.get(peer)?.awaited.toArray() ?? []) this.fail(id)
          this.downloads.delete(peer)
        }
      })
    if (channel === undefined || channel.isClosed) return undefined
    channel.id = peer
    return this.downloads.set(peer, link(channel)).get(peer)
  }

  private serve(upload: Linked, message: Message): void {
    const { channel, unsent } = upload
    if (!this.isLinked(channel.id, channel)) return channel.close(NOT_LINKED, false)
    const range = this.read(upload, message, FETCH_HEADER_BYTES_MAX, decodeFetchRequest)
    if (range === undefined) return
    if (unsent.length >= this.requestsMax) {
      const detail = `too many unread state transfer replies (limit: ${this.requestsMax})`
      return channel.close({ code: "resource_exhausted", detail }, false)
    }
    unsent.push(encodeFetchReply(this.getNode().transfer.serve(channel.id, range)))
    upload.flush(this.limits)
  }

  private accept(download: Linked, message: Message): void {
    const { awaited, channel } = download
    if (awaited.length === 0)
      return channel.close({ code: "malformed", detail: "unrequested state transfer reply" }, false)
    const bytesMax = FETCH_HEADER_BYTES_MAX + getRangeBytesMax(this.limits)
    const reply = this.read(download, message, bytesMax, decodeFetchReply)
    if (reply !== undefined) this.report(awaited.shift()!, reply)
  }

  private read<A>(
    transfer: Linked,
    part: Message,
    bytesMax: number,
    decode: (bytes: Uint8Array) => A | undefined
  ): A | undefined {
    const goodbye = this.charge(transfer.channel.id)
    if (goodbye === undefined) return transfer.read(part, bytesMax, decode)
    transfer.channel.close(goodbye, false)
  }

  /** Charges one message to a member. The parts of the largest transfer fit in its burst. */
  private charge(member: NodeId): Goodbye | undefined {
    const { accounts } = this.getNode()
    if (accounts.isInDebt(member)) return OVER_BUDGET
    accounts.charge(member, WORK.message)
    return undefined
  }

  /** Reports the failure asynchronously, because the caller may be the core. */
  private fail(id: number): void {
    if (!this.stopped) setImmediate(() => this.report(id, { kind: "unreachable" }))
  }

  private report(id: number, result: FetchResult): void {
    if (!this.stopped) this.getNode().transfer.handleResult(id, result)
  }

  private isLinked(member: NodeId, { session }: Channel): boolean {
    return session !== undefined && this.getNode().endpoint.channelTo(member)?.session === session
  }

  private makeHello(to: NodeId): Hello {
    return { ...this.getNode().endpoint.makeHello(to), transfer: true }
  }
}
