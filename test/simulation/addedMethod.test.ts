/** Upgrades and rolls back a replicated service that gains a method and a table. */
import { Code } from "@connectrpc/connect"
import * as Effect from "effect/Effect"
import { type NodeId, StateMachine } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { describe, expect, it } from "vitest"
import {
  type ScriptContext,
  type SimulateOptions,
  simulate,
  toPrograms
} from "../../src/testing/internal.ts"
import { withWindow } from "../sim/protocols.ts"
import { newSeats, oldSeats, Seats } from "../support/protocols/upgradedSeats.ts"

type Version = StateMachine.StateMachine

interface Group {
  readonly stop: (node: NodeId) => Effect.Effect<void>
  readonly restart: (node: NodeId, version: Version) => Effect.Effect<void>
}

const ANN = { seat: "A", user: "ann" }

describe.each([
  { name: "Multi-Paxos", replicate: paxos, service: Paxos, nodes: 3 },
  { name: "PBFT", replicate: pbft, service: Pbft, nodes: 4 },
  { name: "Heterogeneous Paxos", replicate: hetpaxos, service: HetPaxos, nodes: 4 }
])("a service on $name", ({ nodes, ...protocol }) => {
  // The three protocols have different types, but the test needs only what they share.
  const { replicate, service } = protocol as { replicate: typeof pbft; service: typeof Pbft }
  const seats = StateMachine.client(Seats, service, { timeout: 60_000 })
  const ids = Array.from({ length: nodes }, (_, i) => i + 1)

  /** Enough slots for the replicas to compare their states, and to leave a stopped one behind. */
  const holdMany = (prefix: string) =>
    Effect.forEach(new Array(34), (_, i) => seats.hold({ seat: `${prefix} ${i}`, user: "bob" }))

  /** Runs a client that controls the nodes. Node `i` first runs `versions[i - 1]`. */
  const run = (
    versions: Array<Version>,
    client: (group: Group) => Effect.Effect<void, unknown, Pbft>,
    expected: object = { isFinished: true },
    options: Partial<SimulateOptions> = {}
  ) => {
    const halts: Array<string> = []
    const transfers = new Set<Version>()
    const specOf = (version: Version) => {
      const spec = withWindow(replicate(version).spec, 8)
      const { onSnapshotInstalled: hook } = spec.stateful!
      const onSnapshotInstalled: typeof hook = (context) => {
        transfers.add(version)
        return hook?.(context) ?? []
      }
      return { ...spec, stateful: { ...spec.stateful, onSnapshotInstalled } }
    }
    let parts: ScriptContext
    const act = (action: () => void) =>
      Effect.andThen(
        Effect.sync(() => parts.world.time.after(0, action)),
        // biome-ignore lint/nursery/noJsRestrictedProperties: the simulator's time is virtual
        Effect.sleep("2 seconds")
      )
    const stop = (node: NodeId) => act(() => parts.nodes[node - 1]!.crash())
    const restart = (node: NodeId, version: Version) =>
      act(() => {
        versions[node - 1] = version
        parts.nodes[node - 1]!.crash()
        parts.nodes[node - 1]!.boot()
      })
    let isFinished: true | undefined
    const program = Effect.map(client({ stop, restart }), () => void (isFinished = true))
    const { failure, errors } = simulate({
      spec: specOf(newSeats),
      nodes: versions.length,
      model: protocol.replicate === paxos ? "crash" : "byzantine",
      byzantine: 0,
      seed: 1,
      faults: "none",
      crash: false,
      choices: [],
      programs: toPrograms(replicate(newSeats), [program]),
      guarantees: { totality: false, quorums: true },
      limits: { bodyBytesMax: 1_048_576 },
      script: (given) => void (parts = given),
      decorate: {
        spec: (_, node) => specOf(versions[node - 1]!),
        ports: (ports, node) => ({ ...ports, halt: (why) => void halts.push(`${node}: ${why}`) })
      },
      ...options
    })
    expect({ failure, errors, isFinished }).toEqual({ errors: [], ...expected })
    return { halts, transfers }
  }

  it("can be upgraded and rolled back, with state transfer in both directions", () => {
    const keyed = seats.hold(ANN, { idempotencyKey: "1" })
    const { halts, transfers } = run(
      ids.map(() => oldSeats),
      Effect.fnUntraced(function* ({ stop, restart }) {
        yield* keyed
        yield* stop(1)
        yield* holdMany("old")
        for (const node of ids) yield* restart(node, newSeats)
        yield* stop(1)
        yield* holdMany("new")
        yield* restart(1, oldSeats)
        yield* holdMany("mixed")
        // The seat is taken, so only its idempotency key lets this call succeed.
        yield* keyed
        yield* seats.confirm(ANN)
      }),
      undefined,
      // With a larger sent log, the Byzantine protocols would catch up without a snapshot.
      protocol.replicate === paxos
        ? {}
        : { limits: { bodyBytesMax: 8_192, sentLogBytesMax: 16_384 } }
    )
    expect([halts, transfers.size]).toEqual([[], 2])
  })

  it("does not start an old replica whose log has used the method", () => {
    const used = 'it uses method ConfirmV2 and table "bookings"'
    run(
      ids.map(() => newSeats),
      Effect.fnUntraced(function* ({ stop, restart }) {
        yield* seats.hold(ANN)
        yield* seats.confirmV2(ANN)
        yield* stop(1)
        yield* restart(2, oldSeats)
      }),
      { failure: expect.stringMatching(`node 2 failed to start: .*${used}`) }
    )
  })

  it("halts an old replica at a decision that uses the method, until it is upgraded", () => {
    const { halts } = run(
      ids.map(() => newSeats),
      Effect.fnUntraced(function* ({ stop, restart }) {
        yield* seats.hold(ANN)
        yield* stop(1)
        yield* seats.confirmV2(ANN)
        yield* restart(1, oldSeats)
        yield* restart(1, newSeats)
        yield* stop(2)
        const second = { ...ANN, seat: "B" }
        yield* seats.hold(second)
        expect((yield* Effect.flip(seats.confirmV2(second))).code).toBe(Code.AlreadyExists)
        expect((yield* Effect.flip(seats.confirm(second))).code).toBe(Code.Unimplemented)
        yield* restart(2, newSeats)
      })
    )
    expect(halts).toEqual([expect.stringMatching(/^1: .*cannot interpret .*method "?ConfirmV2/)])
  })

  it("halts an old replica that catches up long after the method was used", () => {
    const { halts } = run(
      ids.map(() => newSeats),
      Effect.fnUntraced(function* ({ stop, restart }) {
        yield* seats.hold(ANN)
        yield* stop(1)
        yield* holdMany("before")
        yield* seats.confirmV2(ANN)
        yield* holdMany("after")
        yield* restart(1, oldSeats)
        yield* seats.hold({ seat: "B", user: "bob" })
        yield* restart(1, newSeats)
      })
    )
    // The protocol chooses whether the replica fetches a snapshot or the missing decisions.
    expect(halts).toEqual([expect.stringMatching(/^1: .*cannot interpret .*method "?ConfirmV2/)])
  })

  // Node 1 is the first leader, so it runs each version once.
  it.each([1, 2])("rejects an early call if two nodes from node %i on are upgraded", (first) => {
    const { halts } = run(
      ids.map((id) => (id === first || id === first + 1 ? newSeats : oldSeats)),
      Effect.fnUntraced(function* () {
        yield* seats.hold(ANN)
        expect((yield* Effect.flip(seats.confirmV2(ANN))).message).toMatch(/^\[invalid_argument]/)
        for (const seat of "BCDE") yield* seats.hold({ seat, user: "bob" })
        yield* seats.confirm(ANN)
      })
    )
    expect(halts).toEqual([])
  })

  it.each([1, 2])("never both rejects and executes a call on six nodes (seed %i)", (seed) => {
    run(
      [newSeats, newSeats, newSeats, newSeats, oldSeats, oldSeats],
      Effect.fnUntraced(function* ({ restart }) {
        yield* seats.hold(ANN)
        const isRejected = yield* Effect.isFailure(seats.confirmV2(ANN))
        for (const node of [5, 6]) yield* restart(node, newSeats)
        // Confirm fails once ConfirmV2 has executed.
        expect(yield* Effect.isSuccess(seats.confirm(ANN))).toBe(isRejected)
      }),
      undefined,
      { seed }
    )
  })
})
