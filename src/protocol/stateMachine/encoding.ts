/** Converts between the calls of a replicated service and the bytes that a protocol orders. */
import type { DescMethod, MessageInitShape, MessageShape } from "@bufbuild/protobuf"
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt"
import { Code, ConnectError } from "@connectrpc/connect"
import type { Result } from "../../../gen/quorate/v1/application_pb.ts"
import {
  InvocationSchema,
  type Outcome,
  OutcomeSchema
} from "../../../gen/quorate/v1/invocation_pb.ts"
import { disown } from "../../base/wrappingWriter.ts"
import { getMethodId } from "../../wire/messages/message.ts"
import { encodeDetail } from "../../wire/status.ts"
import { getCodec } from "../codec.ts"

/** The error that a replicated method threw, with a tag for `Effect.catchTag`. */
export type MethodError = ConnectError & {
  /** Distinguishes it from a `CallError`. */
  readonly _tag: "ConnectError"
}

export const isRead = ({ idempotency }: DescMethod): boolean =>
  idempotency === MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS

const ids = new WeakMap<DescMethod, number>()
export const getId = (method: DescMethod): number => {
  let id = ids.get(method)
  if (id === undefined) ids.set(method, (id = getMethodId(formatMethod(method))))
  return id
}

export const formatMethod = ({ parent, name }: DescMethod): string => `${parent.typeName}/${name}`

/**
 * Encodes a call as the request of a protocol's `Submit` or `Read`. You need it only to use a
 * quorum policy of your own, or to script a test.
 *
 * @param options `isRelayed` withholds this client's operator status from the method
 * @example
 * ```ts
 * import { StateMachine } from "quorate"
 * import { Seats } from "./gen/seats/v1/seats_pb.ts"
 *
 * export const request = StateMachine.encodeCall(Seats.method.get, { seat: "A1" })
 * ```
 */
export const encodeCall = <Method extends DescMethod>(
  method: Method,
  request: MessageInitShape<Method["input"]>,
  options?: { readonly idempotencyKey?: string | undefined; readonly isRelayed?: boolean }
): { content: Uint8Array } => ({ content: disown(encodeInvocation(method, request, options)) })

/** A call wraps the result in place, so it must not reach code that may modify it. */
export const encodeInvocation = (
  ...[method, request, options]: Parameters<typeof encodeCall<DescMethod>>
): Uint8Array =>
  getCodec(InvocationSchema).encode({
    method: getId(method),
    request: getCodec(method.input).encode(request),
    idempotencyKey: options?.idempotencyKey ?? "",
    isRelayed: options?.isRelayed ?? false,
    name: method.name
  })

/**
 * Decodes the response of a protocol's `Submit` or `Read`.
 *
 * @throws the {@link MethodError} that the method threw
 */
export const decodeResult = <Method extends DescMethod>(
  method: Method,
  result: Pick<Result, "content">
): MessageShape<Method["output"]> => {
  const outcome = decodeOutcome(result)
  if (outcome.isPending)
    throw toMethodError({ ...outcome, code: Code.Unavailable, message: "no response yet" })
  if (outcome.code !== 0) throw toMethodError(outcome)
  return toResponse(method, outcome)
}

export const encodeOutcome = (outcome: MessageInitShape<typeof OutcomeSchema>): Uint8Array =>
  getCodec(OutcomeSchema).encode(outcome)

export const decodeOutcome = ({ content }: Pick<Result, "content">): Outcome =>
  getCodec(OutcomeSchema).decode(content) as Outcome

export const toResponse = <Method extends DescMethod>({ output }: Method, { response }: Outcome) =>
  getCodec(output).decode(response) as MessageShape<Method["output"]>

export const toMethodError = ({ code, message, details, metadata }: Outcome): MethodError => {
  const error = new ConnectError(message, code)
  error.details = details.map(({ type, value }) => ({ type, value }))
  for (let at = 1; at < metadata.length; at += 2)
    error.metadata.append(metadata[at - 1]!, metadata[at]!)
  return Object.assign(error, { _tag: "ConnectError" as const })
}

/** Bounds what the log and the reply cache keep for a failed call. */
export const ERROR_BYTES_MAX = 16_384

/**
 * Encodes an error as an outcome of at most `bytesMax` bytes. A larger error keeps only its code.
 *
 * @throws if its code or its details are invalid
 */
export const encodeError = (error: ConnectError, bytesMax = ERROR_BYTES_MAX): Uint8Array => {
  const { code, rawMessage: message, details, metadata } = error
  if (typeof Code[code] !== "string") throw new TypeError(`invalid error code: ${code}`)
  const content = encodeOutcome({
    code,
    message,
    details: details.map(encodeDetail),
    metadata: [...metadata].flat()
  })
  const limit = Math.min(bytesMax, ERROR_BYTES_MAX)
  if (content.length <= limit) return content
  const tooLarge = `error is too large: ${content.length} bytes (limit: ${limit})`
  return encodeOutcome({ code, message: tooLarge })
}
