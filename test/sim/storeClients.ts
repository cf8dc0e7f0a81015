/** The key-value store's simulated clients, and the linearizability check for their history. */
import { create } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"
import * as Stream from "effect/Stream"
import { linearizable, operation } from "quorate/testing"
import {
  REVISION_QUERY,
  read,
  readLeased,
  readStale,
  submit as submitted,
  watch,
  ZERO_REVISION
} from "../../apps/paxos/kv/client.ts"
import {
  type CommandInit,
  compareAndSet,
  get,
  makeCommand,
  put
} from "../../apps/paxos/kv/commands.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import {
  type Command,
  CommandSchema,
  type Item,
  type Result,
  Result_Outcome,
  ResultSchema
} from "../../gen/paxos/v1/store_pb.ts"
import type { Property } from "../../src/testing/internal.ts"
import { makeFailingClient } from "./failingWrites.ts"
import { CLUSTER_ID, specializeModel } from "./storeModel.ts"

/** Runs a command, and records it as an operation of the history. */
export const recordCommand = <E, R>(
  command: CommandInit,
  execute: (message: Command) => Effect.Effect<Result, E, R>,
  name = "submit"
) => {
  const message = create(CommandSchema, command)
  const normalizeClusterId = (result: Result) => ({
    ...result,
    clusterId: result.clusterId && CLUSTER_ID
  })
  return operation(name, message, Effect.map(execute(message), normalizeClusterId))
}
export const submit = (command: CommandInit) => recordCommand(command, submitted)

/** The linearizable read paths: through the log, from a quorum, and under the leader's lease. */
const READS = [
  submit,
  ...[read, readLeased].map((by) => (it: CommandInit) => recordCommand(it, by))
]

const KEYS = ["x", "y"] as const
const everything = makeCommand({ case: "range", value: {} })
const OPERATIONS = 16

const client = (name: string) =>
  Effect.gen(function* () {
    for (let i = 1; i <= OPERATIONS; i++) {
      const key = yield* Random.choice(KEYS)
      const reading = yield* Random.choice(READS)
      const operation = yield* Random.choice([
        submit(put(key, `${name}${i}`)),
        submit(compareAndSet(key, `a${i - 1}`, `${name}${i}`)),
        reading!(get(key)),
        reading!(everything),
        recordCommand(everything, readStale, "readStale")
      ])
      yield* Effect.ignore(operation)
    }
  })

const WATCH_RESTARTS = 5
const WATCH_MS_MAX = 500

/**
 * Watches all changes like an application that restarts repeatedly and remembers only the last
 * revision that it processed. Each response is limited to one change. Everything that the watcher
 * received is recorded as the result of a single read.
 */
export const watcher = recordCommand(
  makeCommand({ case: "changes", value: {} }),
  () =>
    Effect.gen(function* () {
      const items: Array<Item> = []
      let seen = ZERO_REVISION
      const follow = (until?: bigint) =>
        watch({ limit: 1 }, seen).pipe(
          Stream.takeUntil(({ revision }) => revision === until),
          Stream.runForEach((change) =>
            Effect.sync(() => {
              items.push(...change.items)
              seen = change
            })
          )
        )
      for (let i = 0; i < WATCH_RESTARTS; i++) {
        yield* Effect.sleep(yield* Random.nextIntBetween(0, WATCH_MS_MAX))
        yield* Effect.timeoutOption(follow(), yield* Random.nextIntBetween(0, WATCH_MS_MAX))
      }
      const { revision } = yield* read(REVISION_QUERY)
      if (seen.revision < revision) yield* follow(revision)
      const { OK: outcome } = Result_Outcome
      return create(ResultSchema, { outcome, ...seen, responses: [{ items }] })
    }),
  "readStale"
)

const TRANSFERS = 10
const TRANSFER_MS_MAX = 600

/** Transfers leadership to random nodes at random times. */
const operator = Effect.gen(function* () {
  const paxos = yield* Paxos
  for (let i = 0; i < TRANSFERS; i++) {
    yield* Effect.sleep(yield* Random.nextIntBetween(0, TRANSFER_MS_MAX))
    const { node } = yield* Random.choice(yield* Paxos.nodes)
    yield* Effect.ignore(paxos.transferLeadership(node, {}, { timeout: TRANSFER_MS_MAX }))
  }
})

export const storeClients = [
  client("a"),
  client("b"),
  client("c"),
  operator,
  Effect.ignore(watcher)
]

/** A client of `failingPaxosStore`. */
export const failingClient = makeFailingClient((value) => submitted(put("x", value)), {
  put: (value) => submit(put("x", value)),
  get: recordCommand(get("x"), read)
})

/**
 * Checks that the history is linearizable. A stale read may return any state that the store has
 * ever had, which is modeled by moving its invocation to time zero.
 */
export const isLinearizableStore: Property = ({ operations }) =>
  linearizable(
    operations.map((recorded) =>
      recorded.name === "readStale" ? { ...recorded, name: "submit", beganMs: 0 } : recorded
    ),
    specializeModel(operations)
  )
