/** Replicas with different versions or different states, under each consensus protocol. */
import * as Effect from "effect/Effect"
import { type NodeId, type Protocol, StateMachine } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { describe, expect, it } from "vitest"
import { DISPUTE_TIMEOUT_MS } from "../../apps/paxos/divergence.ts"
import { type SimulateOptions, simulate, toPrograms } from "../../src/testing/internal.ts"
import { NewPayments, newDefinition, newPayments, oldPayments } from "../sim/payments.ts"
import { withWindow } from "../sim/protocols.ts"

type Version = StateMachine.StateMachine
type MakeProtocol = (application: Version) => Protocol<any, never>
type Client = Effect.Effect<unknown, unknown, any>

/** Runs one client without faults. Node `i` runs `versions[i - 1]`. */
const run = (
  protocolOf: MakeProtocol,
  versions: ReadonlyArray<Version>,
  client: Client,
  more: Partial<SimulateOptions> = {}
) => {
  const specOf = (version: Version) => withWindow(protocolOf(version).spec, 8)
  const isCrash = protocolOf === paxos
  const halts = new Map<NodeId, string>()
  const { failure } = simulate({
    spec: specOf(newPayments),
    nodes: versions.length,
    model: isCrash ? "crash" : "byzantine",
    byzantine: 0,
    seed: 2,
    faults: "none",
    crash: false,
    choices: [],
    programs: toPrograms(protocolOf(newPayments), [client]),
    guarantees: { totality: false, quorums: true },
    limits: { bodyBytesMax: 1_048_576 },
    ...more,
    decorate: {
      spec: (_, node) => specOf(versions[node - 1]!),
      ports: (ports, node) => ({ ...ports, halt: (reason) => void halts.set(node, reason) }),
      ...more.decorate
    }
  })
  return { failure, halts }
}

const PROTOCOLS: ReadonlyArray<{
  readonly name: string
  readonly protocolOf: MakeProtocol
  readonly calls: StateMachine.Client<typeof NewPayments, Paxos | Pbft | HetPaxos>
  readonly nodes: number
}> = [
  { name: "Paxos", protocolOf: paxos, calls: StateMachine.client(NewPayments, Paxos), nodes: 3 },
  { name: "PBFT", protocolOf: pbft, calls: StateMachine.client(NewPayments, Pbft), nodes: 4 },
  {
    name: "Heterogeneous Paxos",
    protocolOf: hetpaxos,
    calls: StateMachine.client(NewPayments, HetPaxos),
    nodes: 4
  }
]

/** A version whose state differs from that of `newPayments`, although its results do not. */
const deviant = (mark: number): Version =>
  StateMachine.make(NewPayments, {
    ...newDefinition,
    initial: () => ({ ...newDefinition.initial(), mark })
  })

describe.each(PROTOCOLS)("$name", ({ protocolOf, calls, nodes }) => {
  const versions = (first: ReadonlyArray<Version>, rest: Version) =>
    Array.from({ length: nodes }, (_, i) => first[i] ?? rest)

  it("rejects a new field without halting a replica, although the leader knows it", () => {
    const seen: Array<unknown> = []
    const client = Effect.gen(function* () {
      yield* calls.pay({ amount: 1 })
      seen.push((yield* Effect.flip(calls.pay({ amount: 10, tip: 5 }))).message)
      seen.push((yield* Effect.flip(calls.getSum({ tip: 5 }))).message)
      seen.push((yield* calls.pay({ amount: 1 })).amount)
    })
    const upgraded = new Array(nodes - 2).fill(newPayments)
    const { failure, halts } = run(protocolOf, versions(upgraded, oldPayments), client)
    const rejected = expect.stringContaining("unknown field 3 in payments.Payment")
    expect({ failure, halts, seen }).toEqual({ halts: new Map(), seen: [rejected, rejected, 102] })
  })

  it("halts only the replica whose state differs from that of a quorum", () => {
    const client = Effect.forEach(new Array(34), () => calls.pay({ amount: 1 }))
    const { halts } = run(protocolOf, versions([newPayments, deviant(1)], newPayments), client)
    const reason = expect.stringMatching(/^replica state diverged: .* (slot |slots\/)\d+/)
    expect([...halts]).toEqual([[2, reason]])
  })
})

describe("Paxos", () => {
  const { pay } = StateMachine.client(NewPayments, Paxos)
  /** An idle leader reaches the first checkpoint within 8 seconds of virtual time. */
  const outlastDispute = { scriptMs: 8_000 + DISPUTE_TIMEOUT_MS }

  it("halts every replica if no quorum agrees on a digest", () => {
    const { halts } = run(paxos, [1, 2, 3].map(deviant), Effect.void, outlastDispute)
    expect([...halts.keys()].sort()).toEqual([1, 2, 3])
  })

  it("keeps the majority running after it has outvoted a replica", () => {
    const { halts } = run(
      paxos,
      [deviant(1), newPayments, newPayments],
      Effect.void,
      outlastDispute
    )
    expect([...halts.keys()]).toEqual([1])
  })

  it("accepts a new field as soon as the last replica has restarted with it", () => {
    const versions = [newPayments, newPayments, oldPayments]
    const seen: Array<unknown> = []
    let upgrade: () => void
    const script: SimulateOptions["script"] = ({ world, nodes }) => {
      upgrade = () =>
        world.time.after(0, () => {
          versions[2] = newPayments
          nodes[2]!.crash()
          nodes[2]!.boot()
        })
    }
    const client = Effect.gen(function* () {
      yield* pay({ amount: 0 })
      seen.push((yield* Effect.flip(pay({ tip: 5 }))).message)
      upgrade()
      seen.push((yield* Effect.retry(pay({ tip: 5 }), { times: 1_000 })).amount)
    })
    expect(run(paxos, versions, client, { script }).failure).toBeUndefined()
    expect(seen).toEqual([expect.stringContaining("payments.Payment on node 3"), 105])
  })
})

describe.each(PROTOCOLS.slice(1))("$name", ({ protocolOf, calls }) => {
  it("halts a single old replica when a quorum commits a new field", () => {
    const versions = [newPayments, newPayments, newPayments, oldPayments]
    const { halts } = run(protocolOf, versions, calls.pay({ tip: 5 }))
    expect([...halts]).toEqual([[4, expect.stringContaining("cannot interpret a committed")]])
  })

  it("keeps running when a Byzantine client and leader propose an unknown field", () => {
    const seen: Array<number> = []
    const client = Effect.gen(function* () {
      for (let i = 0; i < 4; i++) {
        yield* Effect.ignore(calls.pay({ amount: 10, tip: 5 }))
        seen.push((yield* calls.pay({ amount: 1 })).amount)
      }
    })
    const versions = [newPayments, oldPayments, oldPayments, oldPayments]
    const { halts } = run(protocolOf, versions, client)
    expect({ halts, seen }).toEqual({ halts: new Map(), seen: [101, 102, 103, 104] })
  })
})
