/** Generators of random frames, and a reference encoder that uses protobuf-es. */
import { create, toBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import { FrameSchema, GoodbyeSchema, HelloSchema } from "../../../gen/quorate/v1/link_pb.ts"
import type { Frame } from "../../../src/wire/frame.ts"
import {
  arbCounter,
  arbGoodbye,
  arbHello,
  arbMessage,
  arbUint32,
  toProtobuf,
  toWireCode
} from "./messages.ts"

const channel = arbCounter(1)
const anyChannel = fc.oneof(channel, fc.constant(0))
const hello = fc.record({ versions: fc.array(fc.integer({ min: 1, max: 300 }), { maxLength: 3 }) })

const arbPlaintextFrame: fc.Arbitrary<Frame> = fc.record({
  sequence: arbCounter(1),
  credit: fc.constant(0),
  content: fc.oneof(
    fc.record({ kind: fc.constant("handshake" as const), hello }),
    fc.record({ kind: fc.constant("open" as const), channel, hello: arbHello }),
    fc.record({ kind: fc.constant("goodbye" as const), channel: anyChannel, goodbye: arbGoodbye }),
    fc.record({
      kind: fc.constant("fragment" as const),
      channel,
      bytes: fc.uint8Array({ minLength: 1, maxLength: 300 }),
      left: arbUint32
    }),
    fc.record({
      kind: fc.constant("messages" as const),
      channel,
      messages: fc.array(arbMessage, { maxLength: 8 })
    })
  )
})

/** A random frame. Only frames that belong to a channel carry credit. */
export const arbFrame: fc.Arbitrary<Frame> = fc
  .tuple(arbPlaintextFrame, arbCounter(0))
  .map(([plain, credit]) => {
    const { content } = plain
    const ofLink = !("channel" in content) || content.channel === 0
    return { ...plain, credit: ofLink ? 0 : credit }
  })

export const encodeFrameProtobuf = ({ sequence, credit, content }: Frame): Uint8Array =>
  toBinary(
    FrameSchema,
    create(FrameSchema, {
      sequence: BigInt(sequence),
      credit: BigInt(credit),
      channel: BigInt("channel" in content ? content.channel : 0),
      ...(content.kind === "fragment"
        ? { fragment: content.bytes, fragmentLeft: content.left }
        : {}),
      ...(content.kind === "messages" ? { envelopes: content.messages.map(toProtobuf) } : {}),
      ...(content.kind === "goodbye"
        ? {
            goodbye: create(GoodbyeSchema, {
              code: toWireCode(content.goodbye.code),
              detail: content.goodbye.detail,
              groupFileDiffers: content.goodbye.groupFileDiffers === true
            })
          }
        : {}),
      ...(content.kind === "handshake" ? { hello: { versions: [...content.hello.versions] } } : {}),
      ...(content.kind === "open"
        ? {
            open: create(HelloSchema, {
              ...content.hello,
              expiryWatermarkMs: BigInt(content.hello.expiryWatermarkMs),
              receivedSequence: BigInt(content.hello.receivedSequence),
              clockMs: BigInt(content.hello.clockMs)
            })
          }
        : {})
    })
  )
