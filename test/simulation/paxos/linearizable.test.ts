/** Checks that the key-value store is linearizable in simulation. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { linearizable, Simulation } from "quorate/testing"
import { read, readLeased, readStale, submit as submitted } from "../../../apps/paxos/kv/client.ts"
import { compareAndSet, get, makeCommand, put, toBytes } from "../../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { readSource } from "../../repository/sources.ts"
import { recordCommand, submit as submitAll } from "../../sim/storeClients.ts"
import { storeModel } from "../../sim/storeModel.ts"
import { scaleSeeds } from "../../support/seeds.ts"

/** Returns a transaction that moves `value` to another key if `from` still holds it. */
const move = (from: string, to: string, value: string) => ({
  compare: compareAndSet(from, value, "").compare,
  operations: [
    ...put(to, value).operations,
    ...makeCommand({ case: "delete", value: toBytes(from) }).operations
  ],
  otherwise: makeCommand({ case: "range", value: {} }).operations
})

/** Submits a command to the leader, and hedges to the other nodes after 20 ms. */
const hedged: typeof submitAll = (command) =>
  recordCommand(command, (message) => submitted(message, { hedge: 20 }))

const client = (
  name: string,
  reading: typeof read | typeof readStale = read,
  submit: typeof hedged = submitAll
) =>
  Effect.gen(function* () {
    for (const i of [1, 2, 3]) {
      for (const [key, other] of [["x", "y"] as const, ["y", "x"] as const]) {
        yield* submit(put(key, `${name}${i}`))
        yield* submit(compareAndSet(key, `a${i}`, `${name}${i} again`))
        yield* submit(move(key, other, `${name}${i}`))
        yield* recordCommand(get(key), reading)
      }
    }
  })

/** Flexible quorums: two acceptors decide a proposal, so a leader needs four promises. */
const flexible = JSON.parse(readSource("apps/paxos/flexible.json").text)

it.effect.each([
  ["three nodes", { group: "apps/paxos/group.json", runs: scaleSeeds(8) }],
  ["flexible quorums", { group: flexible, runs: scaleSeeds(3) }]
] as const)("the store is linearizable under all faults with %s", ([, options]) =>
  Simulation.check(
    ReplicatedStore,
    { ...options, clients: [client("a"), client("b", readLeased), client("c", read, hedged)] },
    (run) => linearizable(run.operations, storeModel)
  )
)

it("the store rejects flexible quorums that do not intersect", () => {
  const few = { ...flexible.quorums, elect: { needed: 3, of: [1, 2, 3, 4, 5] } }
  const options = { group: { ...flexible, quorums: few }, runs: 1, clients: [client("a")] }
  assert.throws(
    () => Effect.runSync(Simulation.check(ReplicatedStore, options)),
    /^invalid group: the "elect" quorum .* do not intersect; /
  )
})

it.effect("the linearizability checker detects stale reads", () =>
  Effect.gen(function* () {
    const clients = ["a", "b", "c"].map((name) => client(name, readStale))
    const options = { nodes: 3, runs: 100, clients, faults: "none" } as const
    const check = Simulation.check(ReplicatedStore, options, (run) =>
      linearizable(run.operations, storeModel)
    )
    const { message } = yield* Effect.flip(check)
    assert.match(message, /not linearizable/)
  })
)
