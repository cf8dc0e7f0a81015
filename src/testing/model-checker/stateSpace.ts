/**
 * The global state space of a small group: its states, enabled events and invariants.
 *
 * A global state is a `row` of integers. It holds the local state ID of each correct node and each
 * client, the number of restarts that remain, and the ID of the client history. A `part` is the
 * index of a process in the row, and in `automata` and `processes`.
 *
 * The network has no state of its own. A sent message stays deliverable forever, so the enabled
 * deliveries follow from the senders' states. This models delay, reordering, duplication and loss.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { Operation } from "../linearizability/operation.ts"
import {
  type Automaton,
  type Event,
  EventTable,
  isAddressedTo,
  type Observation,
  type ProcessId
} from "./automaton.ts"
import { ByzantineMessages } from "./byzantineMessages.ts"
import { ClientAutomaton } from "./clientAutomaton.ts"
import { HistoryTable } from "./histories.ts"
import { formatDecided, ReplicaAutomaton } from "./replicaAutomaton.ts"
import type { StateSpaceOptions } from "./stateSpaceOptions.ts"

/** Returns a description of the violation, or `undefined` if the property holds. */
export type Property = (
  nodes: ReadonlyArray<Observation>,
  operations: ReadonlyArray<Operation>
) => string | undefined

/** Bounds the message delays of a sample run, because a chained protocol never falls silent. */
const PASSES_MAX = 32

export class StateSpace {
  /** Correct nodes, then clients. */
  readonly automata: ReadonlyArray<Automaton>
  readonly processes: ReadonlyArray<ProcessId>
  readonly events = new EventTable()
  readonly adversary: ByzantineMessages
  /** The event that restarts a node. */
  readonly restart: number
  private readonly crashes: number
  /** The ID of the event that advances a node's clock, at most `clockSteps` times. */
  private readonly clock: number
  private readonly clockSteps: number
  /** The event IDs of the requests that can reach each process. */
  private readonly requests: ReadonlyArray<ReadonlyArray<number>>
  private readonly histories = new HistoryTable()
  /** The IDs of sent messages, indexed as `[sender][sender's local state][recipient]`. */
  private readonly outboxes: ReadonlyArray<Array<ReadonlyArray<ReadonlyArray<number>> | undefined>>
  private readonly lists = new ListInterner()
  /** Memoized verdicts, by property name and then by the ID of the observations and history. */
  private readonly violations = new Map<string, Map<number, string | undefined>>()

  constructor(options: StateSpaceOptions) {
    const { system, spec, byzantine, requests, programs, identities, crashes } = options
    const { timers, clock, limits, services, stubs } = options
    const { events } = this
    const isCorrect = (node: NodeId): boolean => !byzantine.includes(node)
    const shared = { system, limits, events, identities }
    const make = (self: NodeId): ReplicaAutomaton =>
      new ReplicaAutomaton({
        self,
        spec: options.specs?.get(self) ?? spec,
        timers: timers(self),
        clock,
        isCorrect,
        services,
        stubs,
        ...shared
      })
    const getRequests = (processId: ProcessId): ReadonlyArray<number> => [
      ...new Set(
        requests.flatMap(({ event, to }) => (to.includes(processId) ? events.intern(event) : []))
      )
    ]
    this.crashes = crashes
    this.restart = events.intern({ kind: "restart" })
    this.clock = events.intern({ kind: "clock", stepMs: clock.stepMs })
    this.clockSteps = clock.steps
    const ids = system.members.filter(isCorrect)
    const clients = programs.map(
      (program, i) => new ClientAutomaton({ self: -1 - i, program, ...shared })
    )
    const clientIds = clients.map((_, i) => -1 - i)
    this.processes = [...ids, ...clientIds]
    this.automata = [...ids.map(make), ...clients]
    this.requests = this.processes.map(getRequests)
    this.outboxes = this.automata.map(() => [])
    this.adversary = new ByzantineMessages(options, events)
    if (byzantine.length === 0 || options.byzantineEvents !== undefined) return
    // The adversary only reuses message bodies that it has seen. Run the group with every node
    // correct, so that it also sees what the Byzantine nodes would send under the protocol.
    const processIds = [...system.members, ...clientIds]
    const requestsByProcess = processIds.map(getRequests)
    // Try the requests in both orders, because a leader's proposal depends on which arrives first.
    for (const order of [requestsByProcess, requestsByProcess.map((calls) => calls.toReversed())])
      this.runOnce([...system.members.map(make), ...clients], processIds, order)
  }

  get initial(): Int32Array {
    const row = new Int32Array(this.automata.length + 2)
    row[this.automata.length] = this.crashes
    return row
  }

  /** Returns the events that are enabled for a process, excluding faults and its timers. */
  getExpectedEvents(row: Int32Array, part: number): ReadonlyArray<number> {
    const messages = this.automata.map((_, from) => this.getOutbox(from, row[from]!)[part]!)
    const events = [this.requests[part]!, ...messages].flat()
    return this.canAdvanceClock(row, part) ? [...events, this.clock] : events
  }

  /** A clock may advance only if it is not ahead of any other, which limits skew to one step. */
  private canAdvanceClock(row: Int32Array, part: number): boolean {
    const { automata, processes, clockSteps } = this
    const clockOf = (index: number): number => automata[index]!.states[row[index]!]!.clock
    const ownClock = clockOf(part)
    return (
      ownClock < clockSteps &&
      processes.every((end, other) => end < 0 || ownClock <= clockOf(other))
    )
  }

