/** Tests `Simulation.measure`, which benchmarks a group in virtual time. */
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { expect } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../apps/paxos/protocol.ts"
import { ATTACKS } from "../../apps/pbft/cli/attacks.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import world from "../../bench/world.json" with { type: "json" }
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { Simulation } from "../../src/testing/index.ts"

const ALL_SUCCEED = { errors: 0, unfinished: 0 }
const broadcast = ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }))
const group = { nodes: 4, model: "byzantine", warmupSeconds: 0.5, seconds: 1 } as const
const measure = (options: Pick<Simulation.MeasureOptions, "costUs" | "inflight" | "ratePerSec">) =>
  Simulation.measure(Bracha, broadcast, { ...group, ...options })

it.effect("Simulation.measure limits throughput by the CPU cost per message", () =>
  Effect.gen(function* () {
    const busy = yield* measure({ costUs: { message: 100 } })
    // For each broadcast, a node receives one request and six messages, and sends seven.
    const maxOpsPerSec = 1e6 / (14 * 100)
    expect(busy.opsPerSec).toBeLessThanOrEqual(maxOpsPerSec)
    expect(busy.opsPerSec).toBeGreaterThan(0.9 * maxOpsPerSec)
    expect(busy).toMatchObject(ALL_SUCCEED)
    const alone = yield* measure({ inflight: 1, costUs: { message: 100 } })
    expect(alone.p50Us).toBeLessThan(busy.p50Us / 10)
    expect(yield* measure({ costUs: { message: 100 } })).toEqual(busy)
  })
)

it.effect("Simulation.measure batches messages into frames when many calls are in flight", () =>
  Effect.gen(function* () {
    const alone = yield* measure({ inflight: 1, costUs: { message: 0, frame: 100 } })
    const busy = yield* measure({ inflight: 8, costUs: { message: 0, frame: 100 } })
    expect(busy.chargedUsPerOp).toBeLessThan(alone.chargedUsPerOp / 4)
  })
)

it.effect("Simulation.measure starts calls at a fixed rate if ratePerSec is set", () =>
  Effect.gen(function* () {
    const { operations } = yield* measure({ ratePerSec: 100, costUs: { message: 1 } })
    expect(operations).toBe(100)
  })
)

it.effect("Simulation.measure reports the capacity of an overloaded group", () =>
  Effect.gen(function* () {
    const costUs = { message: 200 }
    const { opsPerSec: capacity } = yield* measure({ costUs, inflight: 8 })
    const ratePerSec = Math.round(1.6 * capacity)
    const { opsPerSec, offeredPerSec } = yield* measure({ costUs, ratePerSec })
    expect(offeredPerSec / ratePerSec).toBeCloseTo(1, 2)
    expect(opsPerSec).toBeLessThan(1.3 * capacity)
  })
)

it.effect("Simulation.measure is not limited by the window of one client", () =>
  Effect.gen(function* () {
    const sites = { names: ["one"], roundTripMs: [[200]] }
    const options = { ...group, sites, costUs: { message: 0 }, inflight: 4_096, seconds: 0.8 }
    // A broadcast takes four message delays.
    expect((yield* Simulation.measure(Bracha, broadcast, options)).opsPerSec).toBe(4_096 / 0.4)
  })
)

const BYTES = 50_000
/** Node 1 sends a large message to all nodes, which acknowledge it with small messages. */
const OneSender = ReliableBroadcast.protocol({
  broadcast: ({ self, forward, wait }) =>
    self === 1 ? forward.echo({ text: "x".repeat(BYTES) }) : wait,
  echo: ({ forward }) => forward.ready({}),
  ready: { agreed: ({ reply }) => reply({}) }
})
const brief = { ...group, inflight: 1, warmupSeconds: 0, seconds: 0.1, costUs: { message: 10 } }
const sendLarge = (options: Partial<Simulation.MeasureOptions>) =>
  Simulation.measure(OneSender, broadcast, { ...brief, ...options })

