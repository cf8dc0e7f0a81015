/**
 * Implements the `Connection` under a link. It is a Connect stream of `quorate.v1.Packet` messages,
 * over HTTP/2 or a plain TCP socket.
 *
 * This module frames messages itself, because all traffic between hosts passes through it and
 * connect-node costs several times as much per message. The bytes conform to the Connect protocol,
 * so the peer can use any Connect library. Until the link is authenticated, messages are limited to
 * the size of a handshake frame.
 * @source https://connectrpc.com/docs/protocol, "Streaming RPCs"
 */
import type { Http2Stream } from "node:http2"
import { constants } from "node:http2"
import type { Socket } from "node:net"
import type { Duplex } from "node:stream"
import { LARGE_BYTES_MIN, releaseBytes } from "../../base/buffers.ts"
import { ByteAccumulator } from "../../base/byteAccumulator.ts"
import { sumLengths } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import {
  type Connection,
  type ConnectionEvents,
  HANDSHAKE_FRAME_BYTES_MAX,
  HANDSHAKE_FRAMES_MAX,
  type Packet
} from "../../base/ports.ts"
import { decodePacket, PACKET_EXTRA_BYTES_MAX, PACKET_FRAME_FIELD } from "../../wire/frame.ts"
import { recordLargeFrame } from "./bufferCollector.ts"
import { formatHttp2Code, formatNetworkError, isNetworkError } from "./http2Sessions.ts"

export const LINK_PATH = "/quorate.v1.Peer/Link"
export const LINK_CONTENT_TYPE = "application/connect+proto"

/** The size of the flags byte and the length that precede each Connect message. */
const PREFIX_BYTES = 5
const FLAG_END = 2
/** The maximum size of an end-of-stream message, which may contain an error. */
const END_BYTES_MAX = 65_536
const END_OF_STREAM = Buffer.from([FLAG_END, 0, 0, 0, 2, 0x7b, 0x7d])

export interface FrameStreamOptions {
  /** True on the server side of an HTTP/2 stream, which must send an end-of-stream message. */
  readonly isServer: boolean
  readonly remote: string
  readonly limits: Limits
  /** Returns why the session ended, if known. It takes precedence over the stream's own reason. */
  readonly getCloseReason?: () => string | undefined
  /** Called once, with `true` after the handshake or with `false` if the stream ends first. */
  readonly onHandshakeEnd?: (done: boolean) => void
  /** Called when the peer violates the link protocol. */
  readonly onProtocolError: (reason: string) => void
}

type Stream = (Http2Stream & Duplex) | Socket

export class FrameStream implements Connection {
  readonly remote: string
  /** The event handlers, which the caller must set before the next event loop iteration. */
  events: ConnectionEvents | undefined
  private readonly stream: Stream
  private readonly options: FrameStreamOptions
  private readonly reader: MessageReader
  private closing = false
  private isDraining = false
  private isEnded = false
  private isHandshakeSettled = false
  /** The number of bytes that the peer may still send before it is authenticated. */
  private allowance: number
  /** The first recorded reason for closing, which is passed to `onClose`. */
  private closeReason: string | undefined

  constructor(stream: Stream, options: FrameStreamOptions) {
    this.stream = stream
    this.options = options
    this.remote = options.remote
    const reader = new MessageReader({
      bytesMax: HANDSHAKE_FRAME_BYTES_MAX + PACKET_EXTRA_BYTES_MAX,
      onMessage: (flags, bytes, release) => this.onMessage(flags, bytes, release),
      onTooLarge: (bytes) => this.fail(`message is too large: ${bytes} bytes`)
    })
    this.reader = reader
    this.allowance = HANDSHAKE_FRAMES_MAX * HANDSHAKE_FRAME_BYTES_MAX
    stream.on("data", (chunk: Uint8Array) => {
      reader.push(chunk)
      // Count afterward, because a chunk can contain the end of the handshake and what follows it.
      this.allowance -= chunk.length
      if (this.allowance >= 0) return
      this.fail("too much data before the handshake completed")
      // A link that has already failed would otherwise keep reading while it closes.
      stream.destroy()
    })
    const ended = (text: string): void => this.end(options.getCloseReason?.() ?? text)
    stream.on("end", () => ended("the peer ended the stream"))
    stream.on("error", (error: Error) => {
      const text = formatNetworkError(error)
      if (isNetworkError(error)) ended(text)
      else this.end(text)
    })
    stream.on("close", () => ended(describeClose(stream)))
  }

  get backlogBytes(): number {
    return this.stream.writableLength
  }

