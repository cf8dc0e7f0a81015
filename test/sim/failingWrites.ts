/**
 * Variants of both key-value stores in which some writes change the state and then throw.
 *
 * The simulator's sequential execution runs the same code as the nodes, so it cannot see a change
 * that was not undone. The linearizability check can: the history omits the failing writes, so no
 * recorded read may see their values or their revisions.
 */
import { Code, ConnectError } from "@connectrpc/connect"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { toLatin1 } from "../../apps/paxos/kv/commands.ts"
import { definition as paxosDefinition } from "../../apps/paxos/kv/store.ts"
import { definition as pbftDefinition } from "../../apps/pbft/store.ts"
import { Store as PaxosStore } from "../../gen/paxos/v1/store_pb.ts"
import { Store as PbftStore } from "../../gen/pbft/v1/applications_pb.ts"

const BUGGY = "buggy"
const REJECTED = "rejected"
/** A put of one of these values throws a plain `Error` or a `ConnectError`. */
export const FAILING_VALUES = [BUGGY, REJECTED]

const BUG = "a deliberate bug in a write"
/** Matches the nodes' reports of the plain `Error`. They must not report the `ConnectError`. */
export const expectedThrows = new RegExp(BUG)

const throwIfFailing = (value: string): void => {
  if (value === BUGGY) throw new Error(BUG)
  if (value === REJECTED) throw new ConnectError("the value is rejected", Code.FailedPrecondition)
}

const execute: NonNullable<typeof paxosDefinition.writes.execute> = (state, command, context) => {
  const result = paxosDefinition.writes.execute!(state, command, context)
  for (const { operation } of command.operations)
    if (operation.case === "put") throwIfFailing(toLatin1(operation.value.value))
  return result
}

export const failingPaxosStore = StateMachine.make(PaxosStore, {
  ...paxosDefinition,
  writes: { execute, write: execute }
})

export const failingPbftStore = StateMachine.make(PbftStore, {
  ...pbftDefinition,
  writes: {
    ...pbftDefinition.writes,
    put: (state, item, context) => {
      const result = pbftDefinition.writes.put!(state, item, context)
      throwIfFailing(item.value)
      return result
    }
  }
})

const ROUNDS = [1, 2, 3]

/**
 * Returns a client that writes a key in bursts, and reads it after each. A burst shares a bundle,
 * in which failing writes surround one that succeeds.
 *
 * @param put writes the key without recording an operation
 * @param recorded writes or reads the key, and records the operation
 */
export const makeFailingClient = <E, R>(
  put: (value: string) => Effect.Effect<unknown, E, R>,
  recorded: {
    readonly put: (value: string) => Effect.Effect<unknown, E, R>
    readonly get: Effect.Effect<unknown, E, R>
  }
) =>
  Effect.forEach(ROUNDS, (round) => {
    const burst = [put(BUGGY), recorded.put(`burst ${round}`), put(REJECTED)]
    const writes = Effect.all(burst, { concurrency: "unbounded", mode: "result" })
    return Effect.andThen(writes, Effect.ignore(recorded.get))
  })
