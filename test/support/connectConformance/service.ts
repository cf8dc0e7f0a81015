/**
 * The service of the Connect conformance suite, written with Quorate's public API only. Each
 * request defines its own response, and the response describes the request that the handler saw.
 */
import { create, type DescMessage, type MessageShape } from "@bufbuild/protobuf"
import { anyPack } from "@bufbuild/protobuf/wkt"
import { type Code, ConnectError } from "@connectrpc/connect"
import { Effect, Stream } from "effect"
import { HandlerError, Service } from "quorate"
import * as pb from "./gen/connectrpc/conformance/v1/service_pb.ts"

interface Methods {
  readonly unary: Service.Unary<pb.UnaryRequest, pb.UnaryResponse>
  readonly idempotentUnary: Service.Unary<pb.IdempotentUnaryRequest, pb.IdempotentUnaryResponse>
  readonly serverStream: Service.Streaming<pb.ServerStreamRequest, pb.ServerStreamResponse>
}
/** The generator skips services without Quorate's options, so this class is written by hand. */
class Conformance extends Service.make<Conformance, Methods, object>()(pb.ConformanceService) {}

type Context = Pick<Service.UnaryContext<Methods, "unary">, "call" | "metadata" | "response">
type RequestInfo = pb.ConformancePayload_RequestInfo
const RequestInfoSchema = pb.ConformancePayload_RequestInfoSchema

const describeRequest = <Desc extends DescMessage>(
  schema: Desc,
  { message, metadata, call: { timeoutMs } }: Context & { readonly message: MessageShape<Desc> }
): RequestInfo =>
  create(RequestInfoSchema, {
    requestHeaders: Object.entries(metadata).map(([name, value]) => ({ name, value: [value] })),
    requests: [anyPack(schema, message)],
    ...(timeoutMs !== undefined && { timeoutMs: BigInt(Math.floor(timeoutMs)) })
  })

const setHeaders = (
  { response }: Context,
  definition: pb.UnaryResponseDefinition | pb.StreamResponseDefinition | undefined
): void => {
  for (const { name, value } of definition?.responseHeaders ?? [])
    for (const one of value) response.header(name, one)
  for (const { name, value } of definition?.responseTrailers ?? [])
    for (const one of value) response.trailer(name, one)
}

/** @param info is appended to the details if no response message has carried it */
const makeError = ({ code, message = "", details }: pb.Error, info?: RequestInfo): HandlerError => {
  const error = new ConnectError(message, code as number as Code)
  error.details = details.map(({ typeUrl, value }) => ({ type: typeUrl.split("/").at(-1)!, value }))
  if (info !== undefined) error.details.push({ desc: RequestInfoSchema, value: info })
  return HandlerError.from(error)
}

// biome-ignore lint/nursery/noJsRestrictedProperties: the suite's requests specify these delays
const delay = (ms: number): Effect.Effect<void> => (ms > 0 ? Effect.sleep(ms) : Effect.void)

const respond = Effect.fnUntraced(function* (
  context: Context & { readonly message: pb.UnaryRequest | pb.IdempotentUnaryRequest },
  requestInfo: RequestInfo
) {
  const { responseDefinition } = context.message
  const { response, responseDelayMs = 0 } = responseDefinition ?? {}
  setHeaders(context, responseDefinition)
  yield* delay(responseDelayMs)
  if (response?.case === "error") return yield* makeError(response.value, requestInfo)
  return { payload: { requestInfo, ...(response?.value && { data: response.value }) } }
})

export const ConformanceProtocol = Conformance.protocol({
  unary: (context) =>
    Effect.map(respond(context, describeRequest(pb.UnaryRequestSchema, context)), context.reply),

  idempotentUnary: (context) =>
    Effect.map(
      respond(context, describeRequest(pb.IdempotentUnaryRequestSchema, context)),
      context.reply
    ),

  serverStream: (context) => {
    const { responseDefinition } = context.message
    const { responseData = [], responseDelayMs = 0, error } = responseDefinition ?? {}
    const requestInfo = describeRequest(pb.ServerStreamRequestSchema, context)
    setHeaders(context, responseDefinition)
    const end = error && makeError(error, responseData.length === 0 ? requestInfo : undefined)
    return Stream.fromIterable(responseData).pipe(
      Stream.mapEffect((data, i) =>
        Effect.as(delay(responseDelayMs), { payload: { data, ...(i === 0 && { requestInfo }) } })
      ),
      Stream.concat(end === undefined ? Stream.empty : Stream.fail(end))
    )
  }
})
