import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { FailureSchema } from "../../gen/replicated/v1/replicated_pb.ts"
import { CODES } from "../../src/base/errorCode.ts"
import { OutcomeUnknownError, RejectedError, toError, toFailure } from "./errors.ts"

it.each([
  [undefined, "aborted", 409],
  ["already_exists", "already_exists", 409],
  [403, "permission_denied", 403],
  [402, "failed_precondition", 402],
  [507, "resource_exhausted", 507]
] as const)(
  "RejectedError with %s has the code %s and the status %i",
  (given, code, statusCode) => {
    const error = new RejectedError("no", given)
    expect([String(error), error.code, error.statusCode]).toEqual([
      "RejectedError: no",
      code,
      statusCode
    ])
  }
)

it("RejectedError keeps its code and status on the way to another replica", () => {
  for (const given of [...CODES, 402, 422, 507]) {
    const sent = new RejectedError("no", given)
    const bytes = toBinary(FailureSchema, create(FailureSchema, toFailure(sent)))
    const { code, statusCode } = sent
    expect(toError(fromBinary(FailureSchema, bytes))).toMatchObject({ code, statusCode })
  }
})

it("the errors of a replicated service round-trip through their schemas", () => {
  const codec = Schema.toCodecJson(Schema.Union([RejectedError, OutcomeUnknownError]))
  for (const error of [new RejectedError("no", 402), new OutcomeUnknownError("timed out")]) {
    const decoded = Schema.decodeSync(codec)(Schema.encodeSync(codec)(error))
    const { constructor: type, message, code, statusCode } = error
    expect(decoded).toBeInstanceOf(type)
    expect(decoded).toMatchObject({ message, code, statusCode })
  }
})
