/**
 * An abstract model of src/server/membership/membership.ts, for groups with a state machine.
 *
 * Within an epoch, a quorum of running members appends to the log atomically, and each member
 * learns of the stop sign in a separate step. A Byzantine node votes, signs and reports anything,
 * or nothing.
 *
 * - Safety: no quorum lacks an acknowledged write, and each epoch has one configuration.
 * - Progress: from every state, the correct nodes alone can reach one in which they serve writes.
 */
import { listSubsets, type Model, type Step } from "./explore.ts"

/** A configuration is a string with one letter for each member. */
export interface Scenario {
  readonly first: string
  /** The competing successors of each configuration. */
  readonly next: Readonly<Record<string, ReadonlyArray<string>>>
  /** The Byzantine node. Without one, the group tolerates crashes. */
  readonly liar?: string
}

/** Weakened rules, each of which must violate a property. */
export const MUTANTS = [
  "vote without the state",
  "stop a removed member at once",
  "leave without a certificate",
  "leave without the state",
  "skip to the newest epoch",
  "accept f signatures"
] as const

/** Epochs are numbered from 0, and -1 means none. */
interface Node {
  readonly name: string
  /** The epoch in which the node votes. */
  readonly running: number
  /** The latest epoch whose initial state it holds. */
  readonly held: number
  /** The latest epoch for which it has a certificate. */
  readonly known: number
  /** The epoch whose handover it has signed. */
  readonly signed: number
  /** The number of writes on its disk. */
  readonly writes: number
}

interface State {
  /** The decided configurations, each with the number of writes in its initial state. */
  readonly chain: ReadonlyArray<{ readonly config: string; readonly writes: number }>
  readonly acknowledged: number
  /** The correct nodes that have neither been stopped nor lost their disks. */
  readonly nodes: ReadonlyArray<Node>
  /** The names of the nodes that have lost their disks, in alphabetical order. */
  readonly lost: string
}

export class MembershipModel implements Model<State> {
  readonly initial: State
  private readonly scenario: Scenario
  private readonly mutant: (typeof MUTANTS)[number] | undefined

  constructor(scenario: Scenario, mutant?: (typeof MUTANTS)[number]) {
    this.scenario = scenario
    this.mutant = mutant
    const { first, next, liar } = scenario
    const names = [...new Set(first + Object.values(next).flat().join(""))]
    const nodes = names.flatMap((name) => {
      const epoch = first.includes(name) ? 0 : -1
      const node = { name, running: epoch, held: epoch, known: 0, signed: -1, writes: 0 }
      return name === liar ? [] : [node]
    })
    const chain = [{ config: first, writes: 0 }]
    this.initial = { chain, acknowledged: 0, nodes, lost: "" }
  }

  toKey({ chain, acknowledged, nodes, lost }: State): string {
    const codes = [acknowledged]
    for (const { name, running, held, known, signed, writes } of nodes)
      codes.push(name.charCodeAt(0), running + 1, held + 1, known, signed + 1, writes)
    const configs = chain.map(({ config, writes }) => config + writes)
    return [lost, ...configs, String.fromCharCode(...codes)].join()
  }

  isGoal(state: State): boolean {
    const last = state.chain.length - 1
    return listVoters(state, last).length >= this.getQuorum(state.chain[last]!.config)
  }

  *steps(state: State): Generator<Step<State>> {
    yield* this.decide(state)
    for (const node of state.nodes) {
      yield* this.certify(state, node)
      yield* this.open(state, node)
      yield* this.leave(state, node)
    }
  }

  private *decide(state: State): Generator<Step<State>> {
    const { chain, acknowledged, lost } = state
    const { config } = chain.at(-1)!
    const needed = this.getQuorum(config) - this.countLiars(config)
    for (const quorum of listSubsets(listVoters(state, chain.length - 1), needed)) {
      const label = quorum.map(({ name }) => name).join("")
      const writes = Math.max(...quorum.map((node) => node.writes))
      const append = (count: number) =>
        quorum.reduce((next, { name }) => update(next, name, { writes: count }), state)
      if (writes < acknowledged) yield { label: `${label} vote`, next: "a write is lost" }
      if (acknowledged === 0)
        yield { label: `${label} write`, next: { ...append(1), acknowledged: 1 } }
      for (const next of this.scenario.next[config] ?? []) {
        const isEndorsed = [...next].every((it) => config.includes(it) || !lost.includes(it))
        if (!isEndorsed || !this.isTolerated(state, next)) continue
        const decided = { ...append(writes), chain: [...chain, { config: next, writes }] }
        yield { label: `${label} decide on ${next}`, next: decided }
      }
    }
  }

