/**
 * A channel carries one group's messages over a link. Groups share the link, so a group that is
 * slow or misconfigured must not block or disconnect the other groups.
 *
 * Each channel therefore has its own send queue and credit-based flow control. It opens with an
 * exchange of hellos, and closes with a goodbye while the link stays open. The link pulls frames
 * with {@link Channel.next}, and the channel passes incoming messages to its {@link ChannelPort}.
 *
 * Invariants:
 * - The port receives messages only while the channel is open, in the order of their arrival, and
 *   only of the kinds that the peer's role may send.
 * - Memory is bounded. A channel accepts no more than the credit that it has granted, and closes
 *   if its send queue exceeds `linkQueueBytesMax`.
 * - The port's `onClose` is called exactly once.
 */
import { NO_BYTES } from "../base/bytes.ts"
import { mark } from "../base/coverageMark.ts"
import type { Limits } from "../base/limits.ts"
import { METADATA_BYTES_MAX } from "../base/metadata.ts"
import type { UnaryEndpoints } from "../base/ports.ts"
import { type Hello, LINK_VERSION } from "../wire/channelHello.ts"
import { decodeMessage, IDENTITY_BYTES_MAX } from "../wire/envelope.ts"
import type { FrameContent } from "../wire/frame.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import type { Message } from "../wire/messages/message.ts"
import type { LinkSession } from "./handshake.ts"
import { Reassembler } from "./reassembler.ts"
import { costsCredit, type EncodedBatch, SendQueue } from "./sendQueue.ts"

/** The callbacks through which a node or client uses a channel. They must not throw. */
export interface ChannelPort<C = Channel> {
  /** Builds this side's hello, once per channel. `peerHello` is absent on the opening side. */
  readonly hello: (peerHello?: Hello) => Hello
  /** Returns a goodbye to reject the peer. Implementations start by calling `checkHello`. */
  readonly check: (peerHello: Hello, channel: C) => Goodbye | undefined
  /** Called before any message. */
  readonly onOpen: (channel: C, peerHello: Hello) => void
  /** Called once per message, in order. */
  readonly receive: (channel: C, message: Message) => void
  /** Called with the size of each fragment of a large message, as soon as it arrives. */
  readonly onFragment?: (channel: C, bytes: number) => void
  /** Called once per channel, even if it never opened, and never before `onOpen` has returned. */
  readonly onClose: (channel: C, end: LinkEnd) => void
}

/** Describes which side closed a link or channel, and why. */
export interface LinkEnd {
  readonly scope: "link" | "channel"
  readonly by: "us" | "peer"
  /** The goodbye, or `undefined` if the connection was lost. */
  readonly goodbye: Goodbye | undefined
  /** A human-readable explanation, for logs and errors. */
  readonly text: string
}

/** The part of a link that its channels use. */
export interface ChannelLink {
  readonly limits: Limits
  readonly remote: string
  readonly session: LinkSession | undefined
  readonly unary: UnaryEndpoints | undefined
  /** Notifies the link that the channel may have a frame to send. */
  readonly schedule: (channel: Channel) => void
  /** Removes a closed channel from the link. */
  readonly forget: (channel: Channel) => void
  readonly open: (port: ChannelPort) => Channel
}

type Role = "member" | "client" | "node" | "transfer channel"

/** The role that may send each kind of message. A node sends replies to clients. */
export const SENDER_ROLE: { readonly [Kind in Message["kind"]]: Role } = {
  phase: "member",
  retransmit: "member",
  rewind: "member",
  retransmitLane: "member",
  retransmitByDigest: "member",
  truncated: "member",
  lagging: "member",
  progress: "member",
  epoch: "member",
  request: "client",
  oneWay: "client",
  cancel: "client",
  reply: "node",
  transfer: "transfer channel"
}

/** The maximum size of an encoded message, excluding its body, metadata, identity and status. */
const ENVELOPE_BYTES_MAX = 1024

/** Credit is granted in steps of at least `creditBytes / CREDIT_SHARE`, to limit the updates. */
const CREDIT_SHARE = 4

/**
 * One group's share of a link. Credit is cumulative: it is the total number of bytes that the
 * sender may have sent since the channel opened. The receiver raises it as it processes messages.
 */
export class Channel {
  readonly number: number
  readonly port: ChannelPort
  /**
   * The peer's node ID, or for a client, the number by which the node addresses its replies. The
   * owner sets it when the channel opens.
   */
  id = 0
  /** The identity to which a client's quotas apply. It is empty for a member. */
  client = ""
  peerHello: Hello | undefined
  /** Whether the channel is in the link's round-robin queue. Only the link sets this. */
  isWaiting = false
  private cachedHello: Hello | undefined
  private readonly link: ChannelLink
  private readonly limits: Limits
  private state: "opening" | "open" | "closed" = "opening"
  private peerRole: Role = "member"
  private helloDue = true
  private goodbyeDue: Goodbye | undefined
  private readonly queue: SendQueue
  /** The cumulative frame bytes that were received, processed, and granted to the peer. */
  private received = 0
  private processed = 0
  private granted: number
  private readonly reassembly = new Reassembler()

