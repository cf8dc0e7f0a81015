/** A counter, as a sample of a replicated service, and its client. */
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { Counter } from "./gen/minimmit/v1/minimmit_pb.ts"
import { Minimmit } from "./gen/minimmit/v1/minimmit_quorate.ts"
import { minimmit } from "./minimmit.ts"

export const counter = StateMachine.make(Counter, {
  initial: () => ({ sum: 0 }),
  writes: {
    add: (state, { amount }) => {
      // The sum wraps around, so that it always fits in the response's int32 field.
      state.sum = (state.sum + amount) | 0
      return { amount: state.sum }
    }
  }
})

export const CounterNode = minimmit(counter)

/** Encodes the request that adds `amount`. */
export const toAddition = (amount: number) =>
  StateMachine.encodeCall(Counter.method.add, { amount })

/** Adds `amount` to the replicated counter, and returns the new sum. */
export const add = (amount: number) =>
  Effect.map(StateMachine.client(Counter, Minimmit).add({ amount }), (sum) => sum.amount)
