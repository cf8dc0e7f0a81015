/** Replicates the Simplex example's counter. */
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { counter, toAddition } from "../simplex/counter.ts"
import { HoneyBadger } from "./gen/honeybadger/v1/honeybadger_quorate.ts"
import { honeyBadger } from "./honeyBadger.ts"

export const CounterNode = honeyBadger(counter)

/** Adds `amount` to the replicated counter, and returns the new sum. */
export const add = (amount: number) =>
  HoneyBadger.use(({ submit }) => submit(toAddition(amount))).pipe(
    Effect.map((result) => StateMachine.decodeResult(counter, result).sum)
  )
