/**
 * Emulates an ordered, bidirectional connection by sending each packet as a unary call.
 *
 * Both sides make calls. Because concurrent calls can arrive in any order, the receiver reorders
 * them by sequence number. It responds to a call only after delivering the packet, so the
 * limit on calls in flight provides backpressure. Any failed call closes the connection.
 *
 * The acceptor cannot call the dialer until the handshake has completed. The acceptor's first
 * packet, and any other packet before that point, therefore travels in the response to a handshake
 * call.
 */
import { NO_BYTES } from "../../base/bytes.ts"
import { mark } from "../../base/coverageMark.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import { Fifo } from "../../base/fifo.ts"
import type { Limits } from "../../base/limits.ts"
import {
  type Connection,
  type ConnectionEvents,
  HANDSHAKE_FRAME_BYTES_MAX,
  HANDSHAKE_FRAMES_MAX,
  type Packet
} from "../../base/ports.ts"
import {
  decodePacket,
  encodeFrame,
  encodePacket,
  isTlsRecord,
  LINK_CHANNEL,
  PACKET_EXTRA_BYTES_MAX
} from "../../wire/frame.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import {
  decodeLinkCall,
  encodeLinkCall,
  LINK_HEADER,
  type LinkCall,
  type ReceivedCall,
  type UnaryRoute
} from "./unaryHeaders.ts"

/** The maximum number of frames in flight on a unary link. Further frames wait. */
export const UNARY_IN_FLIGHT = 64

export interface LinkReply {
  readonly body: Uint8Array
  /** The error code, if the call failed. */
  readonly code?: ErrorCode
  readonly detail?: string
  /** Set if the call or its response was lost in transit, as opposed to rejected by the peer. */
  readonly lost?: true
}

export interface UnaryLinkOptions {
  readonly limits: Limits
  /** The peer's address, for logs and errors. */
  readonly remote: string
  /** The link's endpoints, where `from` is this side. */
  readonly route: UnaryRoute
  readonly isDialer: boolean
  readonly methodName: (method: MethodId) => string | undefined
  /** Makes a unary call. Calls `done` exactly once, and never synchronously. */
  readonly call: (call: LinkCall, done: (reply: LinkReply) => void) => void
  readonly onHandshakeDone?: () => void
  /** Called when the connection starts closing. It ends once its remaining calls have completed. */
  readonly onClosing?: () => void
  /** Runs a function asynchronously, after the current batch of work. */
  readonly defer: (run: () => void) => void
  /** Called exactly once, when the connection has ended. */
  readonly onEnd: () => void
}

type Responder = (reply: LinkReply) => void

/** An incoming call that is waiting for earlier frames to arrive. */
interface BufferedCall {
  readonly packet: Packet
  readonly isHandshake: boolean
  readonly respond: Responder
}

/** Disables batching and fragmentation, so that each phase message maps to exactly one call. */
export const toUnaryLimits = (limits: Limits): Limits => ({
  ...limits,
  batchEnvelopesTarget: 1,
  fragmentBytes: limits.bodyBytesMax,
  keepAliveMs: limits.unaryKeepAliveMs
})

export class UnaryLink implements Connection {
  readonly remote: string
  readonly unary: UnaryRoute
  /** The owner must set this before the first call arrives. */
  events: ConnectionEvents | undefined
  private readonly options: UnaryLinkOptions
  private readonly limits: Limits
  private state: "open" | "closing" | "over" = "open"
  /** Whether the handshake has completed. Only {@link markAuthenticated} sets this. */
  isAuthenticated = false
  /** The sequence number of the last frame that was passed to `send`. */
  private sent = 0
  /** Whether this side sends a TLS stream instead of frames. Its first packet decides. */
  private isEncrypted = false
  private readonly queue = new Fifo<{ readonly sequence: number; readonly packet: Packet }>()
  private inFlight = 0
  /** The sequence number of the last delivered frame. Calls after a gap are held in `waiting`. */
  private received = 0
  private readonly waiting = new Map<number, BufferedCall>()
  private waitingBytes = 0
  /** The acceptor's packets that must travel in responses to handshake calls. */
  private readonly replyPackets = new Fifo<Packet>()
  private readonly pendingHandshakes = new Fifo<Responder>()

