/** Serves the methods of services to plain clients: Connect, gRPC and gRPC-Web. */
import { type DescMethod, fromBinary, toBinary } from "@bufbuild/protobuf"
import { ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect"
import { codeFromString } from "@connectrpc/connect/protocol-connect"
import * as Stream from "effect/Stream"
import type { ErrorCode } from "../../base/errorCode.ts"
import { LIMITS } from "../../base/limits.ts"
import { encodeMetadata } from "../../base/metadata.ts"
import type { CallPort } from "../../client/callTypes.ts"
import { readStreams } from "../../runtime/client/streamCalls.ts"
import type { Calls, UnaryReply } from "../../runtime/transport/Transport.ts"
import { readTraceparent } from "../../wire/traceContext.ts"
import { connectCode, HEADER } from "./connectCode.ts"

/** Plain clients get the exact code in a header. */
export const connectError = (code: ErrorCode, detail = code as string): ConnectError =>
  new ConnectError(detail, codeFromString(connectCode(code).name), { [HEADER.code]: code })

export const unaryRoute =
  (method: DescMethod, calls: Calls) =>
  async (request: never, context: HandlerContext): Promise<unknown> => {
    const reply = await new Promise<UnaryReply>((resolve, reject) => {
      const { signal } = context
      const body = toBinary(method.input, request)
      const deadlineMs = Math.max(0, Math.floor(context.timeoutMs() ?? 0))
      const cancel = calls.unary({ ...callOf(method, context), body, deadlineMs }, resolve)
      const stop = (): void => {
        cancel()
        reject(signal.reason)
      }
      if (signal.aborted) stop()
      else signal.addEventListener("abort", stop, { once: true })
    })
    if (reply.code !== undefined) throw connectError(reply.code, reply.detail)
    return fromBinary(method.output, reply.body)
  }

/** The place of this node in a call that goes to no other. */
const HERE = 0

/** Reads the stream of this node as Quorate's clients do, and passes its items on. */
export const streamRoute =
  (method: DescMethod, calls: Calls) =>
  (request: never, context: HandlerContext): AsyncIterable<unknown> => {
    const call = callOf(method, context)
    const body = toBinary(method.input, request)
    const items = readStreams(portOf(calls, call), {
      name: call.method,
      method: HERE,
      call: "rpc",
      targets: [HERE],
      body: () => body,
      decode: (item) => fromBinary(method.output, item),
      deadlineMs: LIMITS.callTimeoutMs
    })
    const messages = items.pipe(
      Stream.map(({ message }) => message),
      Stream.mapError(({ code, detail }) => connectError(code, detail))
    )
    return until(context.signal, Stream.toAsyncIterable(messages))
  }

const portOf = (calls: Calls, call: ReturnType<typeof callOf>): Pick<CallPort, "start"> => ({
  start: ({ body, deadlineMs, decode, done }) =>
    calls.unary(
      { ...call, body: body(HERE)!, deadlineMs },
      ({ code, detail = "", body: reply }) => {
        // A reader takes the first reply as the answer.
        if (code === undefined) done({ ok: true, answer: decode(reply) as never })
        else done({ ok: false, code, detail, needed: 1, got: 0, outcomes: [] })
      }
    )
})

/** Ends the items when the client goes. A write to it may never end, so nobody else would. */
const until = <A>(signal: AbortSignal, items: AsyncIterable<A>): AsyncIterable<A> => ({
  [Symbol.asyncIterator]: () => {
    const iterator = items[Symbol.asyncIterator]()
    const end = (): void => void iterator.return?.()
    if (signal.aborted) end()
    else signal.addEventListener("abort", end, { once: true })
    return iterator
  }
})

/** The caller's address: see `UnaryCall`. */
export const ADDRESS = createContextKey("")

const callOf = ({ parent, name }: DescMethod, { requestHeader, values }: HandlerContext) => ({
  method: `${parent.typeName}/${name}`,
  address: values.get(ADDRESS),
  ids: undefined,
  trace: readTraceparent(requestHeader.get("traceparent")),
  metadata: metadataOf(requestHeader)
})

/** Headers that belong to HTTP, Connect, gRPC or a trace. */
const OF_TRANSPORT = /^(:|accept|connect-|connection$|content-|grpc-|host$|te$|trace|user-agent$)/
/** All members get the metadata of some calls, and one of them may be faulty. */
const SECRET = /^(authorization|cookie|proxy-authorization)$/
/** A plain client's own headers are the metadata of its call, if they all fit. */
const metadataOf = (headers: Headers): Uint8Array | undefined => {
  const own = [...headers].filter(([name]) => !OF_TRANSPORT.test(name) && !SECRET.test(name))
  const metadata = encodeMetadata(Object.fromEntries(own))
  const fits = metadata.length > 0 && metadata.length <= LIMITS.metadataBytesMax
  return fits ? metadata : undefined
}
