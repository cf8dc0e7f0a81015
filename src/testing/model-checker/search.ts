/**
 * Tries every order of messages in a small group, the shortest first.
 *
 * A node often takes in a message without doing anything that others see: it counts a vote. In
 * which order this happens at different nodes makes no difference. So a step of the search is one
 * thing that others can see, with the messages that the node needs for it, and no others.
 * @source Godefroid, Partial-order methods for the verification of concurrent systems, 1996
 */
import type { End, Event } from "./automaton.ts"
import { endText, type Property, type Situations } from "./stateSpace.ts"
import { StateTable } from "./stateTable.ts"

export interface SearchOptions {
  readonly statesMax: number
  readonly property: Property
  /** The same where nothing is left to happen but faults. */
  readonly atRest: Property
}

/** A choice of the schedule: what happened to whom. */
export interface Choice {
  readonly to: End
  readonly event: Event
}

export interface Found {
  readonly why: string
  readonly schedule: ReadonlyArray<Choice>
  /** If it is wrong at rest: the messages that arrive until then. They only count as votes. */
  readonly untilRest: ReadonlyArray<Choice>
}

/** Events that bring a part into the state `to`. Others can see only the last one. */
interface Step {
  readonly part: number
  readonly events: ReadonlyArray<number>
  readonly to: number
}
/** A part can do this while the same messages can reach it. */
interface Steps {
  readonly part: number
  readonly from: number
  /** Without faults, and all. */
  readonly expected: ReadonlyArray<number>
  readonly events: ReadonlyArray<number>
  /** Numbers of steps by their number of events, less one. */
  readonly found: Array<ReadonlyArray<number>>
  /** How the part comes into states that others cannot tell from `from`. */
  readonly ways: Map<number, ReadonlyArray<number>>
  /** The newest of these states. */
  edge: ReadonlyArray<number>
  /** Steps lead to these states. */
  readonly ends: Set<number>
  /**
   * The way to the state after all that is expected, if that takes no step; false: it takes one.
   * Absent: nobody has looked yet.
   */
  rest?: Step | false
}

export class Search {
  found: Found | undefined
  /** All situations within the bounds were seen. */
  isComplete = false
  /** The number of events on the longest way. */
  depth = 0
  private readonly situations: Situations
  private readonly options: SearchOptions
  private table: StateTable
  /**
   * Situations by the number of events that lead there. One of them comes again for steps with more
   * events, so that the shortest orders come first.
   */
  private due: Array<Set<number>> = []
  private readonly steps: Array<Step> = []
  private readonly known = new Map<string, Steps>()
  /** By what each part has sent, part, and state. This is quicker than to list the messages. */
  private readonly knownBySent = new Map<number, ReadonlyArray<Map<number, Steps>>>()

  constructor(situations: Situations, options: SearchOptions) {
    this.situations = situations
    this.options = options
    this.table = new StateTable(situations.first.length)
  }

  get states(): number {
    return this.table.size
  }

  /** With a higher limit the search would see more. */
  get reached(): ReadonlyArray<"seconds" | "states" | "timers"> {
    const { isComplete, options, situations, states } = this
    const ended = states > options.statesMax ? "states" : "seconds"
    const hasIdle = situations.parts.some((part) => part.states.some((it) => it.hasIdleTimer))
    return [...(isComplete ? [] : ([ended] as const)), ...(hasIdle ? (["timers"] as const) : [])]
  }

  /** Situations from which longer ways go on. */
  get waiting(): number {
    return this.due[this.depth + 1]?.size ?? 0
  }

  /** Pauses often. */
  *run(): Generator<void> {
    const { lies } = this.situations
    do {
      lies.invent()
      yield* this.searchAll()
      // New lies may have come up on the way.
    } while (this.isComplete && this.found === undefined && lies.invent())
  }

  private *searchAll(): Generator<void> {
    const { first } = this.situations
    const row = first.slice()
    this.isComplete = false
    this.known.clear()
    this.knownBySent.clear()
    this.table = new StateTable(first.length)
    this.due = [new Set([this.table.add(first, -1, -1, 0)])]
    for (this.depth = 0; this.depth < this.due.length; this.depth++) {
      for (const at of this.due[this.depth] ?? []) {
        if (at % 64 === 0) yield
        this.table.read(at, row)
        if (this.table.size > this.options.statesMax || this.goOn(at, row)) return
      }
      delete this.due[this.depth]
    }
    this.isComplete = true
  }

  /** Tries what can happen in a situation. Returns true if something is wrong. */
  private goOn(at: number, row: Int32Array): boolean {
    const { situations, steps, table, depth } = this
    const { property, atRest } = this.options
    const before = depth - table.cost(at)
    if (before === 0 && this.check(at, row, "always", property)) return true
    const next = row.slice()
    const all = this.stepsOf(row)
    for (const found of all) {
      for (const number of this.withEvents(found, before)) {
        const { part, events, to } = steps[number]!
        next.set(row)
        situations.enter(next, part, to, events.at(-1) === situations.restart)
        const id = table.add(next, at, number, depth + 1)
        if (id >= 0) this.dueAt(depth + 1).add(id)
      }
    }
    const more = all.some(({ edge, found }) => edge.length > 0 || found.length > before + 1)
    if (more) this.dueAt(depth + 1).add(at)
    else if (all.every((found) => (found.rest ??= this.restOf(found))))
      return this.check(
        at,
        row,
        "at rest",
        atRest,
        all.flatMap(({ rest }) => rest || [])
      )
    return false
  }