  constructor(options: UnaryLinkOptions) {
    this.options = options
    this.limits = options.limits
    this.remote = options.remote
    this.unary = options.route
  }

  /** The largest body that the next call may have. */
  get bodyBytesMax(): number {
    const { batchBytesMax } = this.limits
    return (
      (this.isAuthenticated ? batchBytesMax : HANDSHAKE_FRAME_BYTES_MAX) + PACKET_EXTRA_BYTES_MAX
    )
  }

  get backlogBytes(): number {
    return this.full ? this.limits.backlogBytesMax : 0
  }

  send(packet: Packet): void {
    if (this.state !== "open") return
    this.sent++
    if (this.sent === 1) this.isEncrypted = isTlsRecord(packet.frame)
    if (!this.options.isDialer && (this.sent === 1 || !this.isAuthenticated)) {
      this.replyPackets.push(packet)
      this.replyToHandshake()
    } else {
      this.queue.push({ sequence: this.sent, packet })
      this.makeCalls()
    }
  }

  markAuthenticated(): void {
    this.isAuthenticated = true
    this.options.onHandshakeDone?.()
    this.replyToHandshake()
  }

  close(): void {
    if (this.state !== "open") return
    this.state = "closing"
    this.options.onClosing?.()
    this.rejectWaiting()
    this.options.defer(() => this.endIfIdle())
  }

  /** Handles a call from the peer, and calls `respond` exactly once. */
  handleCall(call: ReceivedCall, respond: Responder): void {
    const decoded = decodeLinkCall(call, this.limits)
    if (decoded === undefined) {
      return respond(makeErrorReply("malformed", "malformed frame in the request headers or body"))
    }
    const { sequence, packet } = decoded
    // A proxy may retry a call whose frame was already delivered.
    if (sequence <= this.received) return respond(OK_REPLY)
    if (this.state !== "open") return respond(CLOSED_REPLY)
    if (!this.isAuthenticated && sequence > HANDSHAKE_FRAMES_MAX) {
      const reason = `too many handshake calls (limit: ${HANDSHAKE_FRAMES_MAX})`
      return respond(makeErrorReply("resource_exhausted", reason))
    }
    if (sequence > this.received + UNARY_IN_FLIGHT) {
      const reason = `frame ${sequence} is too far ahead of frame ${this.received + 1}`
      return respond(
        makeErrorReply("resource_exhausted", `${reason} (limit: ${UNARY_IN_FLIGHT} in flight)`)
      )
    }
    const duplicate = this.waiting.get(sequence)
    if (duplicate !== undefined) {
      mark("unary link: duplicate frame")
      this.unbufferCall(sequence, duplicate)
      duplicate.respond(makeErrorReply("replaced", "replaced by a retry of the same call"))
    }
    const { linkQueueBytesMax } = this.limits
    if (this.waitingBytes + packet.frame.length > linkQueueBytesMax) {
      const reason = `too much out-of-order data is buffered (limit: ${linkQueueBytesMax} bytes)`
      return respond(makeErrorReply("resource_exhausted", reason))
    }
    if (sequence !== this.received + 1) mark("unary link: out of order")
    const isHandshake = call.headers[LINK_HEADER.call] === "handshake"
    this.bufferCall(sequence, { packet, isHandshake, respond })
    this.deliver()
  }

  /** Ends the connection without waiting for the calls in flight. */
  fail(reason: string): void {
    if (this.state !== "over") this.end(reason)
  }

  private get full(): boolean {
    return this.inFlight >= UNARY_IN_FLIGHT || this.queue.length > 0
  }

