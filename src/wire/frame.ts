/**
 * Encodes and decodes `quorate.v1.Frame` and `quorate.v1.Packet`.
 *
 * A frame belongs either to one channel or to the link itself. A packet carries a frame, or part of
 * a TLS stream. Like the envelope codec, these codecs are handwritten because they run for all
 * traffic.
 */
import { assert } from "../base/assert.ts"
import { Reader, Writer } from "../base/binary.ts"
import { concatAll } from "../base/bytes.ts"
import { LIMITS, type Limits } from "../base/limits.ts"
import type { Packet } from "../base/ports.ts"
import { WrappingWriter } from "../base/wrappingWriter.ts"
import { decodeHello, encodeHello, type Hello } from "./channelHello.ts"
import { appendMessage, type DecodeOptions, decodeMessage } from "./envelope.ts"
import { decodeGoodbye, encodeGoodbye, type Goodbye } from "./goodbye.ts"
import { decodeLinkHello, encodeLinkHello, type LinkHello } from "./linkHello.ts"
import type { Message } from "./messages/message.ts"

/** The channel number that addresses the link itself. Real channels are numbered from 1. */
export const LINK_CHANNEL = 0

/**
 * A frame's content. A frame with an empty message list only updates the flow-control credit, or
 * acts as a keepalive.
 */
export type FrameContent =
  | { readonly kind: "handshake"; readonly hello: LinkHello }
  | { readonly kind: "open"; readonly channel: number; readonly hello: Hello }
  | {
      readonly kind: "messages"
      readonly channel: number
      readonly messages: ReadonlyArray<Message>
    }
  | {
      readonly kind: "fragment"
      readonly channel: number
      readonly bytes: Uint8Array
      /** The number of bytes of the fragmented message that later frames will carry. */
      readonly left: number
    }
  | { readonly kind: "goodbye"; readonly channel: number; readonly goodbye: Goodbye }

export interface Frame {
  /** The frame's position in its direction of the connection, starting at 1. */
  readonly sequence: number
  /**
   * The flow-control credit: the total number of bytes that this frame's sender is willing to
   * receive on the channel, counted from when the channel opened. 0 leaves the credit unchanged.
   */
  readonly credit: number
  readonly content: FrameContent
}

/** Protobuf tags: field number * 8 + wire type. */
const TAG = {
  sequence: 0x08,
  channel: 0x10,
  credit: 0x18,
  envelope: 0x22,
  open: 0x2a,
  goodbye: 0x32,
  fragment: 0x3a,
  fragmentLeft: 0x40,
  hello: 0x4a
} as const
const FIELD_MAX = 9
/** The fields of which a frame may contain only one. */
const CONTENT_TAGS: ReadonlySet<number> = new Set([TAG.open, TAG.goodbye, TAG.fragment, TAG.hello])
export const ENVELOPE_TAG = TAG.envelope
/** The maximum encoded size of the sequence, channel and credit fields together. */
export const FRAME_HEADER_BYTES_MAX = 27

const scratch = new WrappingWriter(1024)

/** An encoded frame in which large values are referenced instead of copied. */
export type FrameParts = ReadonlyArray<Uint8Array>

export const encodeFrame = (frame: Frame): Uint8Array => {
  const parts = encodeFrameParts(frame)
  return parts.length === 1 ? parts[0]! : concatAll(parts)
}

export const encodeFrameParts = ({ sequence, credit, content }: Frame): FrameParts => {
  const channel = "channel" in content ? content.channel : LINK_CHANNEL
  scratch.clear()
  scratch.reserve(FRAME_HEADER_BYTES_MAX)
  writeHeader(scratch, sequence, channel, credit)
  switch (content.kind) {
    case "handshake":
      writeBytesField(TAG.hello, encodeLinkHello(content.hello))
      break
    case "open":
      writeBytesField(TAG.open, encodeHello(content.hello))
      break
    case "goodbye":
      writeBytesField(TAG.goodbye, encodeGoodbye(content.goodbye))
      break
    case "fragment":
      writeBytesField(TAG.fragment, content.bytes)
      if (content.left === 0) break
      scratch.reserve(9)
      scratch.byte(TAG.fragmentLeft)
      scratch.uint(content.left)
      break
    case "messages":
      for (const message of content.messages) appendMessage(scratch, TAG.envelope, message)
  }
  return scratch.takeParts()
}

/** Encodes a frame with one message, leaving `FRAME_HEADER_BYTES_MAX` bytes for its header. */
export const encodeMessageParts = (message: Message): FrameParts => {
  scratch.clear()
  scratch.reserve(FRAME_HEADER_BYTES_MAX)
  scratch.skip(FRAME_HEADER_BYTES_MAX)
  appendMessage(scratch, TAG.envelope, message)
  return scratch.takeParts()
}

export const writeHeader = (
  writer: Writer,
  sequence: number,
  channel: number,
  credit: number
): void => {
  assert(sequence >= 1, "invalid frame sequence")
  writer.byte(TAG.sequence)
  writer.uint(sequence)
  if (channel === LINK_CHANNEL) return
  writer.byte(TAG.channel)
  writer.uint(channel)
  if (credit === 0) return
  writer.byte(TAG.credit)
  writer.uint(credit)
}

