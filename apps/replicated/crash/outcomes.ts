/** How commands end, in messages. */
import { create } from "@bufbuild/protobuf"
import {
  FailureSchema,
  type Outcome as Told
} from "../../../gen/replicated/v1/replicated_quorate.ts"
import { toError, toFailure } from "../errors.ts"
import type { Outcome } from "../replica.ts"

export const decodeOutcome = (outcome: Told["outcome"]): Outcome => {
  if (outcome.case === "index") return { kind: "executed", index: Number(outcome.value) }
  if (outcome.case === "forgotten") return { kind: "forgotten" }
  if (outcome.case !== "failure") return { kind: "elsewhere" }
  return { kind: "failed", error: toError(outcome.value) }
}

export const encodeOutcome = (outcome: Outcome): Told["outcome"] => {
  if (outcome.kind === "executed") return { case: "index", value: BigInt(outcome.index) }
  if (outcome.kind !== "failed") return { case: outcome.kind, value: true }
  return { case: "failure", value: create(FailureSchema, toFailure(outcome.error)) }
}