  private makeCalls(): void {
    while (this.inFlight < UNARY_IN_FLIGHT && this.state !== "over") {
      const next = this.queue.shift()
      if (next === undefined) return
      const { sequence, packet } = next
      const { route, methodName, limits } = this.options
      const { isEncrypted } = this
      const isHandshake = !this.isAuthenticated
      const options = { route, limits, sequence, methodName, isHandshake, isEncrypted }
      const call = encodeLinkCall(packet, options)
      this.inFlight++
      this.options.call(call, (reply) => this.handleReply(sequence, isHandshake, reply))
    }
  }

  private handleReply(sequence: number, isHandshake: boolean, reply: LinkReply): void {
    if (this.state === "over") return
    if (reply.code !== undefined) {
      // After the first packet, the connection may expect TLS records instead of a frame.
      const isRejection = isHandshake && sequence === 1 && reply.lost !== true
      if (isRejection) this.handleRejection(reply.code, reply.detail ?? "")
      return this.end(`unary call failed: ${reply.detail ?? reply.code}`)
    }
    const wasFull = this.full
    this.inFlight--
    const packet = isHandshake && reply.body.length > 0 ? decodePacket(reply.body) : undefined
    // The response to the dialer's nth handshake call carries the acceptor's nth packet.
    if (this.state === "open" && packet !== undefined && sequence > this.received) {
      this.bufferCall(sequence, { packet, isHandshake: false, respond: () => {} })
      this.deliver()
    }
    this.makeCalls()
    if (wasFull && !this.full && this.state === "open") this.events?.onDrain()
    this.endIfIdle()
  }

  /** Converts a rejected handshake into the goodbye frame that `LinkCore` would get on a stream. */
  private handleRejection(code: ErrorCode, detail: string): void {
    if (this.state !== "open") return
    const content = { kind: "goodbye", channel: LINK_CHANNEL, goodbye: { code, detail } } as const
    const frame = encodeFrame({ sequence: this.received + 1, credit: 0, content })
    this.events?.onPacket({ frame })
  }

  private bufferCall(sequence: number, call: BufferedCall): void {
    this.waiting.set(sequence, call)
    this.waitingBytes += call.packet.frame.length
  }
  private unbufferCall(sequence: number, call: BufferedCall): void {
    this.waiting.delete(sequence)
    this.waitingBytes -= call.packet.frame.length
  }

  /** Delivers all frames up to the next gap, and responds to their calls. */
  private deliver(): void {
    for (;;) {
      const next = this.waiting.get(this.received + 1)
      if (next === undefined || this.state !== "open") return
      this.unbufferCall(++this.received, next)
      const carriesReply = next.isHandshake && !this.options.isDialer
      if (carriesReply) this.pendingHandshakes.push(next.respond)
      this.events?.onPacket(next.packet)
      if (carriesReply) this.replyToHandshake()
      else next.respond(OK_REPLY)
    }
  }

  private replyToHandshake(): void {
    while (this.pendingHandshakes.length > 0) {
      const packet = this.replyPackets.shift()
      // The first response must carry the acceptor's first packet, but later ones may be empty.
      if (packet === undefined && (this.sent === 0 || !this.isAuthenticated)) return
      const respond = this.pendingHandshakes.shift()!
      respond(packet === undefined ? OK_REPLY : { body: encodePacket(packet) })
    }
  }

  private rejectWaiting(): void {
    while (this.pendingHandshakes.length > 0) this.pendingHandshakes.shift()!(CLOSED_REPLY)
    for (const [sequence, call] of this.waiting) {
      this.unbufferCall(sequence, call)
      call.respond(CLOSED_REPLY)
    }
  }

  private endIfIdle(): void {
    if (this.state !== "closing" || this.inFlight > 0 || this.queue.length > 0) return
    this.end("closed locally")
  }

  private end(reason: string): void {
    this.state = "over"
    this.queue.clear()
    this.rejectWaiting()
    this.options.onEnd()
    this.events?.onClose(reason)
  }
}

const OK_REPLY: LinkReply = { body: NO_BYTES }
const makeErrorReply = (code: ErrorCode, detail: string): LinkReply => ({
  body: NO_BYTES,
  code,
  detail
})
const CLOSED_REPLY = /* @__PURE__ */ makeErrorReply("not_ready", "link is closed; reconnect")