  constructor(link: ChannelLink, number: number, port: ChannelPort) {
    this.link = link
    this.limits = link.limits
    this.number = number
    this.port = port
    this.queue = new SendQueue(this.limits)
    this.granted = this.limits.creditBytes
    link.schedule(this)
  }

  /** This side's hello, with the version that the link has negotiated. */
  get localHello(): Hello {
    const { version = LINK_VERSION } = this.session ?? {}
    return (this.cachedHello ??= { ...this.port.hello(this.peerHello), version })
  }
  get isOpen(): boolean {
    return this.state === "open"
  }
  get isClosed(): boolean {
    return this.state === "closed"
  }
  /** The peer's address, for logs and errors. */
  get remote(): string {
    return this.link.remote
  }
  get session(): LinkSession | undefined {
    return this.link.session
  }
  /** The members at both ends, if the link uses the unary transport. */
  get unary(): UnaryEndpoints | undefined {
    return this.link.unary
  }
  /** The size of the messages that are waiting for credit or for the link. */
  get queuedBytes(): number {
    return this.queue.bytes
  }
  /** The cumulative size of the frames that have consumed credit in each direction. */
  get traffic(): { readonly sentBytes: number; readonly receivedBytes: number } {
    return { sentBytes: this.queue.sent, receivedBytes: this.received }
  }
  /**
   * Whether a full batch is ready. The link sends such a batch immediately, so that the peer can
   * process it while this host produces the next.
   */
  get full(): boolean {
    return this.state === "open" && this.queue.full
  }

  /**
   * Queues a message, or drops it if the channel is closed.
   *
   * If the queue exceeds `linkQueueBytesMax`, the channel closes with `link_overrun`. Before that,
   * while the queue exceeds twice `creditBytes`, each reply is replaced by a small `link_overrun`
   * error, and the client retries the call once it has read the queued replies.
   */
  send(message: Message): void {
    if (this.state === "closed") return
    const { creditBytes, linkQueueBytesMax } = this.limits
    if (message.kind !== "reply" || this.queue.bytes <= 2 * creditBytes) this.queue.push(message)
    else if (message.tentative !== undefined) return mark("channel: tentative reply dropped")
    else {
      mark("channel: reply held back")
      const { kind, session, index } = message
      const detail = "reply queue for this client is full"
      this.queue.push({ kind, session, index, body: NO_BYTES, code: "link_overrun", detail })
    }
    const { bytes } = this.queue
    if (bytes <= linkQueueBytesMax) {
      if (!this.isWaiting || this.queue.full) this.link.schedule(this)
      return
    }
    mark("channel: overrun")
    const detail =
      `send queue overflow: ${bytes} bytes are waiting for ` +
      `flow-control credit (limit: ${linkQueueBytesMax})`
    this.close({ code: "link_overrun", detail }, false)
  }

  /** Opens another channel on the same link, regardless of which side dialed. */
  openSibling(port: ChannelPort): Channel {
    return this.link.open(port)
  }

  /** @param flush whether to send queued messages before the goodbye, as far as credit allows */
  close(goodbye: Goodbye, flush = true): void {
    this.end({ scope: "channel", by: "us", goodbye, text: formatGoodbye(goodbye) }, flush)
  }

  /** Marks all received frames as processed, which returns their credit to the peer. */
  release(): void {
    if (this.processed === this.received) return
    this.processed = this.received
    if (this.creditDue) this.link.schedule(this)
  }

  // Only the link calls the methods below.

  /** True if `next` has a frame to send now. */
  get ready(): boolean {
    if (this.helloDue || this.goodbyeDue !== undefined) return true
    return this.state !== "opening" && (this.creditDue || this.queue.ready)
  }

  /** Returns the next frame's content, or an encoded batch that is preceded by header space. */
  next(): FrameContent | EncodedBatch | undefined {
    const channel = this.number
    if (this.helloDue) {
      this.helloDue = false
      return { kind: "open", channel, hello: this.localHello }
    }
    if (this.state === "opening") return undefined
    const out = this.queue.next(channel)
    if (out !== undefined) return out
    if (this.goodbyeDue !== undefined) {
      const goodbye = this.goodbyeDue
      this.goodbyeDue = undefined
      this.queue.clear()
      return { kind: "goodbye", channel, goodbye }
    }
    return this.creditDue ? { kind: "messages", channel, messages: [] } : undefined
  }

  /** Returns the credit to piggyback on the next frame, or 0 if no update is due. */
  takeCredit(): number {
    if (!this.creditDue) return 0
    this.granted = this.processed + this.limits.creditBytes
    return this.granted
  }

