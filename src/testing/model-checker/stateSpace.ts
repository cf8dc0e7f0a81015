/**
 * A small group, and all that can happen to it. A situation is a row of numbers: the state of each
 * correct node and each client, the restarts that are left, and what clients have seen. The network
 * needs no number: messages never vanish, so what can arrive follows from what was sent. A message
 * may arrive at any time, again, or never.
 */
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { System } from "../../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../server/types/protocol.ts"
import type { Operation } from "../linearizability/operation.ts"
import type { Program } from "../simulator/client/clientProgram.ts"
import { type Automaton, type End, type Event, Events, reaches, type Seen } from "./automaton.ts"
import { Lies } from "./byzantineMessages.ts"
import { NumberedClient } from "./clientAutomaton.ts"
import { Histories } from "./histories.ts"
import type { Identities } from "./identities.ts"
import { type Clock, decidedText, NumberedNode } from "./replicaAutomaton.ts"

export interface SituationOptions {
  readonly spec: ProtocolSpec
  readonly system: System
  readonly limits?: Limits
  readonly byzantine: ReadonlyArray<NodeId>
  /** Returns true if Byzantine nodes try this message. Default: all */
  readonly mayLie?: ((phase: string, message: object) => boolean) | undefined
  /** Byzantine nodes send these messages and no others. Default: they try all that anybody says */
  readonly told?: ReadonlyArray<Event> | undefined
  /** Each can reach the nodes in `to`, at any time. */
  readonly requests: ReadonlyArray<{
    readonly event: Event
    readonly to: ReadonlyArray<NodeId>
  }>
  /** What clients run, each in a process of its own. */
  readonly programs: ReadonlyArray<Program>
  readonly identities: Identities
  /** How often nodes may start again, all together. */
  readonly crashes: number
  /** How often the timers of a node may fire early or late. */
  readonly timers: (node: NodeId) => number
  readonly clock: Clock
}

/** Returns what is wrong. */
export type Property = (
  nodes: ReadonlyArray<Seen>,
  operations: ReadonlyArray<Operation>
) => string | undefined

export class Situations {
  /** Correct nodes, then clients. */
  readonly parts: ReadonlyArray<Automaton>
  readonly ends: ReadonlyArray<End>
  readonly events = new Events()
  readonly lies: Lies
  /** The event that restarts a node. */
  readonly restart: number
  private readonly crashes: number
  /** The event that moves the clock of a node, and how often that happens. */
  private readonly clock: number
  private readonly clockSteps: number
  /** Events by part. */
  private readonly requests: ReadonlyArray<ReadonlyArray<number>>
  private readonly histories = new Histories()
  /** By part and its state: the messages that reach each other part. */
  private readonly outboxes: ReadonlyArray<Array<ReadonlyArray<ReadonlyArray<number>> | undefined>>
  private readonly lists = new Lists()
  /** By the name of a property, and by what it sees. */
  private readonly wrong = new Map<string, Map<number, string | undefined>>()

  constructor(options: SituationOptions) {
    const { system, spec, byzantine, requests, programs, identities, crashes } = options
    const { timers, clock, limits } = options
    const { events } = this
    const isCorrect = (node: NodeId): boolean => !byzantine.includes(node)
    const shared = { system, limits, events, identities }
    const make = (self: NodeId): NumberedNode =>
      new NumberedNode({ self, spec, timers: timers(self), clock, isCorrect, ...shared })
    const askedOf = (end: End): ReadonlyArray<number> => [
      ...new Set(
        requests.flatMap(({ event, to }) => (to.includes(end) ? events.number(event) : []))
      )
    ]
    this.crashes = crashes
    this.restart = events.number({ kind: "restart" })
    this.clock = events.number({ kind: "clock", stepMs: clock.stepMs })
    this.clockSteps = clock.steps
    const ids = system.members.filter(isCorrect)
    const clients = programs.map(
      (program, i) => new NumberedClient({ self: -1 - i, program, ...shared })
    )
    const clientEnds = clients.map((_, i) => -1 - i)
    this.ends = [...ids, ...clientEnds]
    this.parts = [...ids.map(make), ...clients]
    this.requests = this.ends.map(askedOf)
    this.outboxes = this.parts.map(() => [])
    this.lies = new Lies(options, events)
    if (byzantine.length === 0 || options.told !== undefined) return
    // A Byzantine node may at least say what it would say if it were correct.
    const ends = [...system.members, ...clientEnds]
    const asked = ends.map(askedOf)
    // A primary that hears of the second call first has another proposal.
    for (const order of [asked, asked.map((calls) => calls.toReversed())])
      this.runOnce([...system.members.map(make), ...clients], ends, order)
  }

  get first(): Int32Array {
    const row = new Int32Array(this.parts.length + 2)
    row[this.parts.length] = this.crashes
    return row
  }

  /** Returns the events that can reach a part without a fault, beside its timers. */
  expected(row: Int32Array, part: number): ReadonlyArray<number> {
    const messages = this.parts.map((_, from) => this.messages(from, row[from]!)[part]!)
    const events = [this.requests[part]!, ...messages].flat()
    return this.mayStep(row, part) ? [...events, this.clock] : events
  }

