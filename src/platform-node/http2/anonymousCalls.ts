/** Adapts a node's methods to Connect handlers, for standard Connect, gRPC and gRPC-Web clients. */
import { type DescMethod, fromBinary, toBinary } from "@bufbuild/protobuf"
import { ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect"
import { codeFromString } from "@connectrpc/connect/protocol-connect"
import * as Stream from "effect/Stream"
import type { ErrorCode } from "../../base/errorCode.ts"
import { LIMITS } from "../../base/limits.ts"
import { encodeMetadata } from "../../base/metadata.ts"
import type { CallPort } from "../../client/callTypes.ts"
import { readStreams } from "../../runtime/client/streamCalls.ts"
import type { UnaryHandler, UnaryReply } from "../../runtime/transport/Transport.ts"
import { parseTraceparent } from "../../wire/traceContext.ts"
import { HEADER, toConnectCode } from "./connectCode.ts"

/** Maps a code to the closest Connect code, and includes the exact code in a header. */
export const toConnectError = (code: ErrorCode, detail = code as string): ConnectError =>
  new ConnectError(detail, codeFromString(toConnectCode(code).name), { [HEADER.code]: code })

export const makeUnaryRoute =
  (method: DescMethod, calls: UnaryHandler) =>
  async (request: never, context: HandlerContext): Promise<unknown> => {
    const reply = await new Promise<UnaryReply>((resolve, reject) => {
      const { signal } = context
      const body = toBinary(method.input, request)
      const deadlineMs = Math.max(0, Math.floor(context.timeoutMs() ?? 0))
      const cancel = calls.unary({ ...toUnaryCall(method, context), body, deadlineMs }, resolve)
      const stop = (): void => {
        cancel()
        reject(signal.reason)
      }
      if (signal.aborted) stop()
      else signal.addEventListener("abort", stop, { once: true })
    })
    if (reply.code !== undefined) throw toConnectError(reply.code, reply.detail)
    return fromBinary(method.output, reply.body)
  }

/** The placeholder node ID in a call whose only target is this node. */
const LOCAL_NODE = 0

/** Serves a streaming method by reading this node's stream like a Quorate client would. */
export const makeStreamRoute =
  (method: DescMethod, calls: UnaryHandler) =>
  (request: never, context: HandlerContext): AsyncIterable<unknown> => {
    const call = toUnaryCall(method, context)
    const body = toBinary(method.input, request)
    const items = readStreams(makeCallPort(calls, call), {
      name: call.method,
      method: LOCAL_NODE,
      call: "rpc",
      targets: [LOCAL_NODE],
      body: () => body,
      decode: (item) => fromBinary(method.output, item),
      timeoutMs: LIMITS.callTimeoutMs
    })
    const messages = items.pipe(
      Stream.map(({ message }) => message),
      Stream.mapError(({ code, detail }) => toConnectError(code, detail))
    )
    return untilAborted(context.signal, Stream.toAsyncIterable(messages))
  }

const makeCallPort = (
  calls: UnaryHandler,
  call: ReturnType<typeof toUnaryCall>
): Pick<CallPort, "start"> => ({
  start: ({ body, timeoutMs, decode, done }) =>
    calls.unary(
      { ...call, body: body(LOCAL_NODE)!, deadlineMs: timeoutMs },
      ({ code, detail = "", body: reply }) => {
        // There is only one target, so its first reply is the result.
        if (code === undefined) done({ ok: true, value: decode(reply) as never })
        else done({ ok: false, code, detail, needed: 1, received: 0, outcomes: [] })
      }
    )
})

/**
 * Ends the iteration when the client disconnects. Connect would not end it, because Connect may be
 * waiting for a write to that client, which will never complete.
 */
const untilAborted = <A>(signal: AbortSignal, items: AsyncIterable<A>): AsyncIterable<A> => ({
  [Symbol.asyncIterator]: () => {
    const iterator = items[Symbol.asyncIterator]()
    const end = (): void => void iterator.return?.()
    if (signal.aborted) end()
    else signal.addEventListener("abort", end, { once: true })
    return iterator
  }
})

/** The context key for the caller's address; see `UnaryCall`. */
export const CALLER_ADDRESS = createContextKey("")

const toUnaryCall = ({ parent, name }: DescMethod, { requestHeader, values }: HandlerContext) => ({
  method: `${parent.typeName}/${name}`,
  address: values.get(CALLER_ADDRESS),
  ids: undefined,
  trace: parseTraceparent(requestHeader.get("traceparent")),
  metadata: extractMetadata(requestHeader)
})

/** Headers that belong to HTTP, Connect, gRPC or tracing rather than to the application. */
const TRANSPORT_HEADER =
  /^(:|accept|connect-|connection$|content-|grpc-|host$|te$|trace|user-agent$)/
/** Credentials are excluded because metadata can reach all members, including Byzantine ones. */
const CREDENTIAL_HEADER = /^(authorization|cookie|proxy-authorization)$/
/** Encodes the application's headers as call metadata, or drops all if they exceed the limit. */
const extractMetadata = (headers: Headers): Uint8Array | undefined => {
  const applicationHeaders = [...headers].filter(
    ([name]) => !TRANSPORT_HEADER.test(name) && !CREDENTIAL_HEADER.test(name)
  )
  const metadata = encodeMetadata(Object.fromEntries(applicationHeaders))
  const fits = metadata.length > 0 && metadata.length <= LIMITS.metadataBytesMax
  return fits ? metadata : undefined
}
