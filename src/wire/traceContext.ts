/**
 * The trace of a call as 25 bytes: the id of the trace (16), the id of the previous span (8), and
 * flags (1). @source https://www.w3.org/TR/trace-context, "traceparent"
 */
import { fromHex, toHex } from "../base/bytes.ts"
import { TRACE_BYTES } from "./messages/message.ts"

const SPAN_AT = 16
const FLAGS_AT = 24
const SAMPLED = 1
/** Later versions may append fields. */
const TRACEPARENT = /^(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/

/** False for traces that are not sampled, and for invalid ids, which have only zeros. */
export const isTraced = (context: Uint8Array): boolean =>
  context.length === TRACE_BYTES &&
  (context[FLAGS_AT]! & SAMPLED) !== 0 &&
  isId(context, 0, SPAN_AT) &&
  isId(context, SPAN_AT, FLAGS_AT)

const isId = (context: Uint8Array, from: number, to: number): boolean => {
  for (let i = from; i < to; i++) if (context[i] !== 0) return true
  return false
}

export const getTraceId = (context: Uint8Array): string => toHex(context.subarray(0, SPAN_AT))
export const getSpanId = (context: Uint8Array): string => toHex(context.subarray(SPAN_AT, FLAGS_AT))

/** The context of a sampled span. `undefined`: its ids do not have the form of W3C. */
export const encodeTraceContext = (ids: {
  readonly traceId: string
  readonly spanId: string
}): Uint8Array | undefined => {
  const { traceId, spanId } = ids
  if (traceId.length !== 2 * SPAN_AT || spanId.length !== 2 * (FLAGS_AT - SPAN_AT)) return undefined
  return parseContext(`${traceId}${spanId}01`)
}

export const formatTraceparent = (context: Uint8Array): string =>
  `00-${getTraceId(context)}-${getSpanId(context)}-${toHex(context.subarray(FLAGS_AT))}`

/** `undefined`: the header is malformed, or the call is not traced. */
export const parseTraceparent = (header: unknown): Uint8Array | undefined => {
  if (typeof header !== "string") return undefined
  const found = TRACEPARENT.exec(header)
  if (found === null || (header.startsWith("00-") && found[4] !== undefined)) return undefined
  return parseContext(`${found[1]}${found[2]}${found[3]}`)
}

const parseContext = (hex: string): Uint8Array | undefined => {
  const context = fromHex(hex)
  return context !== undefined && isTraced(context) ? context : undefined
}