  /** A queued slice of Node's pool would keep 64 KiB alive, which `backlogBytes` does not count. */
  private get allocate(): Allocator {
    return this.backlogBytes === 0 ? Buffer.allocUnsafe : Buffer.allocUnsafeSlow
  }

  send({ frame }: Packet): void {
    if (frame.length > COPIED_BYTES_MAX) return this.sendParts([frame])
    if (this.closing || this.isEnded) return
    this.stream.write(encodeMessage(this.allocate, frame.length, frame), this.onWritten)
  }

  sendParts(parts: ReadonlyArray<Uint8Array>): void {
    if (this.closing || this.isEnded) return
    const { stream, onWritten } = this
    stream.cork()
    stream.write(encodeMessage(this.allocate, sumLengths(parts)))
    for (const part of parts) stream.write(part, onWritten)
    stream.uncork()
    recordLargeFrame(sumLengths(parts))
  }

  markAuthenticated(): void {
    this.allowance = Number.POSITIVE_INFINITY
    this.settleHandshake(true)
    this.readDirectly()
    this.reader.bytesMax = this.options.limits.batchBytesMax + PACKET_EXTRA_BYTES_MAX
  }

  /**
   * Takes the chunks that a flowing stream would emit at once. `Readable` would otherwise schedule
   * a task after each chunk, only to ask a source that never stopped reading to resume.
   */
  private readDirectly(): void {
    const { stream, reader } = this
    const push = stream.push.bind(stream)
    stream.push = (chunk: Uint8Array | null) => {
      if (chunk === null || stream.readableLength > 0) return push(chunk)
      reader.push(chunk)
      return true
    }
  }

  close(): void {
    if (this.closing) return
    this.closing = true
    this.setReason("closed locally")
    const { stream } = this
    if (stream.destroyed) return
    // If the peer stops reading, the stream would otherwise last as long as the connection.
    const closeTimer = setTimeout(() => stream.destroy(), this.options.limits.shutdownMs)
    stream.once("close", () => clearTimeout(closeTimer))
    if (this.options.isServer) {
      // Reset the stream afterward, because the rest of the request will never be read.
      stream.end(END_OF_STREAM, () => reset(stream, constants.NGHTTP2_NO_ERROR))
    } else stream.end()
  }

  private setReason(reason: string): void {
    this.closeReason ??= reason
  }

  /** Notifies the link that the session no longer accepts new streams. */
  notifyDraining(reason: string): void {
    if (this.isDraining || this.isEnded) return
    this.isDraining = true
    this.events?.onGoAway(reason)
  }

  /** Aborts the stream because the peer has violated the link protocol. */
  fail(reason: string): void {
    if (this.isEnded) return
    this.setReason(reason)
    this.options.onProtocolError(reason)
    reset(this.stream, constants.NGHTTP2_PROTOCOL_ERROR)
    this.end(reason)
  }

  private readonly onWritten = (): void => {
    if (this.stream.writableLength > 0 || this.closing || this.isEnded) return
    this.events?.onDrain()
  }

  private onMessage(flags: number, bytes: Uint8Array, release?: () => void): void {
    if (this.isEnded) return
    if (flags === FLAG_END && !this.options.isServer) return this.end(describeEndOfStream(bytes))
    if (flags !== 0) return this.fail(`unexpected message flags ${flags}`)
    if (bytes.length >= LARGE_BYTES_MIN) recordLargeFrame(bytes.length)
    const packet = decodePacket(bytes)
    if (packet === undefined) this.fail("malformed Packet message")
    else this.events?.onPacket(packet, release)
  }

  private settleHandshake(succeeded: boolean): void {
    if (this.isHandshakeSettled) return
    this.isHandshakeSettled = true
    this.options.onHandshakeEnd?.(succeeded)
  }

  private end(reason: string): void {
    if (this.isEnded) return
    this.isEnded = true
    this.settleHandshake(false)
    this.setReason(reason)
    this.close()
    this.events?.onClose(this.closeReason ?? reason)
  }
}

/** Aborts a stream. Over HTTP/2, the peer receives `code`. */
const reset = (stream: Stream, code: number): void => {
  if ("rstCode" in stream) stream.close(code)
  else stream.destroy()
}

const describeClose = (stream: Stream): string =>
  "rstCode" in stream && stream.rstCode !== constants.NGHTTP2_NO_ERROR
    ? `the stream was reset (${formatHttp2Code(stream.rstCode)})`
    : "the stream was closed"