it.effect("Simulation.measure shares a node's uplink among its connections, and counts bytes", () =>
  Effect.gen(function* () {
    const sites = { names: ["one"], roundTripMs: [[0]], nodeMbitPerSec: 100 }
    for (const nodes of [4, 7]) {
      const measured = yield* sendLarge({ nodes, sites, seconds: 0.5 })
      const bytes = (nodes - 1) * BYTES
      expect((measured.opsPerSec * bytes) / 12.5e6).toBeCloseTo(1, 1)
      // The count is exact although the measurement ends in the middle of a call.
      expect(measured.busiestBytesPerOp / bytes).toBeCloseTo(1, 1.7)
      // The other nodes send only votes and replies.
      const others = measured.bytesPerOp - measured.busiestBytesPerOp
      expect(others).toBeGreaterThan(10 * (nodes - 1) ** 2)
      expect(others).toBeLessThan(BYTES / 10)
    }
  })
)

it.effect("Simulation.measure sends a large reply in full from one node only", () =>
  Effect.gen(function* () {
    const protocol = ReliableBroadcast.protocol({
      broadcast: ({ reply }) => reply({ text: "x".repeat(BYTES) }),
      echo: () => [],
      ready: () => []
    })
    const measured = yield* Simulation.measure(protocol, broadcast, { ...brief, seconds: 0.0001 })
    expect(measured).toMatchObject(ALL_SUCCEED)
    expect(measured.bytesPerOp / BYTES).toBeCloseTo(1, 1)
  })
)

it.effect("Simulation.measure charges costUs.byte to the sender and to the receiver", () =>
  Effect.gen(function* () {
    const { chargedUsPerOp, bytesPerOp } = yield* sendLarge({ costUs: { message: 0, byte: 0.01 } })
    expect(chargedUsPerOp / (2 * 0.01 * bytesPerOp)).toBeCloseTo(1, 1)
  })
)

it.effect("Simulation.measure passes f, quorums and weights to the handlers", () =>
  Effect.gen(function* () {
    const seen = new Set<string>()
    const protocol = ReliableBroadcast.protocol({
      broadcast: ({ system, reply }) => {
        const large = system.named("large", system.quorum)
        seen.add(`${system.faults} ${large.sizeMin} ${system.totalWeight}`)
        return reply({})
      },
      echo: () => [],
      ready: () => []
    })
    const quorums = { large: { needed: 7, of: [1, 2, 3, 4, 5, 6, 7] } }
    const options = { ...brief, seconds: 0.001 }
    yield* Simulation.measure(protocol, broadcast, { ...options, nodes: 7, f: 1, quorums })
    yield* Simulation.measure(protocol, broadcast, { ...options, weights: [3, 3, 2, 2] })
    expect([...seen]).toEqual(["1 7 7", "3 3 10"])
  })
)

it.effect("Simulation.measure injects every fault of a list, and rejects invalid lists", () =>
  Effect.gen(function* () {
    const crash = (...nodes: ReadonlyArray<number>) =>
      Simulation.measure(Bracha, broadcast, {
        ...brief,
        seconds: 0.01,
        costUs: { message: 100 },
        nodes: 7,
        faults: nodes.map((node) => ({ node, afterSeconds: 0 }))
      })
    const [one, two] = [yield* crash(1), yield* crash(1, 2)]
    expect([one, two]).toMatchObject([ALL_SUCCEED, ALL_SUCCEED])
    expect(two.messagesPerOp).toBeLessThan(0.8 * one.messagesPerOp)
    expect(() => Effect.runSync(crash(1, 8))).toThrow("faults[1].node 8: expected a node from 1")
    expect(() => Effect.runSync(crash(1, 1))).toThrow("expected one fault per node")
  })
)

const fromTokyo = Simulation.measure(
  ReplicatedStore,
  Paxos.use((paxos) => paxos.submit(encodeCommand(put("key", "value")))),
  { nodes: 5, inflight: 1, costUs: { message: 4, frame: 80 }, sites: world, site: "Tokyo" }
)

it.effect("Simulation.measure reports a put latency that matches the delays between sites", () =>
  Effect.gen(function* () {
    const { p50Us, errors, unfinished } = yield* fromTokyo
    expect(errors + unfinished).toBe(0)
    // The put travels to the leader in Ireland, then to Virginia, and from both back to Tokyo.
    expect(p50Us).toBeGreaterThan(1000 * (100 + 34 + 72))
    expect(p50Us).toBeLessThan(1000 * (100 + 34 + 72 + 5))
  })
)

