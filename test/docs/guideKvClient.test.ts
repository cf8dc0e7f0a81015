/** Runs the `quorate/paxos/kv` program that apps/paxos/README.md shows, against a real node. */
import { Effect, Stream } from "effect"
import * as Kv from "quorate/paxos/kv"
import { afterAll, beforeAll, expect, it } from "vitest"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { keygenWith } from "../support/cli.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const program = Effect.gen(function* () {
  const written = yield* Kv.submit(Kv.put("users/ann", "guest"))
  const { outcome } = yield* Kv.submit(Kv.compareAndSet("users/ann", "guest", "admin"))
  const role = yield* Kv.readText("users/ann")

  const changes = Kv.watch({ prefix: "users/" }, written)
  const [change] = yield* Stream.runCollect(Stream.take(changes, 1))

  yield* Kv.withLock({ name: "deploy", owner: "ann", ttl: "10 seconds" }, (lock) =>
    Kv.submit({ ...Kv.ifOwned(lock), ...Kv.put("version", "7") })
  )
  return { isPromoted: outcome === Kv.Outcome.OK, role, change }
})

let group: SocketGroup
beforeAll(async () => {
  const keys = keygenWith("--group", "kv", "--faults", "crash", "--durable", "--f", "0")
  group = await SocketGroup.make({ size: 1, keys, autoClose: false })
  await group.deploy(1, [ReplicatedStore])
})
afterAll(() => group.close())

const run = <A, E>(effect: Effect.Effect<A, E, Effect.Services<typeof program>>): Promise<A> =>
  Effect.runPromise(Effect.provide(effect, Kv.layer(group.groupFile)))

it("the guide's program writes, reads, watches and takes a lock", async () => {
  const { isPromoted, role, change } = await run(program)
  expect([isPromoted, role]).toEqual([true, "admin"])
  expect(change!.items.map(({ value }) => Buffer.from(value).toString())).toEqual(["admin"])
  expect(await run(Kv.readText("version"))).toBe("7")
})

it("a failed comparison is an outcome, and readText tells empty from missing", async () => {
  await run(Kv.submit(Kv.put("empty", "")))
  const { outcome } = await run(Kv.submit(Kv.compareAndSet("empty", "other", "new")))
  expect(outcome).toBe(Kv.Outcome.COMPARE_FAILED)
  expect(await run(Kv.readText("empty"))).toBe("")
  await run(Kv.submit(Kv.del("empty")))
  expect(await run(Kv.readText("empty"))).toBeUndefined()
})