const writeBytesField = (tag: number, bytes: Uint8Array): void => {
  scratch.reserve(bytes.length + 5)
  scratch.byte(tag)
  scratch.block(bytes)
}

/**
 * Decodes a frame, or returns `undefined` if any part of it is malformed. Do not modify `bytes`
 * afterward, because messages may hold views of it (see {@link decodeMessage}).
 *
 * @param channels the open channels. The messages of any other channel are omitted without being
 * decoded, because no budget would cover that work.
 */
export const decodeFrame = (
  bytes: Uint8Array,
  limits: Limits = LIMITS,
  channels?: ReadonlyMap<number, unknown>
): Frame | undefined => {
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  let sequence = 0
  let channel = LINK_CHANNEL
  let credit = 0
  let left = 0
  let blocks: Map<number, Uint8Array> | undefined
  let hasMessages = false
  while (reader.hasMore) {
    const tag = reader.tag()
    if (tag === TAG.envelope) {
      hasMessages = true
      reader.skip(tag & 7)
    } else if (tag === TAG.sequence) sequence = reader.uint()
    else if (tag === TAG.channel) channel = reader.uint()
    else if (tag === TAG.credit) credit = reader.uint()
    else if (tag === TAG.fragmentLeft) left = reader.uint32()
    else if (tag >>> 3 > FIELD_MAX) reader.skip(tag & 7)
    else if (!CONTENT_TAGS.has(tag) || blocks?.has(tag) === true) reader.fail()
    else {
      blocks ??= new Map()
      blocks.set(tag, reader.view(reader.blockLength(bytes.length)))
    }
  }
  if (!reader.ok || sequence === 0 || (channel === LINK_CHANNEL && credit > 0)) return undefined
  if (left > 0 && blocks?.has(TAG.fragment) !== true) return undefined
  if (hasMessages && (channel === LINK_CHANNEL || blocks !== undefined)) return undefined
  const isWanted = hasMessages && channels?.has(channel) !== false
  const messages = isWanted ? readMessages(reader, limits) : []
  const content: FrameContent | undefined = blocks
    ? decodeContent(channel, blocks, left)
    : messages && { kind: "messages", channel, messages }
  return content && { sequence, credit, content }
}

const decodeContent = (
  channel: number,
  blocks: ReadonlyMap<number, Uint8Array>,
  left: number
): FrameContent | undefined => {
  if (blocks.size !== 1) return undefined
  const goodbye = blocks.get(TAG.goodbye)
  if (goodbye !== undefined) {
    const decoded = decodeGoodbye(goodbye)
    return decoded && { kind: "goodbye", channel, goodbye: decoded }
  }
  const hello = blocks.get(TAG.hello)
  if (hello !== undefined) {
    const decoded = channel === LINK_CHANNEL ? decodeLinkHello(hello) : undefined
    return decoded && { kind: "handshake", hello: decoded }
  }
  if (channel === LINK_CHANNEL) return undefined
  const open = blocks.get(TAG.open)
  if (open !== undefined) {
    const decoded = decodeHello(open)
    return decoded && { kind: "open", channel, hello: decoded }
  }
  const fragment = blocks.get(TAG.fragment)!
  return fragment.length === 0 ? undefined : { kind: "fragment", channel, bytes: fragment, left }
}

/** Reads a well-formed frame again, and decodes its envelopes. */
const readMessages = (reader: Reader, { bodyBytesMax }: Limits): Array<Message> | undefined => {
  const options: DecodeOptions = { bodyBytesMax, copy: false }
  const messages: Array<Message> = []
  for (reader.at = 0; reader.hasMore;) {
    const tag = reader.tag()
    if (tag !== TAG.envelope) {
      reader.skip(tag & 7)
      continue
    }
    const length = reader.blockLength(reader.bytes.length)
    const message = decodeMessage(reader.bytes, reader.at, reader.at + length, options)
    if (message === undefined) return undefined
    messages.push(message)
    reader.at += length
  }
  return messages
}

// ---------------------------------------------------------------- packets

/** Protobuf tags: field number * 8 + wire type. */
export const PACKET_FRAME_FIELD = 0x0a
/** The maximum number of bytes that a packet adds to its frame. */
export const PACKET_EXTRA_BYTES_MAX = 6

/** Tells a TLS alert or handshake record from a frame, whose first byte is a field's tag. */
export const isTlsRecord = (bytes: Uint8Array): boolean => bytes[0] === 0x15 || bytes[0] === 0x16

const writer = /* @__PURE__ */ new Writer(1024)

export const encodePacket = ({ frame }: Packet): Uint8Array => {
  writer.clear()
  writer.reserve(frame.length + PACKET_EXTRA_BYTES_MAX)
  writer.byte(PACKET_FRAME_FIELD)
  writer.block(frame)
  return writer.take()
}

/** Returns `undefined` if the packet is malformed. Unknown and trailing fields are not allowed. */
export const decodePacket = (bytes: Uint8Array): Packet | undefined => {
  if (bytes.length === 0) return { frame: bytes }
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  if (reader.byte() !== PACKET_FRAME_FIELD) return undefined
  const frame = reader.view(reader.blockLength(bytes.length))
  return reader.ok && !reader.hasMore ? { frame } : undefined
}
