/** Prints the results of commands. */
import { toJsonString } from "@bufbuild/protobuf"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import { ReportedError } from "../../../../cli/shared/errors.ts"
import {
  type Item,
  type Result,
  Result_Outcome,
  ResultSchema
} from "../../../../gen/paxos/v1/store_pb.ts"
import { formatEscaped, Json } from "./encoding.ts"

/** Prints a result as JSON, or as the lines that `text` returns. Fails unless the outcome is OK. */
export const printResult = Effect.fnUntraced(function* <E, R>(
  result: Result,
  text: (result: Result) => Effect.Effect<ReadonlyArray<string>, E, R>
) {
  if (yield* Json) yield* Console.log(toJsonString(ResultSchema, result))
  else for (const line of yield* text(result)) yield* Console.log(line)
  if (result.outcome !== Result_Outcome.OK) yield* new ReportedError()
})

const OUTCOMES: { readonly [outcome: number]: string } = {
  [Result_Outcome.OK]: "ok",
  [Result_Outcome.COMPARE_FAILED]: "conflict",
  [Result_Outcome.FULL]: "full",
  [Result_Outcome.TOO_LARGE]: "too large"
}
export const formatOutcome = ({ outcome }: Result) => Effect.succeed([OUTCOMES[outcome]!])

/** Formats each item as a line with a tab between the key and the value. */
export const formatItems = ({ responses }: Result) =>
  Effect.forEach(
    responses.flatMap(({ items }) => items),
    formatItem
  )

export const formatItem = ({ key, value }: Item) =>
  Effect.zipWith(formatEscaped(key), formatEscaped(value), (name, text) => `${name}\t${text}`)
