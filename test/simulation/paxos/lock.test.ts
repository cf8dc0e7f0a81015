// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
/** Simulates locks and keys with a TTL under node crashes, leader changes and client crashes. */
import { fromBinary } from "@bufbuild/protobuf"
import { assert, it } from "@effect/vitest"
import { Effect, Random } from "effect"
import { HandlerError } from "quorate"
import { operation, Simulation } from "quorate/testing"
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
import { CommandSchema, Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import { InvocationSchema } from "../../../gen/quorate/v1/invocation_pb.ts"
import type { Property } from "../../../src/testing/internal.ts"
import { scaleSeeds } from "../../support/seeds.ts"

/** Runs the TTL ticker alongside a client, because simulated replicas do not run it. */
const withTtlTicker = <A, E, R>(client: Effect.Effect<A, E, R>) =>
  Effect.raceFirst(
    client,
    runTtlTicker(
      () => true,
      (poll) => poll
    )
  )

const pause = (mostMs: number) =>
  Effect.flatMap(Random.nextIntBetween(0, mostMs), (ms) => Effect.delay(Effect.void, ms))

const parseNumber = (value: Uint8Array | undefined) => Number(Buffer.from(value ?? []).toString())

type Fence = (lockKey: OwnedKey) => Partial<ReturnType<typeof ifOwned>>

/** Increments a counter with a read and a separate write, which requires mutual exclusion. */
const addOne = (fence: Fence) => (lockKey: OwnedKey) =>
  Effect.gen(function* () {
    const { responses } = yield* read(get("count"))
    // Simulate a holder that pauses for so long that it loses the lock.
    if (yield* Random.nextBoolean) yield* submit(del(lockKey.key))
    yield* pause(3_000)
    const next = parseNumber(responses[0]?.items[0]?.value) + 1
    yield* submit({ ...fence(lockKey), ...put("count", `${next}`) })
    // Model a critical section that keeps running after it is interrupted.
  }).pipe(Effect.uninterruptible)

const TURNS = 2

const adder = (fence: Fence) =>
  Effect.gen(function* () {
    const lock = { name: "adding", owner: "", ttl: "2 seconds" } as const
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
  const clients = [1, 2, 3].map(() => withTtlTicker(adder(fence)))
  return Simulation.check(ReplicatedStore, { nodes: 3, runs, clients }, (run) =>
    run.noPendingCalls()
  )
}

it.effect("a fenced lock prevents lost updates under all faults", () =>
  checkAdders(ifOwned, scaleSeeds(4))
)

it.effect("an unfenced lock allows lost updates", () =>
  Effect.gen(function* () {
    const { message } = yield* Effect.flip(checkAdders(() => ({}), 20))
    assert.match(message, /to deeply equal/)
  })
)

const TTL_SECONDS = 2
const RENEWALS = 10

/** Renews a key, sometimes too late. Each result shows whether the key still existed. */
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

/** Transfers leadership to random nodes at random times. */
const operator = Effect.gen(function* () {
  const { transferLeadership } = yield* Paxos
  for (let i = 0; i < RENEWALS; i++) {
    yield* pause(2_500)
    yield* Effect.ignore(transferLeadership(yield* Random.choice([1, 2, 3]), {}, { timeout: 500 }))
  }
})

/** The allowed expiry delay. TTLs count whole seconds, and a replica may start counting late. */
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

it.effect("a key with a TTL lives while it is renewed and then expires, under all faults", () =>
  Simulation.check(
    ReplicatedStore,
    {
      nodes: 3,
      runs: scaleSeeds(4),
      clients: [...["a", "b", "c"].map((key) => withTtlTicker(renewer(key))), operator]
    },
    inTime
  )
)

it.effect("an owner keeps its key across leadership transfers", () => {
  const owner = Effect.gen(function* () {
    const { lost } = yield* acquireKey("a", "", { seconds: 2 * TTL_SECONDS })
    yield* Effect.raceFirst(lost, Effect.delay(Effect.void, "20 seconds"))
  }).pipe(Effect.scoped, Effect.orDie)
  const options = { nodes: 3, runs: scaleSeeds(2), faults: "none" } as const
  return Simulation.check(
    ReplicatedStore,
    { ...options, clients: [withTtlTicker(owner), operator] },
    (run) => run.noPendingCalls()
  )
})

it.effect("acquireKey rounds its TTL up to whole seconds, and rejects an invalid TTL", () => {
  const ttls: Array<number> = []
  const store = Paxos.mock(
    {
      submit: ({ content }) => {
        const { request } = fromBinary(InvocationSchema, content)
        const { operation: write } = fromBinary(CommandSchema, request).operations[0]!
        if (write.case === "putWithTtl") ttls.push(write.value.ttlSeconds)
        return new HandlerError({ code: "unavailable", detail: "down" })
      }
    },
    { nodes: 1, faults: "crash" }
  )
  return Effect.gen(function* () {
    for (const ttl of [1, "1.5 seconds", "1 minute"] as const)
      yield* Effect.flip(acquireKey("a", "", ttl))
    for (const ttl of [0, "-1 second", "Infinity"] as const) {
      const defect = yield* Effect.catchDefect(acquireKey("a", "", ttl), Effect.succeed)
      assert.instanceOf(defect, RangeError)
    }
    assert.deepEqual(ttls, [1, 2, 60])
  }).pipe(Effect.scoped, Effect.provide(store))
})
