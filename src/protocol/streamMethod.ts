/**
 * Adapts a server-streaming handler to the long-poll calls with which clients read its stream. See
 * ./handlerStreams.ts.
 */

import { create, type DescMethod, fromBinary, toBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import {
  type ReadStreamRequest,
  ReadStreamRequest_Action,
  ReadStreamRequestSchema,
  ReadStreamResponseSchema
} from "../../gen/quorate/v1/stream_pb.ts"
import { LIMITS } from "../base/limits.ts"
import type { Codec, HandlerFunction, MethodSpec } from "../server/engine/types/protocol.ts"
import { ITEM_OVERHEAD_BYTES } from "../server/streamBuffer.ts"
import type { CallResponse } from "../wire/status.ts"
import { getCodec } from "./codec.ts"
import type { HandlerError } from "./HandlerError.ts"
import { HandlerStreams } from "./handlerStreams.ts"

/** A `ReadStreamRequest` in which the method's own request has been decoded. */
interface DecodedRead extends Omit<ReadStreamRequest, "request"> {
  readonly request: object | undefined
  readonly requestBytes: number
}
export type StreamResult =
  | Stream.Stream<object, HandlerError>
  | Effect.Effect<Stream.Stream<object, HandlerError>, HandlerError>

/** Wraps a streaming handler so that the engine can run it as an ordinary unary method. */
export const makeStreamMethod = (
  { input, output }: DescMethod,
  handler: HandlerFunction,
  findProofs?: MethodSpec["proofs"]
): Pick<
  MethodSpec,
  "input" | "output" | "handler" | "isLongPoll" | "continuesStream" | "streamHandler" | "proofs"
> => ({
  ...(findProofs && {
    proofs: ({ request }: { request?: object }) => (request ? findProofs(request) : [])
  }),
  isLongPoll: true,
  continuesStream: (body) => fromBinary(ReadStreamRequestSchema, body).request === undefined,
  streamHandler: handler,
  input: makeReadCodec(getCodec(input)),
  output: getCodec(ReadStreamResponseSchema),
  handler: (context: any) => {
    const { stream, received, action, request, requestBytes, deadlineMs }: DecodedRead =
      context.message
    const {
      call: { client, account, isOperator },
      response
    } = context
    const start =
      request &&
      ((response: CallResponse) => {
        // The deadline of this call applies only to the first poll, not to the whole stream.
        const call = Object.create(context.call, { timeoutMs: { value: deadlineMs || undefined } })
        const result = handler({ ...context, message: request, call, response }) as StreamResult
        return Stream.isStream(result) ? Effect.succeed(result) : result
      })
    const encode = encodeItem(getCodec(output))
    const batch = Effect.flatMap(HandlerStreams, (streams) => {
      if (action === ReadStreamRequest_Action.KEEP_ALIVE)
        return Effect.succeed(streams.keepAlive({ stream, client }))
      if (action === ReadStreamRequest_Action.CLOSE)
        return Effect.succeed(streams.end({ stream, client }))
      const read = { stream, client, account, start, requestBytes, encode, response }
      return streams.read({ ...read, isOperator, received: Number(received) })
    })
    return Effect.map(batch, (items) =>
      items === "stopped" ? context.refuse.overloaded() : context.reply(items)
    )
  }
})

const makeReadCodec = (request: Codec): Codec => {
  const measure = (body: Uint8Array | undefined) => (body && request.measure?.(body)) ?? 0
  return {
    decode: (bytes) => {
      const read = fromBinary(ReadStreamRequestSchema, bytes)
      if (read.stream.length !== STREAM_ID_BYTES)
        throw new Error(
          `invalid stream ID: ${read.stream.length} bytes (expected ${STREAM_ID_BYTES})`
        )
      const requestBytes = bytes.length + measure(read.request)
      return { ...read, request: read.request && request.decode(read.request), requestBytes }
    },
    encode: (read) => toBinary(ReadStreamRequestSchema, create(ReadStreamRequestSchema, read)),
    measure: (bytes) => measure(fromBinary(ReadStreamRequestSchema, bytes).request)
  }
}

export const STREAM_ID_BYTES = 16

const encodeItem =
  (codec: Codec) =>
  (item: object): Uint8Array => {
    const bytes = codec.encode(item)
    const bytesMax = LIMITS.bodyBytesMax - ITEM_OVERHEAD_BYTES
    if (bytes.length <= bytesMax) return bytes
    throw new Error(`stream item is too large: ${bytes.length} bytes (limit: ${bytesMax})`)
  }
