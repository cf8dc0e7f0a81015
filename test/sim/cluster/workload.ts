/**
 * The service that a simulated cluster replicates: a log of unique strings. Its state is its own
 * history, so every lost, repeated or reordered write is visible in the state.
 */
import { Code, ConnectError } from "@connectrpc/connect"
import * as Effect from "effect/Effect"
import { StateMachine, Table } from "quorate"
import { Paxos } from "quorate/paxos"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"

export const DEFINITION = { name: "log", faults: "crash", durable: true } as const

/**
 * A write whose text starts with this prefix throws a `ConnectError` at even positions. It could
 * therefore succeed if it were executed again after it has failed.
 */
export const CONDITIONAL = "conditional write"
/** A write whose text starts with this prefix always throws a plain `Error`. */
export const BUGGY = "buggy write"

/** @param inspect receives the replica's entries after each successful write and at each read */
export const makeStateMachine = (inspect: (entries: ReadonlyArray<string>) => void) =>
  StateMachine.make(Log, {
    initial: () => ({ entries: new Table<string>(), length: 0 }),
    writes: {
      append: (state, { text = "" }) => {
        // The write changes a field and a table before it throws, so that both must be restored.
        const position = ++state.length
        state.entries.set(toKey(position), text)
        if (text.startsWith(BUGGY)) throw new Error("a bug in the method")
        if (text.startsWith(CONDITIONAL) && position % 2 === 0)
          throw new ConnectError("the position is even", Code.FailedPrecondition)
        inspect(Array.from(state.entries.entries(), ([, entry]) => entry))
        return { position }
      }
    },
    reads: {
      get: ({ entries, length }) => {
        inspect(Array.from(entries.entries(), ([, entry]) => entry))
        return { position: length }
      }
    }
  })

/** A table sorts its keys as strings. */
const toKey = (position: number): string => `${position}`.padStart(6, "0")

const client = StateMachine.client(Log, Paxos)

/** Appends an entry, and returns its position, starting at 1. */
export const write = (text: string, options: Parameters<typeof client.append>[1]) =>
  Effect.map(client.append({ text }, options), ({ position }) => position)

/** Returns the number of entries, through a linearizable read. */
export const read = Effect.map(client.get({}), ({ position }) => position)
