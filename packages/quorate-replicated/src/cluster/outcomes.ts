/** Converts forwarded commands and their outcomes to and from their Protobuf form. */
import { create } from "@bufbuild/protobuf"
import {
  type CommandBatch,
  type CommandResponse,
  FailureSchema,
  type ResponseBatch
} from "../gen/replicated/v1/replicated_quorate.ts"
import type { Outcome } from "../replica.ts"
import { measure } from "../state/stateSize.ts"
import type { Batch, BatchId } from "./forwarding.ts"

export const encodeBatch = ({ sender, sequence, requests }: Batch, respondTo: number) => ({
  sender,
  sequence: BigInt(sequence),
  respondTo,
  requests: requests.map((it) => {
    return { ...it, fencingToken: BigInt(it.fencingToken), sinceIndex: BigInt(it.sinceIndex) }
  })
})

export const decodeBatch = ({ sender, sequence, requests }: CommandBatch): Batch => ({
  sender,
  sequence: Number(sequence),
  requests: requests.map((it) => {
    return { ...it, fencingToken: Number(it.fencingToken), sinceIndex: Number(it.sinceIndex) }
  })
})

export const encodeResponses = (
  { sender, sequence }: BatchId,
  outcomes: ReadonlyArray<Outcome>
) => ({
  sender,
  sequence: BigInt(sequence),
  responses: fitResponse(outcomes.map(encodeOutcome)).map((outcome) => ({ outcome }))
})

export const decodeResponses = ({ responses }: ResponseBatch): ReadonlyArray<Outcome> =>
  responses.map(({ outcome }) => decodeOutcome(outcome))

const decodeOutcome = (outcome: CommandResponse["outcome"]): Outcome => {
  if (outcome.case === "index") return { kind: "executed", index: Number(outcome.value) }
  if (outcome.case === "expired") return { kind: "expired" }
  if (outcome.case !== "refusal") return { kind: "notLeader" }
  return { kind: "refused", failure: outcome.value }
}

export const encodeOutcome = (outcome: Outcome): CommandResponse["outcome"] => {
  if (outcome.kind === "executed") return { case: "index", value: BigInt(outcome.index) }
  if (outcome.kind !== "refused") return { case: outcome.kind, value: true }
  return { case: "refusal", value: create(FailureSchema, outcome.failure) }
}

/** The space for refusals in the response to one batch, which must fit in a message. */
const REFUSALS_BYTES_MAX = 524_288

/** Replaces the refusals that do not fit in one response with a request to retry. */
export const fitResponse = (
  outcomes: ReadonlyArray<CommandResponse["outcome"]>
): ReadonlyArray<CommandResponse["outcome"]> => {
  let bytes = 0
  return outcomes.map((outcome) => {
    if (outcome.case !== "refusal") return outcome
    bytes += measure(outcome.value)
    return bytes <= REFUSALS_BYTES_MAX ? outcome : { case: "notLeader", value: true }
  })
}
