/** Adapts a node's methods to Connect handlers, for standard Connect, gRPC and gRPC-Web clients. */

import { type DescMethod, fromBinary, toBinary } from "@bufbuild/protobuf"
import { Code, ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect"
import * as Stream from "effect/Stream"
import { UINT32_MAX } from "../../base/binary.ts"
import { encodeMetadata, METADATA_BYTES_MAX } from "../../base/metadata.ts"
import type { CallPort } from "../../client/callTypes.ts"
import { toAbortError } from "../../protocol/abortError.ts"
import { hasExtensions } from "../../protocol/codec.ts"
import { readStreams } from "../../runtime/client/streamCalls.ts"
import type { UnaryHandler, UnaryReply } from "../../runtime/transport/Transport.ts"
import { HEADER } from "../../wire/callHeaders.ts"
import { CALL_TIMEOUT_MS } from "../../wire/messages/message.ts"
import { parseTraceparent } from "../../wire/traceContext.ts"
import { copyHeaders, StreamResponse, toConnectError } from "./anonymousReplies.ts"

/** @param forwarded the lowercase names of the only headers that may become metadata */
export const makeUnaryRoute =
  (method: DescMethod, calls: UnaryHandler, forwarded?: ReadonlySet<string>) =>
  async (request: never, context: HandlerContext): Promise<unknown> => {
    const { signal } = context
    // The client may have given up while the router's interceptors were running.
    if (signal.aborted) throw toAbortError(signal, "no")
    const reply = await new Promise<UnaryReply>((resolve, reject) => {
      const body = toBinary(method.input, request)
      const deadlineMs = getTimeoutMs(context) ?? 0
      const cancel = calls.unary(
        { ...toUnaryCall(method, context, forwarded), body, deadlineMs },
        resolve
      )
      const stop = (): void => {
        cancel()
        reject(toAbortError(signal, "maybe"))
      }
      signal.addEventListener("abort", stop, { once: true })
    })
    copyHeaders(reply, context)
    if (reply.code !== undefined) throw toConnectError(reply.code, reply.detail, reply)
    return fromBinary(method.output, reply.body)
  }

/** The placeholder node ID in a call whose only target is this node. */
const LOCAL_NODE = 0

/** Serves a streaming method by reading this node's stream like a Quorate client would. */
export const makeStreamRoute =
  (method: DescMethod, calls: UnaryHandler, forwarded?: ReadonlySet<string>) =>
  (request: never, context: HandlerContext): AsyncIterable<unknown> => {
    const call = { ...toUnaryCall(method, context, forwarded), stream: context.signal }
    const body = toBinary(method.input, request)
    const response = new StreamResponse(context)
    const items = readStreams(makeCallPort(calls, call, response), {
      name: call.method,
      // The port ignores the method ID, because `call` names the method.
      method: 0,
      call: "rpc",
      targets: [LOCAL_NODE],
      body: () => body,
      decode: (item) => fromBinary(method.output, item),
      timeoutMs: CALL_TIMEOUT_MS,
      deadlineMs: Math.min(getTimeoutMs(context) ?? 0, UINT32_MAX)
    })
    const messages = items.pipe(
      Stream.map(({ message }) => message),
      Stream.mapError(({ reason, detail }) => response.toError(reason, detail))
    )
    return untilAborted(context.signal, Stream.toAsyncIterable(messages))
  }

const makeCallPort = (
  calls: UnaryHandler,
  call: ReturnType<typeof toUnaryCall>,
  response: StreamResponse
): Pick<CallPort, "start"> => ({
  start: ({ body, timeoutMs, decode, done }) =>
    calls.unary({ ...call, body: body(LOCAL_NODE)!, deadlineMs: timeoutMs }, (polled) => {
      const { code, detail = "", body: reply } = polled
      response.add(polled)
      const failure = { ok: false, needed: 1, received: 0, outcomes: [] } as const
      if (code !== undefined) return done({ ...failure, code, detail })
      // A handler can encode an item that exceeds the decoder's nesting limit, for example by
      // wrapping a caller's request. An exception here would escape into the node.
      let value: unknown
      try {
        value = decode(reply)
      } catch {
        return done({ ...failure, code: "internal", detail: "failed to decode a stream item" })
      }
      // There is only one target, so its first reply is the result.
      done({ ok: true, value: value as never })
    })
})

/**
 * Ends the iteration when the client disconnects. Connect would not end it, because Connect may be
 * waiting for a write to that client, which will never complete. The iteration then fails with the
 * signal's reason, such as an expired deadline, because Connect reports a normal end as success.
 */
const untilAborted = <A>(signal: AbortSignal, items: AsyncIterable<A>): AsyncIterable<A> => ({
  [Symbol.asyncIterator]: () => {
    const iterator = items[Symbol.asyncIterator]()
    const end = (): void => void iterator.return?.()
    if (signal.aborted) end()
    else signal.addEventListener("abort", end, { once: true })
    return {
      ...iterator,
      next: () =>
        iterator.next().finally(() => {
          if (signal.aborted) throw toAbortError(signal, "maybe")
        })
    }
  }
})

/** Returns the caller's remaining time, which is at least 1 ms because 0 stands for no timeout. */
const getTimeoutMs = (context: HandlerContext): number | undefined => {
  const timeoutMs = context.timeoutMs()
  return timeoutMs === undefined ? undefined : Math.max(1, Math.floor(timeoutMs))
}

/** The context key for the caller's address; see `UnaryCall`. */
export const CALLER_ADDRESS = createContextKey("")

const toUnaryCall = (
  method: DescMethod,
  context: HandlerContext,
  forwarded: ReadonlySet<string> | undefined
) => {
  checkEncoding(method, context)
  const { requestHeader, values } = context
  return {
    method: `${method.parent.typeName}/${method.name}`,
    address: values.get(CALLER_ADDRESS),
    isSingleNode: requestHeader.get(HEADER.singleNode) === "true",
    trace: parseTraceparent(requestHeader.get("traceparent")),
    metadata: extractMetadata(requestHeader, forwarded)
  }
}

/** JSON names an extension, and Connect silently drops a name that is not in its registry. */
const checkEncoding = ({ input, output }: DescMethod, context: HandlerContext): void => {
  const encoding =
    context.requestMethod === "GET"
      ? new URL(context.url).searchParams.get("encoding")
      : context.requestHeader.get("content-type")
  if (!/json/i.test(encoding ?? "")) return
  const extendable = [input, output].find((it) => hasExtensions(it))
  if (extendable === undefined) return
  const problem = `JSON would drop the extensions of ${extendable.typeName}`
  throw new ConnectError(`${problem}; use the binary encoding`, Code.Unimplemented)
}

/** Headers that belong to HTTP, Connect, gRPC or tracing rather than to the application. */
const TRANSPORT_HEADER = new RegExp(
  "^(:.*|connect-.*|grpc-.*|accept|accept-encoding|connection|content-(encoding|length|type)|" +
    "expect|host|http2-settings|keep-alive|proxy-connection|te|trace(parent|state)|trailer|" +
    `transfer-encoding|upgrade|user-agent|x-grpc-web|x-user-agent|${HEADER.singleNode})$`
)
/** Credentials are excluded because metadata can reach all members, including Byzantine ones. */
const CREDENTIAL_HEADER = /^(authorization|cookie|proxy-authorization)$/
/**
 * Encodes the application's headers as call metadata.
 *
 * @throws ConnectError if they exceed the limit
 */
export const extractMetadata = (
  headers: Headers,
  forwarded?: ReadonlySet<string>
): Uint8Array | undefined => {
  const applicationHeaders = [...headers].filter(
    ([name]) =>
      forwarded?.has(name) !== false &&
      !TRANSPORT_HEADER.test(name) &&
      !CREDENTIAL_HEADER.test(name)
  )
  const metadata = encodeMetadata(Object.fromEntries(applicationHeaders))
  if (metadata.length <= METADATA_BYTES_MAX) return metadata.length > 0 ? metadata : undefined
  throw new ConnectError(
    `request headers are too large: ${metadata.length} bytes (limit: ${METADATA_BYTES_MAX})`,
    Code.ResourceExhausted
  )
}
