/**
 * The service that a simulated cluster replicates: a log of unique strings. Its state is its own
 * history, so every lost, repeated or reordered write is visible in the state.
 */
import * as Effect from "effect/Effect"
import { type ReadOnly, type StateMachine, Table } from "quorate"
import { makePaxosClient } from "quorate/paxos"
import { LogOperationSchema, LogResultSchema } from "../../../gen/hetpaxos/v1/log_pb.ts"

export const DEFINITION = { name: "log", faults: "crash", durable: true } as const

const SCHEMAS = { operation: LogOperationSchema, result: LogResultSchema }

interface State {
  readonly entries: Table<string>
  length: number
}

/** @param inspect receives the replica's entries after each write and at each read */
export const makeStateMachine = (
  inspect: (entries: ReadonlyArray<string>) => void
): StateMachine.StateMachine<State, typeof LogOperationSchema, typeof LogResultSchema> => {
  const getEnd = ({ entries, length }: ReadOnly<State>) => {
    inspect(Array.from(entries.entries(), ([, text]) => text))
    return { position: length }
  }
  return {
    ...SCHEMAS,
    initial: () => ({ entries: new Table(), length: 0 }),
    apply: (state, { operation }) => {
      if (operation.case === "append") state.entries.set(toKey(++state.length), operation.value)
      return getEnd(state)
    },
    read: getEnd
  }
}

/** A table sorts its keys as strings. */
const toKey = (position: number): string => `${position}`.padStart(6, "0")

const client = makePaxosClient(SCHEMAS)

/** Appends an entry, and returns its position, starting at 1. */
export const write = (text: string, options: { readonly timeout: number }) =>
  client
    .submit({ operation: { case: "append", value: text } }, options)
    .pipe(Effect.map(({ position }) => position))

/** Returns the number of entries, through a linearizable read. */
export const read = client
  .read({ operation: { case: "get", value: 0 } })
  .pipe(Effect.map(({ position }) => position))