const ordered = (options: Partial<Simulation.MeasureOptions>, tickMs = 250) =>
  Simulation.measure(
    pbft(store, { tickMs }),
    StateMachine.client(Store, Pbft).put({ key: "key", value: "value" }),
    { ...group, inflight: 1, costUs: { message: 4 }, sites: world, seconds: 2, ...options }
  )

it.effect("Simulation.measure excludes periodic control messages from messagesPerOp", () =>
  Effect.gen(function* () {
    const near = { ...world, roundTripMs: world.roundTripMs.map((row) => row.map((ms) => ms / 10)) }
    const [fast, slow] = [yield* ordered({ sites: near }), yield* ordered({ site: "Tokyo" })]
    expect(slow.messagesPerOp / fast.messagesPerOp).toBeCloseTo(1, 0.7)
    expect(slow.controlMessagesPerSec).toBeGreaterThan(slow.opsPerSec * 10)
  })
)

it.effect("a crashed, paused or equivocating PBFT primary delays calls by two to three ticks", () =>
  Effect.gen(function* () {
    const dies = { node: 1, afterSeconds: 0.5 }
    expect((yield* ordered({})).maxUs).toBeLessThan(100_000)
    for (const fault of [
      dies,
      { ...dies, isSilent: true },
      { ...dies, attack: ATTACKS["equivocate"]! }
    ])
      for (const tickMs of [250, 1_000]) {
        const { maxUs, errors, unfinished } = yield* ordered({ faults: [fault] }, tickMs)
        expect(errors + unfinished).toBe(0)
        expect(maxUs / 1000).toBeGreaterThan(2 * tickMs)
        // The view change takes two round trips.
        expect(maxUs / 1000).toBeLessThan(3 * tickMs + 400)
      }
  })
)

it.effect("Simulation.measure fails the leader and other nodes, each of them once", () =>
  Effect.gen(function* () {
    const faults = (["leader", "other", "other"] as const).map((node) => ({
      node,
      afterSeconds: 0
    }))
    const { bytesPerOpByNode } = yield* ordered({ nodes: 10, faults, seconds: 0.1 })
    expect(bytesPerOpByNode.flatMap((bytes, i) => (bytes > 0 ? [] : i + 1))).toEqual([1, 9, 10])
  })
)

it.effect("Simulation.measure does not start a delay attack before afterSeconds", () =>
  Effect.gen(function* () {
    const attack = ATTACKS["delay"]!
    const longestAfter = (afterSeconds: number) =>
      Effect.map(ordered({ faults: [{ node: 1, afterSeconds, attack }] }), ({ maxUs }) => maxUs)
    expect(yield* longestAfter(60)).toBeLessThan(100_000)
    expect(yield* longestAfter(0.5)).toBeGreaterThan(500_000)
  })
)

it.effect("PBFT with 31 nodes takes checkpoints and replaces a crashed primary", () =>
  Effect.gen(function* () {
    const faults = [{ node: 1, afterSeconds: 1.5 }]
    const { operations, errors, unfinished, maxUs } = yield* ordered({
      nodes: 31,
      faults,
      seconds: 2.5
    })
    expect(errors + unfinished).toBe(0)
    // With 31 nodes, the watermarks are 14 slots apart.
    expect(operations).toBeGreaterThan(7)
    expect(maxUs).toBeGreaterThan(500_000)
  })
)

it.effect("Simulation.measure reports a call that never completes", () =>
  Effect.gen(function* () {
    const options = { ...group, warmupSeconds: 0, inflight: 2, costUs: { message: 4 } }
    const measured = yield* Simulation.measure(Bracha, Effect.never, options)
    expect(measured).toMatchObject({ operations: 0, unfinished: 2, opsPerSec: 0 })
  })
)

it.effect("PBFT keeps a correct primary when the load drops from 32 concurrent calls to one", () =>
  Effect.gen(function* () {
    const { put } = StateMachine.client(Store, Pbft)
    const one = put({ key: "key", value: "value" })
    const many = Effect.replicateEffect(one, 32, { concurrency: "unbounded", discard: true })
    let calls = 0
    const call = Effect.suspend(() => (++calls <= 10 ? many : Effect.asVoid(one)))
    const options = { ...group, inflight: 1, costUs: { message: 4 }, sites: world, seconds: 6 }
    const { maxUs } = yield* Simulation.measure(pbft(store), call, options)
    expect(maxUs).toBeLessThan(100_000)
  })
)
