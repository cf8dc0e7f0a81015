/**
 * Checks the link protocol on one stream (a simulated TCP connection).
 *
 * The protocol multiplexes numbered channels over the stream, and limits each channel by credit:
 * the total number of bytes that the receiver allows the sender to send. The checker verifies frame
 * order, flow control, FIFO delivery on each channel, and the reasons for closing. It does its own
 * bookkeeping instead of trusting the state of either side.
 */
import { bytesEqual } from "../../base/bytes.ts"
import { Fifo } from "../../base/fifo.ts"
import type { Limits } from "../../base/limits.ts"
import type { Packet } from "../../base/ports.ts"
import type { LinkEnd } from "../../link/channel.ts"
import { isControl } from "../../link/sendQueue.ts"
import { encodeMessage } from "../../wire/envelope.ts"
import { decodeFrame, type Frame } from "../../wire/frame.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Message } from "../../wire/messages/message.ts"
import type { Fail } from "../linearizability/propertyViolation.ts"
import type { Side, SimStream } from "../simulator/network/simStream.ts"

export interface StreamCheckerOptions {
  readonly limits: Limits
  readonly name: string
  readonly nowMs: () => number
  readonly fail: Fail
}

/** Messages that one side has sent on a channel, and the other side has not received. */
interface InFlight {
  readonly messages: Fifo<Uint8Array>
  /**
   * Control messages, such as progress reports, by {@link toControlKey}. A control message replaces
   * earlier ones with the same key, so only the newest has to arrive.
   */
  readonly control: Map<string, Array<Uint8Array>>
}

/** The frames that one side has sent. */
interface Direction {
  sequence: number
  /** Bytes sent, by channel. */
  readonly sent: Map<number, number>
  /** Credit that the other side has granted, by channel. */
  readonly granted: Map<number, number>
}

const makeDirection = (): Direction => ({
  sequence: 0,
  sent: new Map(),
  granted: new Map()
})

/**
 * The close reasons that accuse the peer of violating the protocol. Both sides run correct code, so
 * these reasons indicate a bug unless the simulator has tampered with the stream.
 */
const FAULT_CODES: ReadonlySet<string> = new Set(["malformed", "too_large", "unauthenticated"])

export class StreamChecker {
  private readonly options: StreamCheckerOptions
  private readonly directions = [makeDirection(), makeDirection()] as const
  private readonly frames = new WeakMap<Packet, Frame>()
  private readonly inFlight = new Map<string, InFlight>()
  /** The number of open channels at each side. */
  private readonly channels: [number, number] = [0, 0]
  private readonly idleSinceMs: [number, number]
  stream: SimStream | undefined

  constructor(options: StreamCheckerOptions) {
    this.options = options
    const now = options.nowMs()
    this.idleSinceMs = [now, now]
  }

  /** Checks the frame's sequence number, and that its sender respects flow control. */
  onPacketSent(from: Side, packet: Packet): void {
    const { limits } = this.options
    if (this.stream?.tampered !== false) return
    const frame = decodeFrame(packet.frame, limits)
    if (frame === undefined) return this.fail("a sent frame cannot be decoded")
    this.frames.set(packet, frame)
    const direction = this.directions[from]
    if (frame.sequence !== ++direction.sequence)
      this.fail(`frame ${frame.sequence} was sent out of order`)
    const { content, credit } = frame
    if (credit > 0 && "channel" in content) this.checkCredit(from, content.channel, credit)
    if (content.kind === "goodbye") return this.checkGoodbye(content.goodbye)
    const hasData = content.kind === "messages" && !content.messages.every(isControl)
    if (!hasData && content.kind !== "fragment") return
    const { channel } = content
    const bytes = packet.frame.length
    const sum = (direction.sent.get(channel) ?? 0) + bytes
    direction.sent.set(channel, sum)
    const granted = direction.granted.get(channel) ?? limits.creditBytes
    if (sum > granted)
      this.fail(
        `credit: ${sum} bytes were sent on channel ${channel}, but only ${granted} were granted`
      )
  }

  /**
   * Checks that a receiver grants at most `creditBytes` beyond what its peer has already sent. A
   * larger grant would let the peer exceed the bound on the receiver's memory.
   */
  private checkCredit(from: Side, channel: number, credit: number): void {
    const received = this.directions[from === 0 ? 1 : 0].sent.get(channel) ?? 0
    const limit = received + this.options.limits.creditBytes
    if (credit > limit) this.fail(`credit: ${credit} bytes were granted (limit: ${limit})`)
  }