  /** Records that a frame that consumes credit was sent. */
  onSent(frameBytes: number): void {
    this.queue.sent += frameBytes
  }

  // The next three methods return a description of the violation if the peer's frame is invalid.

  onCredit(credit: number): string | undefined {
    const { granted } = this.queue
    if (credit < granted) return `flow-control credit decreased from ${granted} to ${credit}`
    this.queue.granted = credit
    this.link.schedule(this)
    return undefined
  }

  onOpen(peerHello: Hello): string | undefined {
    if (this.state === "closed") return undefined
    if (this.peerHello !== undefined) return "channel was opened twice"
    this.peerHello = peerHello
    const { localHello } = this
    const rejection: Goodbye | undefined =
      peerHello.node === 0 && localHello.node === 0
        ? { code: "wrong_group", detail: "both peers are clients; connect to a node instead" }
        : this.port.check(peerHello, this)
    if (rejection !== undefined) {
      this.close(rejection, false)
      return undefined
    }
    this.peerRole = getPeerRole(localHello, peerHello)
    this.state = "open"
    this.port.onOpen(this, peerHello)
    this.link.schedule(this)
    return undefined
  }

  onMessages(
    content: Extract<FrameContent, { readonly kind: "messages" | "fragment" }>,
    frameBytes: number
  ): string | undefined {
    if (this.state === "closed") return undefined
    if (this.state !== "open") return "messages received before the channel was open"
    if (costsCredit(content)) this.received += frameBytes
    if (this.received > this.granted) {
      return `flow-control credit exceeded: ${this.received} bytes (granted: ${this.granted})`
    }
    const messages = content.kind === "messages" ? content.messages : this.reassemble(content)
    if (typeof messages === "string") return messages
    if (content.kind === "fragment") this.port.onFragment?.(this, content.bytes.length)
    for (const { kind } of messages) {
      if (SENDER_ROLE[kind] !== this.peerRole)
        return `unexpected "${kind}" message from a ${this.peerRole}`
    }
    for (const message of messages) {
      this.port.receive(this, message)
      // `receive` may have closed the channel.
      if (this.isClosed) return undefined
    }
    return undefined
  }

  /** Ends the channel. It sends a goodbye only if this side is closing it and the link stays up. */
  end(end: LinkEnd, flush: boolean): void {
    if (this.state === "closed") return
    // Messages cannot be flushed unless both hellos have been exchanged.
    if (!flush || this.state === "opening" || this.helloDue) this.queue.clear()
    // A goodbye would be invalid if the peer has never learned that this channel exists.
    const isKnown = !this.helloDue || this.peerHello !== undefined
    if (isKnown && end.scope === "channel" && end.by === "us") this.goodbyeDue = end.goodbye
    this.helloDue = false
    this.state = "closed"
    this.reassembly.clear()
    this.link.forget(this)
    if (this.goodbyeDue !== undefined) this.link.schedule(this)
    this.port.onClose(this, end)
  }

  /** Returns the message that a fragment completes, if any, or a description of a violation. */
  private reassemble(fragment: {
    readonly bytes: Uint8Array
    readonly left: number
  }): ReadonlyArray<Message> | string {
    const { bodyBytesMax } = this.limits
    // A reply's status needs no term, because one that accompanies a body fits the metadata limit.
    const bytesMax = bodyBytesMax + METADATA_BYTES_MAX + IDENTITY_BYTES_MAX + ENVELOPE_BYTES_MAX
    const envelope = this.reassembly.take(fragment.bytes, fragment.left, bytesMax)
    if (envelope === undefined) return []
    if (typeof envelope === "string") return envelope
    const message = decodeMessage(envelope, 0, envelope.length, { bodyBytesMax, copy: false })
    return message === undefined ? "reassembled envelope is malformed" : [message]
  }

  private get creditDue(): boolean {
    const { creditBytes } = this.limits
    const freedBytes = this.processed + creditBytes - this.granted
    return this.state === "open" && freedBytes >= creditBytes / CREDIT_SHARE
  }
}

const getPeerRole = (local: Hello, peer: Hello): Role => {
  if (local.transfer) return "transfer channel"
  if (peer.node === 0) return "client"
  return local.node === 0 ? "node" : "member"
}

export const formatGoodbye = ({ code, detail }: Goodbye): string => `${code}: ${detail}`

/**
 * Returns true if an authenticated host sent a frame that no correct host sends. An on-path
 * attacker cannot cause that, because a forged record only ends the connection.
 */
export const isPeerViolation = (
  { session }: Pick<Channel, "session">,
  { scope, by, goodbye }: LinkEnd
): boolean => {
  const closedLocally = scope === "link" && by === "us" && session?.peerKey !== undefined
  return closedLocally && goodbye?.code === "malformed"
}
