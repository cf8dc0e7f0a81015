/** Checks the number of message delays that each protocol's page states for its normal case. */
import { globSync } from "node:fs"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Protocol } from "quorate"
import {
  Avid,
  AvidNode,
  BinaryAgreement,
  BinaryAgreementNode,
  Bracha,
  ReliableBroadcast
} from "quorate/blocks"
import { Simulation } from "quorate/testing"
import { type ProtocolSystem, resolveAt, type System } from "../../bench/harness/experiment.ts"
import { getTuning } from "../../bench/harness/plan.ts"
import { consensus } from "../../bench/workloads/consensus.ts"
import { hetpaxos } from "../../bench/workloads/hetpaxos.ts"
import { paxos } from "../../bench/workloads/paxos.ts"
import alea from "../../examples/alea/bench.ts"
import benOr from "../../examples/ben-or/bench.ts"
import { EPaxosNode } from "../../examples/epaxos/epaxos.ts"
import { swap } from "../../examples/epaxos/register.ts"
import { FastPaxosNode } from "../../examples/fast-paxos/fastPaxos.ts"
import { FastPaxos } from "../../examples/fast-paxos/gen/fastpaxos/v1/fastpaxos_quorate.ts"
import minimmit from "../../examples/minimmit/bench.ts"
import { Raft } from "../../examples/raft/gen/raft/v1/raft_quorate.ts"
import { RaftNode } from "../../examples/raft/raft.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { write } from "../../examples/register/register.ts"
import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { Decree } from "../../examples/single-decree/gen/decree/v1/decree_quorate.ts"
import tendermint from "../../examples/tendermint/bench.ts"
import { ROOT, readSource } from "../repository/sources.ts"

const DELAY_MS = 25
const POINT = { system: "", nodes: 4, payloadBytes: 16, fault: "none", ...getTuning({}) } as const

type Case = readonly [Protocol<any, any>, Effect.Effect<unknown, unknown, any>, object?]

const fromSystem = (system: System | undefined, options: object = {}): Case => {
  const { protocol, call, group } = system as ProtocolSystem
  const model = group?.faults && { model: group.faults }
  return [resolveAt(protocol, POINT), resolveAt(call, POINT), { ...model, ...options }]
}

const BYZANTINE = { model: "byzantine" }
/** A single decree is chosen only once, so only the first call counts. */
const FIRST_CALL = { nodes: 5, warmupSeconds: 0, seconds: 0.001 }
const of = [1, 2, 3, 4, 5]
const FAST = { ...FIRST_CALL, quorums: { fast: { needed: 4, of }, classic: { needed: 3, of } } }
const data = new Uint8Array(16)

const CASES: Readonly<Record<string, Case>> = {
  abd: [RegisterNode, write("a")],
  alea: fromSystem(alea.systems["alea"]),
  avid: [AvidNode, Avid.use((it) => it.disperse({ data })), BYZANTINE],
  "ben-or": fromSystem(benOr.systems["0 yes"], { nodes: 5 }),
  "binary-agreement": [
    BinaryAgreementNode,
    BinaryAgreement.use((it) => it.agree({ yes: [] })),
    BYZANTINE
  ],
  bracha: [Bracha, ReliableBroadcast.use((it) => it.broadcast({ text: "a" })), BYZANTINE],
  epaxos: [EPaxosNode, swap(1, "key", "value"), { nodes: 5 }],
  "fast-paxos": [FastPaxosNode, FastPaxos.use((it) => it.propose({ text: "a" })), FAST],
  hetpaxos: fromSystem(hetpaxos),
  "honey-badger": fromSystem(consensus.honeyBadger),
  hotstuff: fromSystem(consensus.hotstuff),
  minimmit: fromSystem(minimmit.systems["minimmit"], { nodes: 6 }),
  "multi-paxos": fromSystem(paxos, { nodes: 5 }),
  mysticeti: fromSystem(consensus.mysticeti),
  paxos: [DecreeNode, Decree.use((it) => it.propose({ text: "a" })), FIRST_CALL],
  pbft: fromSystem(consensus.pbft),
  raft: [RaftNode, Raft.use((it) => it.add({ amount: 1 })), { nodes: 5 }],
  simplex: fromSystem(consensus.simplex),
  tendermint: fromSystem(tendermint.systems["tendermint"])
}

it.effect.each(Object.keys(CASES))(
  "a call to %s takes as long as its page states",
  (name) =>
    Effect.gen(function* () {
      const [protocol, call, options] = CASES[name]!
      const sites = { names: ["all"], roundTripMs: [[2 * DELAY_MS]] }
      const load = { nodes: 4, inflight: 1, warmupSeconds: 2, seconds: 6, costUs: { message: 0 } }
      const result = yield* Simulation.measure(protocol, call, { ...load, sites, ...options })
      const { text } = readSource(`docs/protocols/${name}.md`)
      const [, stated] = /^## Message delays\s+[^.]*?takes\s+(\d+) message delays/m.exec(text) ?? []
      expect(result.errors).toBe(0)
      // The coin decides how many rounds an agreement needs, so its page states the minimum.
      const ends = result.completions.map(([ms]) => ms)
      const shortestMs = Math.min(...ends.slice(1).map((ms, i) => ms - ends[i]!))
      const ms = name === "binary-agreement" ? shortestMs : result.maxUs / 1_000
      expect(ms / DELAY_MS).toBeCloseTo(Number(stated), 1)
    }) as Effect.Effect<void>
)

it("every protocol's page has a case", () => {
  const pages = globSync("*.md", { cwd: `${ROOT}docs/protocols` }).filter((page) =>
    readSource(`docs/protocols/${page}`).text.includes("## Differences from the paper")
  )
  expect(pages.map((page) => page.slice(0, -3)).sort()).toEqual(Object.keys(CASES))
})