  private dueAt(depth: number): Set<number> {
    return (this.due[depth] ??= new Set())
  }

  private check(
    at: number,
    row: Int32Array,
    name: string,
    property: Property,
    resting: ReadonlyArray<Step> = []
  ): boolean {
    const { situations, steps, table } = this
    const wrong = situations.wrongIn(row, name, property)
    if (wrong === undefined) return false
    const idle = resting.filter(({ part, to }) => situations.parts[part]!.states[to]!.hasIdleTimer)
    const why =
      idle.length === 0
        ? wrong
        : `${wrong}\n${idleText(idle.map(({ part }) => situations.ends[part]!))}`
    const choicesOf = ({ part, events }: Step): ReadonlyArray<Choice> =>
      events.map((event) => ({ to: situations.ends[part]!, event: situations.events.all[event]! }))
    const schedule = table.path(at).flatMap((number) => choicesOf(steps[number]!))
    this.found = { why, schedule, untilRest: resting.flatMap(choicesOf) }
    return true
  }

  /** What a part can do depends on its state, and on the messages that can reach it. */
  private stepsOf(row: Int32Array): ReadonlyArray<Steps> {
    const { knownBySent, situations } = this
    const sent = situations.sent(row)
    const known = knownBySent.get(sent) ?? situations.parts.map(() => new Map<number, Steps>())
    knownBySent.set(sent, known)
    return known.map((byState, part) => {
      const steps = byState.get(row[part]!) ?? this.stepsWith(row, part)
      byState.set(row[part]!, steps)
      return steps
    })
  }

  private stepsWith(row: Int32Array, part: number): Steps {
    const { situations, known } = this
    const expected = situations.expected(row, part)
    const faults = situations.faults(row, part)
    const from = row[part]!
    const key = `${part} ${from} ${expected} ${faults}`
    const before = known.get(key)
    if (before !== undefined) return before
    const ways = new Map([[from, []]])
    const about = { part, from, expected, events: [...expected, ...faults] }
    const steps = { ...about, found: [], ways, edge: [from], ends: new Set<number>() }
    known.set(key, steps)
    return steps
  }

  /** Returns the steps that have so many events before the last one. */
  private withEvents(steps: Steps, before: number): ReadonlyArray<number> {
    const { part, from, events, found, ways, ends } = steps
    const automaton = this.situations.parts[part]!
    while (found.length <= before && steps.edge.length > 0) {
      const [edge, made]: [Array<number>, Array<number>] = [[], []]
      for (const at of steps.edge) {
        for (const event of [...events, ...automaton.states[at]!.timers]) {
          const to = automaton.next(at, event)
          if (to === at) continue
          const way = [...ways.get(at)!, event]
          if (event !== this.situations.restart && this.isAlike(part, at, to)) {
            if (ways.has(to)) continue
            ways.set(to, way)
            edge.push(to)
          } else if (!ends.has(to) && !this.isLater(part, from, way, to)) {
            ends.add(to)
            made.push(this.steps.push({ part, events: way, to }) - 1)
          }
        }
      }
      steps.edge = edge
      found.push(made)
    }
    return found[before] ?? []
  }

  /** Returns true if one of the messages can as well arrive after the step. */
  private isLater(part: number, from: number, way: ReadonlyArray<number>, to: number): boolean {
    const automaton = this.situations.parts[part]!
    return way.slice(0, -1).some((late, i) => {
      let at = from
      for (const event of way.toSpliced(i, 1).slice(0, -1)) {
        const next = automaton.next(at, event)
        if (!this.isAlike(part, at, next)) return false
        at = next
      }
      const stepped = automaton.next(at, way.at(-1)!)
      return this.isAlike(part, stepped, to) && automaton.next(stepped, late) === to
    })
  }

  /** Others cannot tell the two states from each other. */
  private isAlike(part: number, one: number, other: number): boolean {
    const { states } = this.situations.parts[part]!
    const [a, b] = [states[one]!, states[other]!]
    return a.seen === b.seen && a.says === b.says && a.moments.length === b.moments.length
  }

  private restOf({ part, from, expected }: Steps): Step | false {
    const automaton = this.situations.parts[part]!
    const ways = new Map<number, ReadonlyArray<number>>([[from, []]])
    for (const [at, way] of ways) {
      const events = [...expected, ...automaton.states[at]!.timers]
      const nexts = events.map((event) => automaton.next(at, event))
      if (nexts.every((to) => to === at)) return { part, events: way, to: at }
      for (const [i, to] of nexts.entries())
        if (!ways.has(to) && this.isAlike(part, at, to)) ways.set(to, [...way, events[i]!])
    }
    return false
  }
}

const idleText = (ends: ReadonlyArray<End>): string =>
  `${ends.map(endText).join(", ")}: timers wait, and have fired as often as \`timers\` allows. ` +
  "If the group needs them here, raise it."
