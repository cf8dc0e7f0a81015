/**
 * `npm run tool -- diagrams`: draws the diagrams in docs/protocols. Each diagram shows the messages
 * of one call in a fault-free simulation run.
 */

import { writeFileSync } from "node:fs"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Protocol } from "quorate"
import { StateMachine } from "quorate"
import type { Simulation } from "quorate/testing"
import { BinaryAgreementNode } from "../../apps/blocks/agreement.ts"
import { AvidNode } from "../../apps/blocks/avid.ts"
import { log } from "../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../apps/hetpaxos/protocol.ts"
import { paxos } from "../../apps/paxos/protocol.ts"
import { NormalCase } from "../../apps/pbft/normalCase.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import type { Experiment, ProtocolSystem } from "../../bench/harness/experiment.ts"
import { BenOrNode } from "../../examples/ben-or/benOr.ts"
import { BenOr } from "../../examples/ben-or/gen/benor/v1/benor_quorate.ts"
import { FastPaxosNode } from "../../examples/fast-paxos/fastPaxos.ts"
import { FastPaxos } from "../../examples/fast-paxos/gen/fastpaxos/v1/fastpaxos_quorate.ts"
import hotstuff from "../../examples/hotstuff/bench.ts"
import minimmit from "../../examples/minimmit/bench.ts"
import mysticeti from "../../examples/mysticeti/bench.ts"
import { Raft } from "../../examples/raft/gen/raft/v1/raft_quorate.ts"
import { RaftNode } from "../../examples/raft/raft.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { read } from "../../examples/register/register.ts"
import simplex from "../../examples/simplex/bench.ts"
import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { Decree } from "../../examples/single-decree/gen/decree/v1/decree_quorate.ts"
import tendermint from "../../examples/tendermint/bench.ts"
import { BinaryAgreement } from "../../gen/agreement/v1/agreement_quorate.ts"
import { Avid } from "../../gen/avid/v1/avid_quorate.ts"
import { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { Normal } from "../../gen/pbft/v1/normal_quorate.ts"
import { type LoggedEvent, recordRun, toSimulateOptions } from "../../src/testing/internal.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"

exitIfHelpRequested(`Usage: npm run tool -- diagrams

Redraw the message diagrams in docs/protocols from fault-free simulation runs.

Options:
  -h, --help  Show this help

Example:
  npm run tool -- diagrams
`)

type Run = readonly [
  Protocol<any, never>,
  Effect.Effect<unknown, unknown, any>,
  Simulation.Options<any> & { readonly nodes: number }
]

const [CRASH, BYZANTINE] = [{ nodes: 3 }, { nodes: 4, byzantine: 0 }]
const [text, amount] = ["a", 1]
const of = [1, 2, 3, 4]
const quorums = { fast: { needed: 3, of }, classic: { needed: 3, of } }

const getWorkload = ({ systems }: Experiment) => {
  const { protocol, call } = Object.values(systems)[0] as ProtocolSystem
  return [protocol as Run[0], call as Run[1]] as const
}

const RUNS: { readonly [page: string]: Run } = {
  bracha: [Bracha, ReliableBroadcast.use((it) => it.broadcast({ text })), BYZANTINE],
  avid: [AvidNode, Avid.use((it) => it.disperse({ data: Uint8Array.of(1) })), BYZANTINE],
  abd: [RegisterNode, read, CRASH],
  "ben-or": [BenOrNode, BenOr.use((it) => it.agree({ yes: [1, 2, 3] })), CRASH],
  "binary-agreement": [BinaryAgreementNode, BinaryAgreement.use((it) => it.agree({})), BYZANTINE],
  paxos: [DecreeNode, Decree.use((it) => it.propose({ text })), CRASH],
  "fast-paxos": [FastPaxosNode, FastPaxos.use((it) => it.propose({ text })), { nodes: 4, quorums }],
  "multi-paxos": [paxos(log), StateMachine.client(Log, Paxos).append({ text }), CRASH],
  raft: [RaftNode, Raft.use((it) => it.add({ amount })), CRASH],
  pbft: [NormalCase, Normal.use((it) => it.add({ amount })), BYZANTINE],
  tendermint: [...getWorkload(tendermint), BYZANTINE],
  hotstuff: [...getWorkload(hotstuff), BYZANTINE],
  simplex: [...getWorkload(simplex), BYZANTINE],
  minimmit: [...getWorkload(minimmit), { nodes: 6, byzantine: 0 }],
  mysticeti: [...getWorkload(mysticeti), BYZANTINE],
  hetpaxos: [hetpaxos(log), StateMachine.client(Log, HetPaxos).append({ text }), BYZANTINE]
}

/** By this time the nodes have elected a leader, and no heartbeat is in flight. */
const START_MS = 2_075
/** Recording continues this long after the call completes, to include slow nodes' messages. */
const AFTER_MS = 20

/** One communication step, containing at most one message of a method per sender and receiver. */
interface Column {
  readonly name: string
  /** The sender and receiver of each message. The client is 0. */
  readonly arrows: Array<readonly [number, number]>
}

const recordEvents = ([protocol, call, options]: Run, seed: number): ReadonlyArray<LoggedEvent> => {
  const sites = { names: ["here"], roundTripMs: [[0]] }
  const clients = [Effect.delay(call, START_MS)]
  const faultFree = { ...options, faults: "none", sites, clients } as const
  const simulateOptions = toSimulateOptions(protocol, faultFree, Context.empty())
  return recordRun({ ...simulateOptions, seed, crash: false }, { title: "" }).events
}

const toColumns = (events: ReadonlyArray<LoggedEvent>): ReadonlyArray<Column> => {
  const first = events.findIndex(({ kind }) => kind === "called")
  const endMs = events.findLast(({ kind }) => kind === "ended")!.atMs + AFTER_MS
  const lineOf = (participant: number | string): number =>
    typeof participant === "number" ? participant : 0
  const columns: Array<Column> = []
  for (const event of events.slice(first)) {
    if (event.kind !== "sent" || event.at === event.to || event.atMs > endMs) continue
    const { message, method = "", code } = event
    if (!["request", "reply", "phase"].includes(message) || code !== undefined) continue
    const name =
      message === "reply" ? message : method.replace(/.*\/(.)/, (_, c) => c.toLowerCase())
    const [from, to] = [lineOf(event.at), lineOf(event.to)]
    const free = columns.find(
      (it) => it.name === name && !it.arrows.some(([a, b]) => a === from && b === to)
    )
    if (free === undefined) columns.push({ name, arrows: [[from, to]] })
    else free.arrows.push([from, to])
    // The leader replies one step before the other nodes, which places the reply column too early.
    // Move that column to the end when the second reply is added to it.
    if (free?.name === "reply" && free.arrows.length === 2)
      columns.push(...columns.splice(columns.indexOf(free), 1))
  }
  // Messages after the last reply are not part of the call.
  return columns.slice(0, columns.findLastIndex(({ name }) => name === "reply") + 1)
}

const [WIDTH, LEFT, ROW] = [720, 70, 44]

const renderSvg = (columns: ReadonlyArray<Column>, nodes: number): string => {
  const x = (column: number) => Math.round(LEFT + (column / columns.length) * (WIDTH - LEFT - 12))
  const y = (line: number) => 42 + line * ROW
  const lines = Array.from(
    { length: nodes + 1 },
    (_, i) =>
      `<text x="10" y="${y(i) + 4}">${i === 0 ? "client" : `node ${i}`}</text>` +
      `<path d="M${LEFT} ${y(i)}H${WIDTH - 8}" stroke="#aeb5bd"/>`
  )
  const steps = columns.map(({ name, arrows }, i) => {
    const paths = arrows.map(
      ([from, to]) => `<path d="M${x(i + 0.05)} ${y(from)}L${x(i + 0.95)} ${y(to)}"/>`
    )
    return `<text x="${x(i + 0.5)}" y="22" text-anchor="middle" font-weight="bold">${name}</text>
<g stroke="#0072b2" marker-end="url(#tip)">${paths.join("")}</g>`
  })
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${y(nodes) + 20}"
  font-family="sans-serif" font-size="13" fill="#1c2126">
<rect width="100%" height="100%" fill="#fff"/>
<marker id="tip" refX="8" refY="3" markerWidth="8" markerHeight="6" orient="auto">
<path d="M0 0L8 3L0 6z" fill="#0072b2"/></marker>
${[...lines, ...steps].join("\n")}
</svg>
`
}

for (const [page, run] of Object.entries(RUNS)) {
  const file = new URL(`../../docs/protocols/${page}.svg`, import.meta.url)
  // Disk latency varies, and a slow node can miss a step. Choose the run with the fewest steps and
  // then the most messages.
  const runs = Array.from({ length: 20 }, (_, i) => toColumns(recordEvents(run, i + 1)))
  const count = (columns: ReadonlyArray<Column>) => columns.flatMap(({ arrows }) => arrows).length
  const [best] = runs.sort((a, b) => a.length - b.length || count(b) - count(a))
  writeFileSync(file, renderSvg(best!, run[2].nodes))
}
