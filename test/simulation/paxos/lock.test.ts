// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
/** Locks and temporary keys in the simulator: with crashes, changes of leaders, and dead owners. */
import { assert, it } from "@effect/vitest"
import { Effect, Random } from "effect"
import { operation, Simulation } from "quorate/testing"
import type { Property } from "#internal/testing"
import { read, submit } from "../../../apps/paxos/kv/client.ts"
import {
  type CommandInit,
  del,
  get,
  makeCommand,
  put,
  putWithTtl,
  renew
} from "../../../apps/paxos/kv/commands.ts"
import { acquireKey, ifOwned, type OwnedKey, withLock } from "../../../apps/paxos/kv/lock.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { runTtlTicker } from "../../../apps/paxos/kv/ttlTicker.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import { scaleSeeds } from "../../support/seeds.ts"

/** In the simulator there are no replicas that count. So each client does, as long as it lives. */
const counting = <A, E, R>(client: Effect.Effect<A, E, R>) => Effect.raceFirst(client, runTtlTicker)

const pause = (mostMs: number) =>
  Effect.flatMap(Random.nextIntBetween(0, mostMs), (ms) => Effect.delay(Effect.void, ms))

const parseNumber = (value: Uint8Array | undefined) => Number(Buffer.from(value ?? []).toString())

type Fence = (lockKey: OwnedKey) => Partial<ReturnType<typeof ifOwned>>

/** Adds one in two steps, which others must not disturb. */
const addOne = (fence: Fence) => (lockKey: OwnedKey) =>
  Effect.gen(function* () {
    const { responses } = yield* read(get("count"))
    // As if this owner had stood still for so long that others have its lock.
    if (yield* Random.nextBoolean) yield* submit(del(lockKey.key))
    yield* pause(3_000)
    const next = parseNumber(responses[0]?.items[0]?.value) + 1
    yield* submit({ ...fence(lockKey), ...put("count", `${next}`) })
    // Like a command that goes on although it was told to end.
  }).pipe(Effect.uninterruptible)

const TURNS = 2

const adder = (fence: Fence) =>
  Effect.gen(function* () {
    const lock = { name: "adding", owner: "", ttlSeconds: 2 }
    for (let turn = 0; turn < TURNS; turn++)
      yield* Effect.ignore(operation("add", null, withLock(lock, addOne(fence))))
    const range = { prefix: Buffer.from("count") }
    const { responses } = yield* read(makeCommand({ case: "changes", value: { range } }))
    const counts = responses[0]!.items.map(({ value }) => parseNumber(value))
    assert.deepEqual(
      counts,
      counts.map((_, i) => i + 1)
    )
  })

const checkAdders = (fence: Fence, runs: number) => {
  const clients = [1, 2, 3].map(() => counting(adder(fence)))
  return Simulation.check(ReplicatedStore, { nodes: 3, runs, clients }, (run) =>
    run.noPendingCalls()
  )
}

it.effect("no two owners of a lock pass its fence, whatever fails", () =>
  checkAdders(ifOwned, scaleSeeds(4))
)

it.effect("without the fence some do", () =>
  Effect.gen(function* () {
    const { message } = yield* Effect.flip(checkAdders(() => ({}), 20))
    assert.match(message, /to deeply equal/)
  })
)

const TTL_SECONDS = 2
const RENEWALS = 10

/** Renews its key, and is late sometimes. The answers tell whether the key was there. */
const renewer = (key: string) =>
  Effect.gen(function* () {
    const ask = (name: string, command: CommandInit) =>
      operation(
        name,
        key,
        Effect.map(submit(command), ({ outcome }) => outcome === Result_Outcome.OK)
      ).pipe(Effect.orElseSucceed(() => undefined))
    let isThere: boolean | undefined = false
    for (let i = 0; i < RENEWALS; i++) {
      const renewed = { compare: [{ key: Buffer.from(key), test: IS_EMPTY }], ...renew(key) }
      isThere = yield* isThere
        ? ask("renew", renewed)
        : ask("write", putWithTtl(key, "", TTL_SECONDS))
      yield* pause(3_500 * TTL_SECONDS)
    }
  })
const IS_EMPTY = { case: "value", value: new Uint8Array() } as const

/** Tells nodes to lead, at any time. */
const operator = Effect.gen(function* () {
  const { transferLeadership } = yield* Paxos
  for (let i = 0; i < RENEWALS; i++) {
    yield* pause(2_500)
    yield* Effect.ignore(
      transferLeadership(yield* Random.choice([1, 2, 3]), {}, { timeoutMs: 500 })
    )
  }
})

/** The store counts whole seconds, and a replica may notice late that it has to. */
const LATE_MS = 3_000

const inTime: Property = ({ operations, faultsEndMs }) => {
  const problems = Object.values(Object.groupBy(operations, ({ input }) => `${input}`)).flatMap(
    (all) =>
      all!.slice(1).map((next, i) => {
        const last = all![i]!
        if (last.outcome.kind !== "ok" || next.outcome.kind !== "ok") return undefined
        if (!last.outcome.output || next.name !== "renew") return undefined
        const isThere = next.outcome.output
        if (!isThere && next.endedMs - last.beganMs < 1_000 * TTL_SECONDS) return "goes too early"
        const idleMs = next.beganMs - last.endedMs
        const isLate = last.beganMs > faultsEndMs && idleMs > 1_000 * TTL_SECONDS + LATE_MS
        return isThere && isLate ? `is there after ${idleMs} ms` : undefined
      })
  )
  const why = problems.find((problem) => problem !== undefined)
  return why === undefined ? { holds: true } : { holds: false, reason: `a key ${why}` }
}

it.effect("a key stays while its owner renews it, and goes soon after, whoever leads", () =>
  Simulation.check(
    ReplicatedStore,
    {
      nodes: 3,
      runs: scaleSeeds(4),
      clients: [...["a", "b", "c"].map((key) => counting(renewer(key))), operator]
    },
    inTime
  )
)

it.effect("an owner keeps its key while one leader follows another", () => {
  const owner = Effect.gen(function* () {
    const { lost } = yield* acquireKey("a", "", 2 * TTL_SECONDS)
    yield* Effect.raceFirst(lost, Effect.delay(Effect.void, "20 seconds"))
  }).pipe(Effect.scoped, Effect.orDie)
  const options = { nodes: 3, runs: scaleSeeds(2), faults: "none" } as const
  return Simulation.check(
    ReplicatedStore,
    { ...options, clients: [counting(owner), operator] },
    (run) => run.noPendingCalls()
  )
})
