/** Groups that are measured in virtual time. */
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { expect } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../apps/paxos/protocol.ts"
import { ATTACKS } from "../../apps/pbft/cli/attacks.ts"
import { makeClient } from "../../apps/pbft/client.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { readSites } from "../../bench/harness/sites.ts"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Simulation } from "../../src/testing/index.ts"

const world = readSites("bench/world.json")

const broadcast = ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }))
const group = { nodes: 4, model: "byzantine", warmupSeconds: 0.5, seconds: 1 } as const
const measure = (options: Pick<Simulation.MeasureOptions, "costUs" | "inflight" | "ratePerSec">) =>
  Simulation.measure(Bracha, broadcast, { ...group, ...options })

it.effect("a node that needs c for a message handles at most 1/c of them in a second", () =>
  Effect.gen(function* () {
    const busy = yield* measure({ costUs: { message: 100 } })
    // For a broadcast each node gets a request and six messages, and sends as many.
    const most = 1e6 / (14 * 100)
    expect(busy.opsPerSec).toBeLessThanOrEqual(most)
    expect(busy.opsPerSec).toBeGreaterThan(0.9 * most)
    expect(busy.errors).toBe(0)
    const alone = yield* measure({ inflight: 1, costUs: { message: 100 } })
    expect(alone.p50Us).toBeLessThan(busy.p50Us / 10)
    expect(yield* measure({ costUs: { message: 100 } })).toEqual(busy)
  })
)

it.effect("with many calls under way, messages share frames", () =>
  Effect.gen(function* () {
    const alone = yield* measure({ inflight: 1, costUs: { message: 0, frame: 100 } })
    const busy = yield* measure({ inflight: 8, costUs: { message: 0, frame: 100 } })
    expect(busy.nodesUsPerOp).toBeLessThan(alone.nodesUsPerOp / 4)
  })
)

it.effect("calls may begin at fixed times", () =>
  Effect.gen(function* () {
    const { operations } = yield* measure({ ratePerSec: 100, costUs: { message: 1 } })
    expect(operations).toBe(100)
  })
)

const fromTokyo = Simulation.measure(
  ReplicatedStore,
  Paxos.use((paxos) => paxos.submit(encodeCommand(put("key", "value")))),
  { nodes: 5, inflight: 1, costUs: { message: 4, frame: 80 }, sites: world, site: "Tokyo" }
)

it.effect("a put takes as long as the network between the sites needs", () =>
  Effect.gen(function* () {
    const { p50Us, errors } = yield* fromTokyo
    expect(errors).toBe(0)
    // To the leader in Ireland, from there to Virginia, and from both to Tokyo.
    expect(p50Us).toBeGreaterThan(1000 * (100 + 34 + 72))
    expect(p50Us).toBeLessThan(1000 * (100 + 34 + 72 + 5))
  })
)

const ordered = (options: Partial<Simulation.MeasureOptions>, tickMs = 250) =>
  Simulation.measure(
    pbft(store, { tickMs }),
    makeClient(store).submit({ operation: { case: "put", value: { key: "key", value: "value" } } }),
    { ...group, inflight: 1, costUs: { message: 4 }, sites: world, seconds: 2, ...options }
  )

it.effect("a call takes as many messages on a slow network, and those by time count apart", () =>
  Effect.gen(function* () {
    const near = { ...world, roundTripMs: world.roundTripMs.map((row) => row.map((ms) => ms / 10)) }
    const [fast, slow] = [yield* ordered({ sites: near }), yield* ordered({ site: "Tokyo" })]
    expect(slow.messagesPerOp / fast.messagesPerOp).toBeCloseTo(1, 0.7)
    expect(slow.controlMessagesPerSec).toBeGreaterThan(slow.opsPerSec * 10)
  })
)

it.effect("calls that end together have the throughput of their latency", () =>
  Effect.gen(function* () {
    const { opsPerSec, meanUs } = yield* ordered({ inflight: 4, site: "Tokyo", seconds: 0.6 })
    expect(opsPerSec * meanUs).toBeCloseTo(4e6, -2)
  })
)

it.effect("a primary that dies or lies holds calls up for two to three looks", () =>
  Effect.gen(function* () {
    const dies = { node: 1, afterSeconds: 0.5 }
    expect((yield* ordered({})).maxUs).toBeLessThan(100_000)
    for (const fault of [dies, { ...dies, attack: ATTACKS["equivocate"]! }])
      for (const tickMs of [250, 1_000]) {
        const { maxUs, errors } = yield* ordered({ fault }, tickMs)
        expect(errors).toBe(0)
        expect(maxUs / 1000).toBeGreaterThan(2 * tickMs)
        // The view change takes two round trips.
        expect(maxUs / 1000).toBeLessThan(3 * tickMs + 400)
      }
  })
)

it.effect("a node that is going to hold its messages back sends them at once until then", () =>
  Effect.gen(function* () {
    const attack = ATTACKS["delay"]!
    const longestAfter = (afterSeconds: number) =>
      Effect.map(ordered({ fault: { node: 1, afterSeconds, attack } }), ({ maxUs }) => maxUs)
    expect(yield* longestAfter(60)).toBeLessThan(100_000)
    expect(yield* longestAfter(0.5)).toBeGreaterThan(500_000)
  })
)

it.effect("31 nodes of PBFT take checkpoints, and replace their primary", () =>
  Effect.gen(function* () {
    const fault = { node: 1, afterSeconds: 1.5 }
    const { operations, errors, maxUs } = yield* ordered({ nodes: 31, fault, seconds: 2.5 })
    expect(errors).toBe(0)
    // Their water marks are 14 slots apart.
    expect(operations).toBeGreaterThan(7)
    expect(maxUs).toBeGreaterThan(500_000)
  })
)

it.effect("a call that never ends counts as an error", () =>
  Effect.gen(function* () {
    const options = { ...group, warmupSeconds: 0, inflight: 2, costUs: { message: 4 } }
    const measured = yield* Simulation.measure(Bracha, Effect.never, options)
    expect(measured).toMatchObject({ operations: 0, errors: 2, opsPerSec: 0 })
  })
)

it.effect("PBFT keeps a correct primary if one client goes on after many", () =>
  Effect.gen(function* () {
    const { submit } = makeClient(store)
    const one = submit({ operation: { case: "put", value: { key: "key", value: "value" } } })
    const many = Effect.replicateEffect(one, 32, { concurrency: "unbounded", discard: true })
    let calls = 0
    const call = Effect.suspend(() => (++calls <= 10 ? many : Effect.asVoid(one)))
    const options = { ...group, inflight: 1, costUs: { message: 4 }, sites: world, seconds: 6 }
    const { maxUs } = yield* Simulation.measure(pbft(store), call, options)
    expect(maxUs).toBeLessThan(100_000)
  })
)
