import { DurationSchema, StringValueSchema } from "@bufbuild/protobuf/wkt"
import { describe, expect, it } from "vitest"
import { METADATA_BYTES_MAX } from "../base/metadata.ts"
import {
  addResponse,
  encodeDetail,
  encodeStatus,
  findDetails,
  ResponseBuilder,
  readStatus,
  toCode
} from "./status.ts"

describe("ResponseBuilder", () => {
  it("adds headers and trailers to a failure's status, and keeps repeated names", () => {
    const response = new ResponseBuilder()
    expect(addResponse(undefined, response)).toBeUndefined()
    response.header("X-A", "1")
    response.header("x-a", "")
    response.trailer("x-b-bin", "AP8")
    expect(readStatus(addResponse(encodeStatus({ code: "data_loss" }), response))).toEqual({
      code: "data_loss",
      details: [],
      headers: [
        ["x-a", "1"],
        ["x-a", ""]
      ],
      trailers: [["x-b-bin", "AP8"]]
    })
  })

  it.each([
    ["Content-Type", "a", "reserved"],
    ["grpc-status", "0", "reserved"],
    ["connect-content-encoding", "a", "reserved"],
    ["trailer-x", "a", "reserved"],
    ["transfer-encoding", "a", "reserved"],
    ["quorate-took-effect", "no", "reserved"],
    [":status", "200", "only letters"],
    ["", "a", "only letters"],
    ["x-a", "a\r\nx-b: b", "printable ASCII"],
    ["x-a", "ä", "printable ASCII"]
  ])("rejects %j with the value %j, as does a receiver", (name, value, problem) => {
    expect(() => new ResponseBuilder().header(name, value)).toThrow(problem)
    expect(() => new ResponseBuilder().trailer(name, value)).toThrow(problem)
    expect(readStatus(encodeStatus({ headers: [[name, value]] })).headers).toEqual([])
  })

  it.each([0, 200, 4_000])("stays within its limit with values of %i bytes", (length) => {
    const response = new ResponseBuilder()
    const fill = () => {
      for (;;) response.trailer("x", "a".repeat(length))
    }
    expect(fill).toThrow(/too large: \d+ bytes \(limit: 4096\)/)
    expect(addResponse(undefined, response)!.length).toBeLessThanOrEqual(METADATA_BYTES_MAX)
  })
})

it("toCode uses the status only for a handler's failure, and tolerates invalid bytes", () => {
  const status = encodeStatus({ code: "not_found" })
  expect(toCode("handler_failed", status)).toBe("not_found")
  expect(toCode("too_large", status)).toBe("resource_exhausted")
  for (const invalid of [undefined, Uint8Array.of(8, 17), Uint8Array.of(0x12, 9)])
    expect(toCode("handler_failed", invalid)).toBe("unknown")
})

it("findDetails skips details of other types and details that fail to decode", () => {
  const details = [
    encodeDetail({ desc: DurationSchema, value: {} }),
    { type: StringValueSchema.typeName, value: Uint8Array.of(0x0a, 9) },
    encodeDetail({ desc: StringValueSchema, value: { value: "a" } })
  ]
  expect(findDetails(details, StringValueSchema).map(({ value }) => value)).toEqual(["a"])
})