/**
 * The largest frame that is copied into one buffer with its prefix. Larger frames are written
 * without a copy. Each copy allocates an array buffer, and V8 runs a full garbage collection after
 * every 64 MiB of those, which costs far more than the copying itself.
 */
const COPIED_BYTES_MAX = 4_000

type Allocator = (bytes: number) => Buffer

/** Encodes a packet with its Connect prefix. Without `frame`, it stops before the frame. */
const encodeMessage = (allocate: Allocator, frameBytes: number, frame?: Uint8Array): Uint8Array => {
  const lengthBytes = getVarintSize(frameBytes)
  const length = 1 + lengthBytes + frameBytes
  const bytes = allocate(PREFIX_BYTES + (frame ? length : 1 + lengthBytes))
  bytes[0] = 0
  bytes.writeUInt32BE(length, 1)
  bytes[PREFIX_BYTES] = PACKET_FRAME_FIELD
  let at = PREFIX_BYTES + 1
  for (let rest = frameBytes; ; rest >>>= 7) {
    if (rest < 0x80) {
      bytes[at++] = rest
      break
    }
    bytes[at++] = (rest & 0x7f) | 0x80
  }
  if (frame === undefined) return bytes
  bytes.set(frame, at)
  return bytes
}

const getVarintSize = (value: number): number => {
  let bytes = 1
  for (let rest = value; rest >= 0x80; rest >>>= 7) bytes++
  return bytes
}

const describeEndOfStream = (bytes: Uint8Array): string => {
  try {
    const end: unknown = JSON.parse(Buffer.from(bytes).toString("utf8"))
    const { error } = end as { error?: { code?: unknown; message?: unknown } }
    if (error === undefined) return "the peer ended the stream"
    return `the peer ended the stream: ${error.code}: ${error.message ?? ""}`
  } catch {
    return "the peer ended the stream with a malformed end-of-stream message"
  }
}

interface MessageReaderOptions {
  /** The initial size limit. {@link MessageReader.bytesMax} may be raised later. */
  readonly bytesMax: number
  readonly onMessage: (flags: number, bytes: Uint8Array, release?: () => void) => void
  readonly onTooLarge: (bytes: number) => void
}

/**
 * Splits a byte stream into Connect messages.
 *
 * A message that is small relative to its chunk is copied. The node may keep a message for a long
 * time, and a view would keep the whole chunk from being collected. Memory grows with the bytes
 * that have arrived rather than with the declared length, so a peer cannot force a large allocation
 * by sending only a prefix.
 */
class MessageReader {
  bytesMax: number
  private readonly options: MessageReaderOptions
  private readonly prefix = new Uint8Array(PREFIX_BYTES)
  private prefixBytes = 0
  /** The bytes received so far of the current message, whose total size is `length`. */
  private readonly bytes = new ByteAccumulator(4, true)
  private length = 0
  private hasFailed = false

  constructor(options: MessageReaderOptions) {
    this.options = options
    this.bytesMax = options.bytesMax
  }

  push(chunk: Uint8Array): void {
    for (let at = 0; !this.hasFailed;) {
      if (this.prefixBytes < PREFIX_BYTES) {
        while (this.prefixBytes < PREFIX_BYTES && at < chunk.length) {
          this.prefix[this.prefixBytes++] = chunk[at++]!
        }
        if (this.prefixBytes < PREFIX_BYTES || !this.readPrefix()) return
      }
      const part = Math.min(this.length - this.bytes.length, chunk.length - at)
      const arrived = new Uint8Array(chunk.buffer, chunk.byteOffset + at, part)
      at += part
      const useView = part === this.length && 4 * part >= chunk.buffer.byteLength
      if (!useView) this.bytes.add(arrived, this.length)
      if (!useView && this.bytes.length < this.length) return
      this.prefixBytes = 0
      if (useView) this.options.onMessage(this.prefix[0]!, arrived)
      else this.deliverCopy(this.bytes.take())
    }
  }

  private deliverCopy(bytes: Uint8Array): void {
    const release = bytes.length < LARGE_BYTES_MIN ? undefined : () => releaseBytes(bytes)
    this.options.onMessage(this.prefix[0]!, bytes, release)
  }

  private readPrefix(): boolean {
    const { prefix } = this
    this.length = ((prefix[1]! << 24) | (prefix[2]! << 16) | (prefix[3]! << 8) | prefix[4]!) >>> 0
    const bytesMax = prefix[0] === FLAG_END ? END_BYTES_MAX : this.bytesMax
    if (this.length <= bytesMax) return true
    this.hasFailed = true
    this.options.onTooLarge(this.length)
    return false
  }
}
