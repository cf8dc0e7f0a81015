import { describe, expect, it } from "vitest"
import {
  encodeTraceContext,
  getSpanId,
  getTraceId,
  isTraced,
  parseTraceparent
} from "./traceContext.ts"

const [traceId, spanId] = ["0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"]
const HEADER = `00-${traceId}-${spanId}-01`

describe("trace context", () => {
  it("is parsed from the traceparent header", () => {
    const context = parseTraceparent(HEADER)!
    expect(context).toHaveLength(25)
    expect([getTraceId(context), getSpanId(context)]).toEqual([traceId, spanId])
    expect(context).toEqual(encodeTraceContext({ traceId, spanId }))
  })

  it("parses the known fields of a traceparent header with a later version", () => {
    expect(parseTraceparent(`cc-${traceId}-${spanId}-03-what-comes-later`)?.[24]).toBe(3)
  })

  it.each([
    `00-${traceId}-${spanId}-00`,
    `00-${"0".repeat(32)}-${spanId}-01`,
    `00-${traceId}-${"0".repeat(16)}-01`,
    `ff-${traceId}-${spanId}-01`,
    `00-${traceId.toUpperCase()}-${spanId}-01`,
    `00-${traceId}-${spanId}-01-more`,
    `00-${traceId}-${spanId}`,
    "",
    undefined,
    [HEADER, HEADER]
  ])("ignores the invalid or unsampled traceparent header %j", (header) => {
    expect(parseTraceparent(header)).toBeUndefined()
  })

  it("rejects IDs that W3C Trace Context does not allow, and a context of the wrong length", () => {
    expect(encodeTraceContext({ traceId: "span-1", spanId })).toBeUndefined()
    expect(encodeTraceContext({ traceId: "0".repeat(32), spanId })).toBeUndefined()
    expect(isTraced(new Uint8Array(24).fill(1))).toBe(false)
  })
})