  /** Returns true if the clock of a node may move on: it is not ahead of another one. */
  private mayStep(row: Int32Array, part: number): boolean {
    const { parts, ends, clockSteps } = this
    const clockOf = (one: number): number => parts[one]!.states[row[one]!]!.clock
    const own = clockOf(part)
    return own < clockSteps && ends.every((end, other) => end < 0 || own <= clockOf(other))
  }

  /** Returns what can happen to a part if another node lies, or this one starts again. */
  faults(row: Int32Array, part: number): ReadonlyArray<number> {
    if (this.ends[part]! < 0) return []
    const lies = this.lies.all.filter(({ needs }) => needs.every((it) => this.wasSent(row, it)))
    const events = lies.map(({ event }) => event)
    return row[this.parts.length]! > 0 ? [...events, this.restart] : events
  }

  /** Equal numbers: the same messages and faults can reach each part, and the same clocks move. */
  sent(row: Int32Array): number {
    const { parts, lists } = this
    let list = row[parts.length]! > 0 ? 1 : 0
    for (let i = 0; i < parts.length; i++) list = lists.after(list, parts[i]!.states[row[i]!]!.says)
    return list
  }

  /** Returns true if the sender has sent the message. */
  private wasSent(row: Int32Array, event: number): boolean {
    const sent = this.events.all[event] as Extract<Event, { kind: "phase" }>
    const part = this.ends.indexOf(sent.from)
    return this.parts[part]!.states[row[part]!]!.sent.includes(event)
  }

  /** Writes the situation after a part has come into the state `to`. */
  enter(row: Int32Array, part: number, to: number, restarts: boolean): void {
    const { parts, histories } = this
    const { states } = parts[part]!
    const [before, after] = [states[row[part]!]!.moments, states[to]!.moments]
    const history = parts.length + 1
    for (let i = before.length; i < after.length; i++)
      row[history] = histories.after(row[history]!, after[i]!)
    if (restarts) row[parts.length]!--
    row[part] = to
  }

  /** Returns what is wrong in a situation. @param name tells properties apart */
  wrongIn(row: Int32Array, name: string, property: Property): string | undefined {
    const { parts, histories, lists } = this
    const history = row[parts.length + 1]!
    let list = history
    for (let i = 0; i < parts.length; i++) list = lists.after(list, parts[i]!.states[row[i]!]!.seen)
    const wrong = this.wrong.get(name) ?? new Map<number, string | undefined>()
    this.wrong.set(name, wrong)
    if (!wrong.has(list)) {
      const group = parts.map((part, i) => part.seen[part.states[row[i]!]!.seen]!)
      const nodes = group.filter(({ end }) => end > 0)
      wrong.set(list, brokenBy(group) ?? property(nodes, histories.operations(history)))
    }
    return wrong.get(list)
  }

  /** The messages that a part has sent, by receiver. */
  private messages(from: number, state: number): ReadonlyArray<ReadonlyArray<number>> {
    const { outboxes, parts, events, ends } = this
    return (outboxes[from]![state] ??= ends.map((to) =>
      parts[from]!.states[state]!.sent.filter((event) => reaches(events.all[event]!, to))
    ))
  }

  /** Lets everything arrive, in order, so that `events` has what correct nodes say. */
  private runOnce(
    parts: ReadonlyArray<Automaton>,
    ends: ReadonlyArray<End>,
    requests: ReadonlyArray<ReadonlyArray<number>>
  ): void {
    const states = parts.map(() => 0)
    for (let before = ""; before !== `${states}`; ) {
      before = `${states}`
      for (const [i, part] of parts.entries()) {
        const others = parts.flatMap(({ states: all }, from) => all[states[from]!]!.sent)
        const arriving = others.filter((event) => reaches(this.events.all[event]!, ends[i]!))
        const { timers, clock } = part.states[states[i]!]!
        const time = clock < this.clockSteps ? [this.clock] : []
        for (const event of [...requests[i]!, ...arriving, ...timers, ...time])
          states[i] = part.next(states[i]!, event)
      }
    }
  }
}

/**
 * Gives lists of small numbers a number each. Of two lists of one length, only equal ones have the
 * same. This is quicker than a text as a key.
 */
class Lists {
  private readonly numbers = new Map<number, number>()

  /** @param list the number of the list so far; at first any number, which counts as an element */
  after(list: number, next: number): number {
    const key = list * 2 ** 24 + next
    const known = this.numbers.get(key)
    if (known !== undefined) return known
    this.numbers.set(key, this.numbers.size)
    return this.numbers.size - 1
  }
}

export const endText = (end: End): string => (end > 0 ? `node ${end}` : `client ${-end}`)

/** Finds a fault that no protocol allows. */
const brokenBy = (group: ReadonlyArray<Seen>): string | undefined => {
  const first = new Map<string, { readonly node: NodeId; readonly text: string }>()
  for (const { end: node, wrong, decided } of group) {
    if (wrong.length > 0) return `${endText(node)} ${wrong[0]}`
    for (const entry of decided) {
      const [where, text] = [`${entry.lane}/${entry.index}`, decidedText(entry)]
      const other = first.get(where)
      if (other === undefined) first.set(where, { node, text })
      else if (other.text !== text)
        return `nodes ${other.node} and ${node} decided different commands at ${where}`
    }
  }
  return undefined
}
