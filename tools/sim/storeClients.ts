/** Clients that use the key-value store in the simulator, and the checker of what they saw. */
import { create } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"
import * as Stream from "effect/Stream"
import { linearizable, operation } from "quorate/testing"
import type { Property } from "#internal/testing"
import {
  REVISION_QUERY,
  read,
  readAll,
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
import { CLUSTER_ID, storeModel } from "./storeModel.ts"

/** Runs a command, and records it as an operation of the history. */
export const recordCommand = <E, R>(
  command: CommandInit,
  by: (message: Command) => Effect.Effect<Result, E, R>,
  name = "submit"
) => {
  const message = create(CommandSchema, command)
  const known = (result: Result) => ({ ...result, clusterId: result.clusterId && CLUSTER_ID })
  return operation(name, message, Effect.map(by(message), known))
}
export const submit = (command: CommandInit) => recordCommand(command, submitted)

/** Each of them sees everything that anybody was told before. */
const READS = [
  submit,
  ...[read, readLeased].map((by) => (it: CommandInit) => recordCommand(it, by))
]
/** Like a backup: by pages, with what has changed meanwhile. Answers have room for few items. */
const readByPages = Effect.gen(function* () {
  const { items, ...revision } = yield* readAll((command) => {
    const operations = command.operations?.map(({ operation }) =>
      operation?.case === "range"
        ? { operation: { case: operation.case, value: { ...operation.value, limit: 1 } } }
        : { operation }
    )
    return read({ operations } as CommandInit)
  })
  items.sort((a, b) => Buffer.compare(a.key, b.key))
  return create(ResultSchema, {
    outcome: Result_Outcome.OK,
    ...revision,
    responses: [{ items }]
  })
})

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
        recordCommand(everything, () => readByPages),
        recordCommand(everything, readStale, "readStale")
      ])
      yield* Effect.ignore(operation)
    }
  })

const PARTS = 5
const PART_MS_MAX = 500

/**
 * Follows all changes like a program that starts again and again, and knows only the last change
 * that it has handled. An answer has room for one. What it has seen is one answer in the end.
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
      for (let i = 0; i < PARTS; i++) {
        yield* Effect.sleep(yield* Random.nextIntBetween(0, PART_MS_MAX))
        yield* Effect.timeoutOption(follow(), yield* Random.nextIntBetween(0, PART_MS_MAX))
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

/** Tells nodes to lead, at any time. */
const operator = Effect.gen(function* () {
  const paxos = yield* Paxos
  for (let i = 0; i < TRANSFERS; i++) {
    yield* Effect.sleep(yield* Random.nextIntBetween(0, TRANSFER_MS_MAX))
    const { node } = yield* Random.choice(yield* Paxos.nodes)
    yield* Effect.ignore(paxos.transferLeadership(node, {}, { timeoutMs: TRANSFER_MS_MAX }))
  }
})

export const storeClients = [
  client("a"),
  client("b"),
  client("c"),
  operator,
  Effect.ignore(watcher)
]

/**
 * Clients cannot tell the group from a single store. A stale read may see an older state, but only
 * one that the store has had.
 */
export const isLinearizableStore: Property = ({ operations }) =>
  linearizable(
    operations.map((one) =>
      one.name === "readStale" ? { ...one, name: "submit", beganMs: 0 } : one
    ),
    storeModel
  )
