/** A counter, as a sample of a state machine that Simplex can replicate. */
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { AddSchema, Simplex, TotalSchema } from "./gen/simplex/v1/simplex_quorate.ts"

type Counter = StateMachine.StateMachine<{ sum: number }, typeof AddSchema, typeof TotalSchema>

export const counter: Counter = {
  operation: AddSchema,
  result: TotalSchema,
  initial: () => ({ sum: 0 }),
  // The sum wraps around, so that it always fits in the result's int32 field.
  apply: (state, { amount }) => ({ sum: (state.sum = (state.sum + amount) | 0) }),
  read: ({ sum }) => ({ sum })
}

/** Encodes the request that adds `amount`. */
export const toAddition = (amount: number) => StateMachine.encodeOperation(counter, { amount })

/** Adds `amount` to the replicated counter, and returns the new sum. */
export const add = (amount: number) =>
  Simplex.use((simplex) => simplex.submit(toAddition(amount))).pipe(
    Effect.map((result) => StateMachine.decodeResult(counter, result).sum)
  )
