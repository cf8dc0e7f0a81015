/**
 * Translates simulated Heterogeneous Paxos runs into traces for the HPaxos TLA+ specification.
 *
 * The specification describes a single consensus instance, so only the first slot is translated.
 * Its acceptors receive messages one at a time, but our logs record only what each acceptor sent.
 * The translation therefore infers the receive events from the messages that each sent message
 * references.
 */

import { type Ballot, derive, isAbove, isSameBallot, type Vertex } from "../../apps/hetpaxos/dag.ts"
import { buildGraph } from "../../apps/hetpaxos/groupGraph.ts"
import {
  type Bits,
  containsSet,
  hasBit,
  type LearnerGraph,
  type SetFamily,
  toRanks
} from "../../apps/hetpaxos/learnerGraph.ts"
import type { State } from "../../apps/hetpaxos/state.ts"
import { encodeCalls } from "../../src/testing/internal.ts"
import { loadSimulation } from "../sim/groupFiles.ts"
import { type LoggedMessage, recordMessages } from "./loggedMessages.ts"
import type { TlaTarget } from "./target.ts"

/** The slot whose messages are checked. */
const SLOT = 1

const toHex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const formatSet = (items: Iterable<unknown>): string => `{${[...items].join(", ")}}`
const formatSequence = (items: ReadonlyArray<unknown>): string => `<<${items.join(",\n")}>>`
/** Formats a bit set as IDs. Acceptors are numbered from 1, and learners follow the acceptors. */
const formatIds = (set: Bits, first: number): string =>
  formatSet(toRanks(set).map((rank) => first + rank))

/** Replays one slot's messages to derive the corresponding events of the specification. */
class Slot {
  readonly events: Array<string> = []
  /** The proposed ballots, in ascending order. */
  readonly ballots: ReadonlyArray<Ballot>
  private readonly graph: LearnerGraph
  private readonly proposals = new Map<string, Ballot>()
  private readonly nodes = new Map<string, Vertex>()
  /** For each message digest, the event numbers of the message and its causal past. */
  private readonly past = new Map<string, ReadonlySet<number>>()
  /** The events that each acceptor has received or sent. */
  private readonly known = new Map<number, Set<number>>()
  /** Each acceptor's most recent message. */
  private readonly last = new Map<number, Vertex>()
  private readonly decided = new Set<number>()

  constructor(graph: LearnerGraph, logged: ReadonlyArray<LoggedMessage>) {
    this.graph = graph
    const slotMessages = logged.filter(({ message }) => message.slot === SLOT)
    for (const { phase, name, message } of slotMessages) {
      const { value, ballot: number } = message
      if (phase !== "propose") continue
      const first = value.case === "batch" ? name : this.proposals.get(toHex(value.value))!.value
      this.proposals.set(name, { number, value: first })
    }
    this.ballots = [...this.proposals.values()].sort((a, b) => (isAbove(a, b) ? 1 : -1))
    for (const entry of slotMessages) {
      if (entry.phase === "propose") this.propose(entry)
      if (entry.phase === "promiseOrVote") this.promiseOrVote(entry)
      if (entry.phase === "decide") this.decide(entry)
    }
  }

  private numberOf(ballot: Ballot): number {
    return this.ballots.findIndex((one) => isSameBallot(one, ballot)) + 1
  }

  private propose({ name }: LoggedMessage): void {
    const bal = this.numberOf(this.proposals.get(name)!)
    this.events.push(`[type |-> "proposal", bal |-> ${bal}]`)
    this.past.set(name, new Set([this.events.length]))
  }

  private promiseOrVote({ from, name, message }: LoggedMessage): void {
    const { graph, nodes, past } = this
    const refs: ReadonlyArray<string> = message.refs.map(toHex)
    const proposal = toHex(message.proposal)
    const promisedBallot = this.proposals.get(proposal)
    const node = derive(graph, nodes, { name, author: from - 1, refs, promisedBallot })
    if (typeof node === "string") throw new Error(`invalid message from node ${from}: ${node}`)
    nodes.set(name, node)
    const known = this.known.get(from) ?? new Set()
    this.known.set(from, known)
    const answered = [...(past.get(proposal) ?? [])]
    const referenced = new Set(refs.flatMap((ref) => [...past.get(ref)!]).sort((a, b) => a - b))
    // If the acceptor skipped a response, its referenced messages must not be received before the
    // proposal. See `hasSkipped`.
    const isLate = promisedBallot !== undefined && this.hasSkipped(from, refs, referenced)
    // The proposal comes last, because the specification's acceptor responds to it immediately.
    const receives = [...(isLate ? [] : referenced), ...answered].filter((it) => !known.has(it))
    const learners = formatIds(promisedBallot ? node.fresh : node.votes, graph.acceptors.length + 1)
    this.events.push(
      `[type |-> "${promisedBallot ? "promise" : "vote"}", acc |-> ${from}, ` +
        `bal |-> ${this.numberOf(node.ballot)}, learners |-> ${learners}, ` +
        `receives |-> <<${receives}>>]`
    )
    const eventNumber = this.events.length
    past.set(name, new Set([...referenced, ...answered, eventNumber].sort((a, b) => a - b)))
    for (const event of [...receives, eventNumber]) known.add(event)
    this.last.set(from, node)
  }

