/** The replicated counter of the HoneyBadgerBFT example, ordered by Alea-BFT. */
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { counter, toAddition } from "../honey-badger/counter.ts"
import { alea } from "./alea.ts"
import { Alea } from "./gen/alea/v1/alea_quorate.ts"

export const CounterNode = alea(counter)

/** Adds `value` to the replicated counter, and returns the new sum. */
export const add = (value: number) =>
  Alea.use(({ submit }) => submit(toAddition(value))).pipe(
    Effect.map((result) => StateMachine.decodeResult(counter, result).value)
  )