  /** Returns the faults that are enabled for a process: Byzantine messages and a restart. */
  getFaultEvents(row: Int32Array, part: number): ReadonlyArray<number> {
    if (this.processes[part]! < 0) return []
    const enabled = this.adversary.all.filter(({ dependencies }) =>
      dependencies.every((it) => this.wasSent(row, it))
    )
    const events = enabled.map(({ event }) => event)
    return row[this.automata.length]! > 0 ? [...events, this.restart] : events
  }

  /** Returns an ID that two states share only if the same messages and faults are enabled. */
  getNetworkId(row: Int32Array): number {
    const { automata, lists } = this
    let list = row[automata.length]! > 0 ? 1 : 0
    for (let i = 0; i < automata.length; i++)
      list = lists.append(list, automata[i]!.states[row[i]!]!.outboxId)
    return list
  }

  /** Returns true if the phase message's author has sent it in this state. */
  private wasSent(row: Int32Array, event: number): boolean {
    const sent = this.events.all[event] as Extract<Event, { kind: "phase" }>
    const part = this.processes.indexOf(sent.from)
    return this.automata[part]!.states[row[part]!]!.sent.includes(event)
  }

  toChoice(part: number, event: number): { readonly to: ProcessId; readonly event: Event } {
    return { to: this.processes[part]!, event: this.events.all[event]! }
  }

  /** Updates `row` in place for a process's transition to the local state `to`. */
  enter(row: Int32Array, part: number, to: number, restarts: boolean): void {
    const { automata, histories } = this
    const { states } = automata[part]!
    const [before, after] = [states[row[part]!]!.history, states[to]!.history]
    const history = automata.length + 1
    for (let i = before.length; i < after.length; i++)
      row[history] = histories.append(row[history]!, after[i]!)
    if (restarts) row[automata.length]!--
    row[part] = to
  }

  /**
   * Checks the built-in invariants and a property in one state, and describes the first violation.
   * @param name identifies the property in the verdict cache
   */
  findViolation(row: Int32Array, name: string, property: Property): string | undefined {
    const { automata, histories, lists } = this
    const history = row[automata.length + 1]!
    let list = history
    for (let i = 0; i < automata.length; i++)
      list = lists.append(list, automata[i]!.states[row[i]!]!.observationId)
    const verdicts = this.violations.get(name) ?? new Map<number, string | undefined>()
    this.violations.set(name, verdicts)
    if (!verdicts.has(list)) {
      const group = automata.map(
        (part, i) => part.observations[part.states[row[i]!]!.observationId]!
      )
      const nodes = group.filter((it) => it.process > 0)
      verdicts.set(
        list,
        checkBuiltInInvariants(group) ?? property(nodes, histories.toOperations(history))
      )
    }
    return verdicts.get(list)
  }

  /** Returns the messages that a process has sent, grouped by recipient. */
  private getOutbox(from: number, state: number): ReadonlyArray<ReadonlyArray<number>> {
    const { outboxes, automata, events, processes } = this
    return (outboxes[from]![state] ??= processes.map((to) =>
      automata[from]!.states[state]!.sent.filter((event) => isAddressedTo(events.all[event]!, to))
    ))
  }

  /** Runs one schedule for a while, in order to add the messages that it sends to `events`. */
  private runOnce(
    parts: ReadonlyArray<Automaton>,
    processIds: ReadonlyArray<ProcessId>,
    requests: ReadonlyArray<ReadonlyArray<number>>
  ): void {
    const states = parts.map(() => 0)
    for (let [before, pass] = ["", 0]; before !== `${states}` && pass < PASSES_MAX; pass++) {
      before = `${states}`
      for (const [i, part] of parts.entries()) {
        const others = parts.flatMap(({ states: all }, from) => all[states[from]!]!.sent)
        const arriving = others.filter((event) =>
          isAddressedTo(this.events.all[event]!, processIds[i]!)
        )
        const { timers, clock } = part.states[states[i]!]!
        const time = clock < this.clockSteps ? [this.clock] : []
        for (const event of [...requests[i]!, ...arriving, ...timers, ...time])
          states[i] = part.next(states[i]!, event)
      }
    }
  }
}

/**
 * Interns lists of small integers as IDs, which is faster than building string keys. Two lists of
 * the same length have the same ID only if they are equal.
 */
class ListInterner {
  private readonly ids = new Map<number, number>()

  /** @param list the ID of the list so far or, in the first call, the list's first element */
  append(list: number, next: number): number {
    const key = list * 2 ** 24 + next
    const known = this.ids.get(key)
    if (known !== undefined) return known
    this.ids.set(key, this.ids.size)
    return this.ids.size - 1
  }
}

export const formatProcess = (processId: ProcessId): string =>
  processId > 0 ? `node ${processId}` : `client ${-processId}`

/** Checks the invariants of every protocol: no process has a violation, and decisions agree. */
const checkBuiltInInvariants = (group: ReadonlyArray<Observation>): string | undefined => {
  const first = new Map<string, { readonly node: NodeId; readonly text: string }>()
  for (const { process: node, violations, decided } of group) {
    if (violations.length > 0) return `${formatProcess(node)} ${violations[0]}`
    for (const entry of decided) {
      const [where, text] = [`${entry.lane}/${entry.index}`, formatDecided(entry)]
      const other = first.get(where)
      if (other === undefined) first.set(where, { node, text })
      else if (other.text !== text)
        return `agreement: nodes ${other.node} and ${node} decided different commands at ${where}`
    }
  }
  return undefined
}
