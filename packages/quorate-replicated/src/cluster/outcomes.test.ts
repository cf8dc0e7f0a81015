import { create, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "vitest"
import { LIMITS } from "../../../../src/base/limits.ts"
import { RejectedError, toFailure } from "../errors.ts"
import { ResponseBatchSchema } from "../gen/replicated/v1/replicated_pb.ts"
import { encodeOutcome, fitResponse } from "./outcomes.ts"

it("fitResponse asks for a retry of the refusals that do not fit in one message", () => {
  const failure = toFailure(new RejectedError("€".repeat(5_000), 409, "x".repeat(16_000)))
  const failed = encodeOutcome({ kind: "refused", failure })
  const executed = encodeOutcome({ kind: "executed", index: 7 })
  const fitted = fitResponse([...Array(100).fill(failed), executed])
  expect([fitted[0], fitted[99]!.case, fitted[100]]).toEqual([failed, "notLeader", executed])
  const responses = fitted.map((outcome) => ({ outcome }))
  const bytes = toBinary(ResponseBatchSchema, create(ResponseBatchSchema, { responses }))
  expect(bytes.length).toBeLessThan(LIMITS.bodyBytesMax)
})
