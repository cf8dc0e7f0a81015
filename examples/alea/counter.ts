/** A replicated counter, whose operations and results are plain integers. */
import { Int32ValueSchema } from "@bufbuild/protobuf/wkt"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { alea } from "./alea.ts"
import { Alea } from "./gen/alea/v1/alea_quorate.ts"

type Integer = typeof Int32ValueSchema

const counter: StateMachine.StateMachine<{ value: number }, Integer, Integer> = {
  operation: Int32ValueSchema,
  result: Int32ValueSchema,
  initial: () => ({ value: 0 }),
  apply: (state, { value }) => ({ value: (state.value = (state.value + value) | 0) }),
  read: (state) => state
}

export const CounterNode = alea(counter)

export const toAddition = (value: number) => StateMachine.encodeOperation(counter, { value })

/** Adds `value` to the replicated counter, and returns the new sum. */
export const add = (value: number) =>
  Alea.use(({ submit }) => submit(toAddition(value))).pipe(
    Effect.map((result) => StateMachine.decodeResult(counter, result).value)
  )
