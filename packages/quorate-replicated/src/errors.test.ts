import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "vitest"
import { CODES } from "../../../src/base/errorCode.ts"
import { declareErrors, OutcomeUnknownError, RejectedError, toError, toFailure } from "./errors.ts"
import { FailureSchema } from "./gen/replicated/v1/replicated_pb.ts"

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
    expect(toError(fromBinary(FailureSchema, bytes), {})).toMatchObject({ code, statusCode })
  }
})

it("instanceof recognizes the errors of another copy of the library and the service", async () => {
  const copy: typeof import("./errors.ts") = await import(`${"./errors.ts"}?copy`)
  expect(copy.RejectedError).not.toBe(RejectedError)
  class Full extends RejectedError {}
  class Reloaded extends copy.RejectedError {}
  class Foreign extends RejectedError {}
  class Undeclared extends RejectedError {}
  declareErrors("rooms", { Full })
  copy.declareErrors("rooms", { Full: Reloaded })
  declareErrors("seats", { Full: Foreign })
  const types = [RejectedError, Full, Foreign, Undeclared, OutcomeUnknownError]
  const typesOf = (value: unknown) => types.filter((type) => value instanceof type)
  expect(typesOf(new Reloaded("no"))).toEqual([RejectedError, Full])
  expect(typesOf(new copy.RejectedError("no"))).toEqual([RejectedError])
  expect(typesOf(new copy.OutcomeUnknownError("late"))).toEqual([OutcomeUnknownError])
  expect([null, "no", new Error("no")].flatMap(typesOf)).toEqual([])
})

it("a caller that lacks the error's class receives a RejectedError with its name", () => {
  class Full extends RejectedError {}
  const error = toError(toFailure(new Full("no", 409, [1]), { Full }), {})
  expect(error.constructor).toBe(RejectedError)
  expect(error).toMatchObject({ name: "Full", data: [1] })
})

it("declareErrors rejects a class that does not extend RejectedError", () => {
  expect(() => declareErrors("rooms", { Full: RangeError as never })).toThrow(
    'invalid "errors.Full": expected a subclass of RejectedError'
  )
})
