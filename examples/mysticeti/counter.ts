/** The state machine that the example's programs replicate, and a client for it. */
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { AddSchema, Mysticeti, SumSchema } from "./gen/mysticeti/v1/mysticeti_quorate.ts"

type Counter = StateMachine.StateMachine<{ sum: number }, typeof AddSchema, typeof SumSchema>

export const counter: Counter = {
  operation: AddSchema,
  result: SumSchema,
  initial: () => ({ sum: 0 }),
  // The sum wraps around, so that it always fits in the result's int32 field.
  apply: (state, { amount }) => ({ sum: (state.sum = (state.sum + amount) | 0) }),
  read: ({ sum }) => ({ sum })
}

/** Adds `amount` to the counter, and returns the new sum. */
export const add = (amount: number) =>
  Mysticeti.use((client) => client.submit(StateMachine.encodeOperation(counter, { amount }))).pipe(
    Effect.map((result) => StateMachine.decodeResult(counter, result).sum)
  )
