/**
 * Converts between W3C trace contexts and their 25-byte wire form: the trace ID (16 bytes), the
 * parent span ID (8) and the flags (1).
 * @source https://www.w3.org/TR/trace-context, "traceparent"
 */
import { fromHex, toHex } from "../base/bytes.ts"
import { TRACE_BYTES } from "./messages/message.ts"

const SPAN_AT = 16
const FLAGS_AT = 24
const SAMPLED = 1
/** Versions after 00 may append fields. */
const TRACEPARENT = /^(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/

/** Returns true if the trace is sampled and both IDs are valid, which means not all zeros. */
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

/** Encodes the context of a sampled span. Returns `undefined` if the IDs are not valid W3C IDs. */
export const encodeTraceContext = (ids: {
  readonly traceId: string
  readonly spanId: string
}): Uint8Array | undefined => {
  const { traceId, spanId } = ids
  if (traceId.length !== 2 * SPAN_AT || spanId.length !== 2 * (FLAGS_AT - SPAN_AT)) return undefined
  return parseContext(`${traceId}${spanId}01`)
}

/** Returns `undefined` if the header is missing or malformed, or if the trace is not sampled. */
export const parseTraceparent = (header: unknown): Uint8Array | undefined => {
  if (typeof header !== "string") return undefined
  const match = TRACEPARENT.exec(header)
  if (match === null || (header.startsWith("00-") && match[4] !== undefined)) return undefined
  return parseContext(`${match[1]}${match[2]}${match[3]}`)
}

const parseContext = (hex: string): Uint8Array | undefined => {
  const context = fromHex(hex)
  return context !== undefined && isTraced(context) ? context : undefined
}