  /** Records the credit that an unmodified packet grants to its receiver. */
  onPacketArrived(to: Side, packet: Packet): void {
    const frame = this.frames.get(packet)
    if (frame === undefined) return
    if (frame.credit > 0 && "channel" in frame.content)
      this.directions[to].granted.set(frame.content.channel, frame.credit)
  }

  onOpened(side: Side): void {
    this.channels[side]++
  }

  onClosed(side: Side, wasOpen: boolean, { by, goodbye }: LinkEnd): void {
    if (wasOpen) this.channels[side]--
    // A link is also in use while its dialer retries a channel that the peer has rejected.
    if (wasOpen || (side === 0 && by === "peer")) this.idleSinceMs[side] = this.options.nowMs()
    if (goodbye === undefined || by === "peer") return
    if (
      goodbye.detail.startsWith("connection timed out") &&
      this.stream?.hasHeldPackets(side) === true
    )
      this.fail("closed as idle although received packets were still queued")
    this.checkGoodbye(goodbye)
  }

  private checkGoodbye({ code, detail }: Goodbye): void {
    if (!FAULT_CODES.has(code) || this.stream?.tampered !== false) return
    this.fail(
      `closed with a protocol error although the stream was not tampered with: ${code}: ${detail}`
    )
  }

  /** Records a message as in flight on a channel, and returns its encoded size in bytes. */
  onSent(from: Side, channel: number, message: Message): number {
    const inFlight = this.getInFlight(from, channel)
    const bytes = encodeMessage(message)
    if (isControl(message)) {
      const key = toControlKey(message)
      inFlight.control.set(key, [...(inFlight.control.get(key) ?? []), bytes])
    } else inFlight.messages.push(bytes)
    return bytes.length
  }

  /**
   * Checks a delivered message. Ordinary messages must arrive in order and without gaps. A control
   * message may be skipped, but must not arrive twice or after a newer message with the same key.
   */
  onReceived(to: Side, channel: number, message: Message): void {
    const inFlight = this.getInFlight(to === 0 ? 1 : 0, channel)
    const bytes = encodeMessage(message)
    const label = `${message.kind} on channel ${channel}`
    if (!isControl(message)) {
      const next = inFlight.messages.shift()
      if (next === undefined || !bytesEqual(next, bytes))
        this.fail(`FIFO: ${label} arrived out of order`)
      return
    }
    const waiting = inFlight.control.get(toControlKey(message)) ?? []
    const position = waiting.findIndex((one) => bytesEqual(one, bytes))
    if (position < 0) this.fail(`FIFO: ${label} is stale or was never sent`)
    else waiting.splice(0, position + 1)
  }

  /**
   * Checks that both sides close a link that has no channels. Call this periodically.
   * @param lateUntilMs the arrival of the last delayed packet, which may be opening a channel
   */
  checkIdle(lateUntilMs = 0): void {
    const { limits, nowMs } = this.options
    const { helloTimeoutMs, silenceMsMax, tickMs } = limits
    const { stream } = this
    if (stream === undefined) return
    for (const side of [0, 1] as const) {
      const end = stream.ends[side]
      if (end.isClosed || end.closing || end.events === undefined || this.channels[side] > 0)
        continue
      const idleMs = nowMs() - Math.max(this.idleSinceMs[side], lateUntilMs)
      if (idleMs > helloTimeoutMs + silenceMsMax + 4 * tickMs)
        this.fail(`still open without a channel after ${idleMs} ms`)
    }
  }

  private getInFlight(from: Side, channel: number): InFlight {
    const key = `${from} ${channel}`
    let inFlight = this.inFlight.get(key)
    if (inFlight === undefined) {
      inFlight = { messages: new Fifo(), control: new Map() }
      this.inFlight.set(key, inFlight)
    }
    return inFlight
  }

  private fail(reason: string): void {
    this.options.fail({ property: "internal", detail: `link ${this.options.name}: ${reason}` })
  }
}

const toControlKey = (message: Message): string => {
  const lane = "lane" in message ? message.lane : ""
  return `${message.kind} ${lane} ${"from" in message ? message.from : ""}`
}