  /**
   * Returns true if the acceptor skipped a response that the specification would have required.
   * Our acceptor processes messages in batches and responds only to the highest proposal, whereas
   * the specification's acceptor responds to each message. The trace must then deliver the
   * referenced messages after the proposal.
   */
  private hasSkipped(from: number, refs: ReadonlyArray<string>, referenced: ReadonlySet<number>) {
    const { graph, nodes } = this
    const last = this.last.get(from)
    const proposed = [...this.proposals].some(([name, ballot]) => {
      const [event] = this.past.get(name) ?? []
      const isNew =
        event !== undefined && referenced.has(event) && !this.known.get(from)!.has(event)
      return isNew && (last === undefined || isAbove(ballot, last.ballot))
    })
    if (proposed || last === undefined) return proposed
    const before = refs.filter((ref) => !isAbove(nodes.get(ref)!.ballot, last.ballot))
    return typeof derive(graph, nodes, { name: "", author: from - 1, refs: before }) !== "string"
  }

  private decide({ message }: LoggedMessage): void {
    const votes: ReadonlyArray<Vertex> = message.refs.map((ref: Uint8Array) =>
      this.nodes.get(toHex(ref))
    )
    for (const [l, quorums] of this.graph.quorums.entries()) {
      const ballot = this.ballots.find((ballot) => {
        const counted = votes.filter((it) => hasBit(it.votes, l) && isSameBallot(it.ballot, ballot))
        const voters = counted.reduce((set, { author }) => set | (1 << author), 0)
        return containsSet(quorums, voters)
      })
      if (ballot === undefined || this.decided.has(l)) continue
      this.decided.add(l)
      const learner = this.graph.acceptors.length + 1 + l
      this.events.push(
        `[type |-> "decision", learner |-> ${learner}, bal |-> ${this.numberOf(ballot)}]`
      )
    }
  }
}

/** Injects a bug by lowering each quorum's threshold by one acceptor. */
const shrinkQuorums = (graph: LearnerGraph): LearnerGraph => ({
  ...graph,
  quorums: graph.quorums.map((sets) => ({ ...sets, needed: sets.needed - 1 }))
})

export const hpaxos: TlaTarget = {
  bug: "votes before a quorum has promised",
  recorded: (seeds, hasBug) => {
    // Nodes merge all learners into one if the learner graph permits it. This file's graph does
    // not, so the runs exercise separate votes for each learner, as in the specification.
    const run = loadSimulation("test/support/stallingPayments.json", "hetpaxos")
    const { spec: plain, calls, ...group } = { ...run, allowBlocking: true }
    const stateful = plain.stateful!
    const state: NonNullable<typeof stateful.state> = (node) => {
      const state = stateful.state!(node) as State
      return { ...state, graph: shrinkQuorums(state.graph) }
    }
    const spec = hasBug ? { ...plain, stateful: { ...stateful, state } } : plain
    const faults = { byzantine: 0, faults: "all", crash: true } as const
    const choices = encodeCalls(spec, calls)
    const slots = seeds.map((seed) => {
      const { logged, system } = recordMessages({ ...group, ...faults, spec, choices, seed })
      const graph = buildGraph(system)
      const { events, ballots } = new Slot(hasBug ? shrinkQuorums(graph) : graph, logged)
      return { graph, events, ballots }
    })
    const { acceptors, quorums, trust } = slots[0]!.graph
    const learner = acceptors.length + 1
    const subsets = Array.from({ length: 2 ** acceptors.length }, (_, set) => set)
    const listed = (sets: SetFamily) => subsets.filter((set) => containsSet(sets, set))
    const needs = quorums.flatMap((sets, l) =>
      listed(sets).map((set) => `<<${learner + l}, ${formatIds(set, 1)}>>`)
    )
    const agree = trust.flatMap((row, a) =>
      row.flatMap((sets, b) =>
        listed(sets).map((set) => `<<${learner + a}, ${learner + b}, ${formatIds(set, 1)}>>`)
      )
    )
    const highest = Math.max(...slots.map(({ ballots }) => ballots.length))
    const runs = slots.map(({ events, ballots }) => {
      const names = [...new Set(ballots.map(({ value }) => value))]
      // All runs share one ballot range in the specification, so pad it with unused ballots.
      const values = Array.from({ length: highest }, (_, i) =>
        Math.max(0, names.indexOf(ballots[i]?.value ?? ""))
      )
      return `[values |-> ${formatSequence(values)}, events |-> ${formatSequence(events)}]`
    })
    return [
      `Nodes == 1..${acceptors.length}`,
      `Learners == ${learner}..${acceptors.length + quorums.length}`,
      `Needs == ${formatSet(needs)}`,
      `Agree == ${formatSet(agree)}`,
      `HighestBallot == ${highest}`,
      `Runs == ${formatSequence(runs)}`
    ].join("\n")
  }
}