  private *certify(state: State, node: Node): Generator<Step<State>> {
    const { mutant } = this
    const { name, running, held, known } = node
    const successor = state.chain[running + 1]
    if (running >= 0 && held === running && successor !== undefined) {
      const { config } = state.chain[running]!
      const missing = this.getQuorum(config) - listVoters(state, running).length
      const next = update(state, name, {
        held: running + 1,
        writes: successor.writes,
        signed: running,
        running: mutant === "leave without a certificate" ? -1 : running
      })
      if (missing <= this.countLiars(config))
        yield { label: `${name} executes the stop sign`, next, isFair: missing <= 0 }
    }
    const learn = (epoch: number) =>
      update(state, name, {
        known: epoch,
        signed: -1,
        running: mutant === "leave without the state" ? -1 : running
      })
    const { config } = state.chain[known]!
    const liars = this.countLiars(config)
    const needed = this.getUntrusted(config) + (mutant === "accept f signatures" ? 0 : 1)
    const signers = state.nodes.filter(({ signed }) => signed === known).length
    if (liars > 0 && liars >= needed)
      yield { label: `${name} follows a forgery`, next: "an epoch has two configurations" }
    if (known < state.chain.length - 1 && signers + liars >= needed)
      yield { label: `${name} certifies`, next: learn(known + 1), isFair: signers >= needed }
    for (const { name: peer, known: epoch } of state.nodes)
      if (epoch > known) yield { label: `${name} asks ${peer}`, next: learn(epoch), isFair: true }
  }

  private *open(state: State, node: Node): Generator<Step<State>> {
    const { mutant } = this
    const { name } = node
    const skips = mutant === "skip to the newest epoch" || mutant === "leave without the state"
    for (let epoch = Math.max(node.running + 1, node.held); epoch <= node.known; epoch++) {
      const { config, writes } = state.chain[epoch]!
      if (!config.includes(name) || (skips && epoch < node.known)) continue
      // The certificate names the digest of the state, so one correct holder is enough.
      const isHeld = state.nodes.some(({ held }) => held === epoch)
      const inherited = isHeld && { held: epoch, writes: Math.max(node.writes, writes) }
      const next = update(state, name, { running: epoch, ...inherited })
      if (isHeld || mutant === "vote without the state")
        yield { label: `${name} opens epoch ${epoch}`, next, isFair: true }
    }
  }

  private *leave(state: State, node: Node): Generator<Step<State>> {
    const { chain } = state
    const { name, running, held, known } = node
    if (running >= 0 && held > running && known >= held && !chain[held]!.config.includes(name))
      yield { label: `${name} retires`, next: update(state, name, { running: -1 }), isFair: true }
    const { config } = chain[known]!
    const isReleased =
      this.countMissing(state, known) <= this.countLiars(config) ||
      this.mutant === "stop a removed member at once"
    if (held >= 0 && !config.includes(name) && isReleased)
      yield { label: `${name} is stopped`, next: remove(state, name) }
    // Any node can lose its disk, within the fault budget of each epoch that is still needed.
    const established = chain.findLastIndex((_, epoch) => this.countMissing(state, epoch) <= 0)
    const next = { ...remove(state, name), lost: [...state.lost, name].sort().join("") }
    if (chain.slice(Math.max(0, established)).every((it) => this.isTolerated(next, it.config)))
      yield { label: `${name} loses its disk`, next }
  }

  /** Returns how many more members must hold the epoch's state before they are a quorum. */
  private countMissing(state: State, epoch: number): number {
    const { config } = state.chain[epoch]!
    const holders = state.nodes.filter(
      ({ name, held, known }) => config.includes(name) && Math.min(held, known) >= epoch
    )
    return this.getQuorum(config) - holders.length
  }
  private isTolerated(state: State, config: string): boolean {
    const lost = [...config].filter((name) => state.lost.includes(name)).length
    return lost + this.countLiars(config) <= (config.length - 1) / (this.scenario.liar ? 3 : 2)
  }
  private getUntrusted(config: string): number {
    return this.scenario.liar ? Math.floor((config.length - 1) / 3) : 0
  }
  private getQuorum(config: string): number {
    return Math.floor((config.length + this.getUntrusted(config)) / 2) + 1
  }
  private countLiars(config: string): number {
    return Number(config.includes(this.scenario.liar ?? "-"))
  }
}

const listVoters = ({ nodes }: State, epoch: number) =>
  nodes.filter(({ running }) => running === epoch)

const update = (state: State, name: string, change: Partial<Node>): State => ({
  ...state,
  nodes: state.nodes.map((node) => (node.name === name ? { ...node, ...change } : node))
})

const remove = (state: State, name: string): State => ({
  ...state,
  nodes: state.nodes.filter((node) => node.name !== name)
})
