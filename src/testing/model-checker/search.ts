/**
 * Explores every interleaving in a small group, with partial-order reduction.
 *
 * Most deliveries are *invisible*: the node counts a vote, but sends nothing and changes nothing
 * that a property can observe. Invisible events on different nodes commute, so the search does not
 * interleave them. Instead, it moves in *steps*. A step consists of one visible event at a process,
 * preceded by the invisible events at that process on which it depends. For example, a step may
 * deliver two votes that are only counted, and then a third vote that completes a quorum.
 *
 * The search is breadth-first in the number of events, so it finds a shortest counterexample.
 * Steps differ in length, so the search expands a global state repeatedly: first with its steps of
 * one event, at the next depth with its steps of two events, and so on until no longer steps exist.
 *
 * As in stateSpace.ts, a `row` is a global state, and a `part` is the index of a process in a row.
 *
 * @source Godefroid, Partial-order methods for the verification of concurrent systems, 1996
 */
import type { Event, ProcessId } from "./automaton.ts"
import { formatProcess, type Property, type StateSpace } from "./stateSpace.ts"
import { StateTable } from "./stateTable.ts"

export interface SearchOptions {
  readonly statesMax: number
  readonly property: Property
  /** The property that is checked in quiescent states, where only faults can still occur. */
  readonly atQuiescence: Property
  readonly prefix?: Prefix | undefined
}

/** The state from which a search starts, and the events that lead to it. */
export interface Prefix {
  readonly row: Int32Array
  readonly trace: ReadonlyArray<Choice>
}

/** A scheduling choice: an event, and the process at which it occurs. */
export interface Choice {
  readonly to: ProcessId
  readonly event: Event
}

export interface Counterexample {
  readonly reason: string
  readonly trace: ReadonlyArray<Choice>
  /** For a violation at quiescence, the invisible events that lead from `trace` to quiescence. */
  readonly untilQuiescence: ReadonlyArray<Choice>
}

/** A sequence of events that takes a process to the state `to`. Only the last one is visible. */
interface Step {
  readonly part: number
  readonly events: ReadonlyArray<number>
  readonly to: number
}
/**
 * The progress of enumerating one process's steps in order of length. All global states in which
 * the process has the same local state and the same enabled events share one frontier.
 */
interface StepFrontier {
  readonly part: number
  readonly from: number
  /** The enabled events other than faults. `events` includes the faults too. */
  readonly expected: ReadonlyArray<number>
  readonly events: ReadonlyArray<number>
  /** The IDs of the steps found so far. Element i holds the steps with i invisible events. */
  readonly found: Array<ReadonlyArray<number>>
  /** A path to each local state that invisible events can reach from `from`. */
  readonly paths: Map<number, ReadonlyArray<number>>
  /** The states in `paths` that have not been expanded yet. */
  frontier: ReadonlyArray<number>
  /** The target states of the steps found so far. */
  readonly targets: Set<number>
  /**
   * The invisible events that make the process quiescent, so that no event in `expected` and no
   * timer changes its state. It is false if invisible events cannot achieve that, and is computed
   * on demand.
   */
  quiescence?: Step | false
}

/** The number of global states and local transitions after which the search yields. */
const WORK_PER_YIELD = 64

export class Search {
  counterexample: Counterexample | undefined
  /** Whether every state within the bounds has been explored. */
  isComplete = false
  /** The current search depth, in events. */
  depth = 0
  private readonly space: StateSpace
  private readonly options: SearchOptions
  private table: StateTable
  private work = 0
  /**
   * The IDs of the global states to expand at each depth. A state reappears at later depths to
   * expand its longer steps, which keeps the search in order of path length.
   */
  private queues: Array<Array<number>> = []
  private readonly steps: Array<Step> = []
  private readonly frontiers = new Map<string, StepFrontier>()
  /**
   * A faster index of `frontiers`, by `StateSpace.getNetworkId`, then process, then local state. A
   * lookup in `frontiers` itself has to list the enabled events first.
   */
  private readonly frontiersByNetwork = new Map<number, ReadonlyArray<Map<number, StepFrontier>>>()

  constructor(space: StateSpace, options: SearchOptions) {
    this.space = space
    this.options = options
    this.table = new StateTable(space.initial.length)
  }

  get states(): number {
    return this.table.size
  }

  /** The bounds that limited the search, so that raising them would explore more states. */
  get boundsReached(): ReadonlyArray<"cpuSecondsMax" | "statesMax" | "timers" | "prefix"> {
    const { isComplete, options, space, states } = this
    const ended = states > options.statesMax ? "statesMax" : "cpuSecondsMax"
    const hasIdle = space.automata.some((part) => part.states.some((it) => it.hasSuppressedTimer))
    const hasPrefix = (options.prefix?.trace.length ?? 0) > 0
    return ([!isComplete && ended, hasIdle && "timers", hasPrefix && "prefix"] as const).filter(
      (it) => it !== false
    )
  }

  /** The number of states that are queued for the next depth. */
  get frontier(): number {
    return this.queues[this.depth + 1]?.length ?? 0
  }

  /** Runs the search. It yields often, so that the caller can report progress or stop it. */
  *run(): Generator<void> {
    const { adversary } = this.space
    do {
      adversary.generate()
      yield* this.searchAll()
      // Byzantine nodes build their messages from bodies that the search has seen. If this pass has
      // found new bodies, new attacks are possible in every state, so the search starts over.
    } while (this.isComplete && this.counterexample === undefined && adversary.generate())
  }

  private *searchAll(): Generator<void> {
    const initial = this.options.prefix?.row ?? this.space.initial
    const [row, next] = [initial.slice(), initial.slice()]
    this.isComplete = false
    this.frontiers.clear()
    this.frontiersByNetwork.clear()
    this.table = new StateTable(initial.length)
    this.queues = [[this.table.add(initial, -1, -1, 0)]]
    for (this.depth = 0; this.depth < this.queues.length; this.depth++) {
      for (const stateId of this.queues[this.depth] ?? []) {
        if (++this.work % WORK_PER_YIELD === 0) yield
        if (this.table.size > this.options.statesMax) return
        this.table.read(stateId, row)
        const invisibleCount = this.depth - this.table.cost(stateId)
        if (invisibleCount === 0 && this.check(stateId, row, "always", this.options.property))
          return
        const frontiers = this.getFrontiers(row)
        for (const steps of frontiers)
          while (steps.found.length <= invisibleCount && steps.frontier.length > 0)
            yield* this.lengthen(steps)
        if (this.expand(stateId, row, next, frontiers)) return
      }
      delete this.queues[this.depth]
    }
    this.isComplete = true
  }

  /**
   * Queues a state's successors for this depth. Returns true on a violation at quiescence.
   * @param next scratch space for a successor's row
   */
  private expand(
    stateId: number,
    row: Int32Array,
    next: Int32Array,
    stepFrontiers: ReadonlyArray<StepFrontier>
  ): boolean {
    const { space, steps, table, depth } = this
    const { atQuiescence } = this.options
    const invisibleCount = depth - table.cost(stateId)
    for (const { found } of stepFrontiers) {
      for (const stepId of found[invisibleCount] ?? []) {
        const { part, events, to } = steps[stepId]!
        // `set` is slow for such short arrays.
        for (let at = 0; at < row.length; at++) next[at] = row[at]!
        space.enter(next, part, to, events.at(-1) === space.restart)
        const id = table.add(next, stateId, stepId, depth + 1)
        if (id >= 0) this.getQueue(depth + 1).push(id)
      }
    }
    const hasLongerSteps = stepFrontiers.some(
      ({ frontier, found }) => frontier.length > 0 || found.length > invisibleCount + 1
    )
    if (hasLongerSteps) this.getQueue(depth + 1).push(stateId)
    else if (stepFrontiers.every((found) => (found.quiescence ??= this.findQuiescence(found))))
      return this.check(
        stateId,
        row,
        "at rest",
        atQuiescence,
        stepFrontiers.flatMap(({ quiescence }) => quiescence || [])
      )
    return false
  }

  private getQueue(depth: number): Array<number> {
    return (this.queues[depth] ??= [])
  }

  private check(
    stateId: number,
    row: Int32Array,
    name: string,
    property: Property,
    quiescingSteps: ReadonlyArray<Step> = []
  ): boolean {
    const { space, steps, table } = this
    const violation = space.findViolation(row, name, property)
    if (violation === undefined) return false
    const idle = quiescingSteps.filter(
      ({ part, to }) => space.automata[part]!.states[to]!.hasSuppressedTimer
    )
    const reason =
      idle.length === 0
        ? violation
        : `${violation}\n${formatTimerHint(idle.map(({ part }) => space.processes[part]!))}`
    const choicesOf = ({ part, events }: Step): ReadonlyArray<Choice> =>
      events.map((event) => space.toChoice(part, event))
    const searched = table.path(stateId).flatMap((number) => choicesOf(steps[number]!))
    const trace = [...(this.options.prefix?.trace ?? []), ...searched]
    this.counterexample = { reason, trace, untilQuiescence: quiescingSteps.flatMap(choicesOf) }
    return true
  }

  /** Returns each process's frontier, which depends only on its state and its enabled events. */
  private getFrontiers(row: Int32Array): ReadonlyArray<StepFrontier> {
    const { frontiersByNetwork: byNetwork, space } = this
    const networkId = space.getNetworkId(row)
    const known =
      byNetwork.get(networkId) ?? space.automata.map(() => new Map<number, StepFrontier>())
    byNetwork.set(networkId, known)
    return known.map((byState, part) => {
      const steps = byState.get(row[part]!) ?? this.getFrontier(row, part)
      byState.set(row[part]!, steps)
      return steps
    })
  }

  private getFrontier(row: Int32Array, part: number): StepFrontier {
    const { space, frontiers: known } = this
    const expected = space.getExpectedEvents(row, part)
    const faults = space.getFaultEvents(row, part)
    const from = row[part]!
    const key = `${part} ${from} ${expected} ${faults}`
    const cached = known.get(key)
    if (cached !== undefined) return cached
    const paths = new Map([[from, []]])
    const fields = { part, from, expected, events: [...expected, ...faults] }
    const steps = { ...fields, found: [], paths, frontier: [from], targets: new Set<number>() }
    known.set(key, steps)
    return steps
  }

  /** Finds the steps with one more invisible event. That can take seconds, so it yields. */
  private *lengthen(steps: StepFrontier): Generator<void> {
    const { part, from, events, found, paths, targets } = steps
    const automaton = this.space.automata[part]!
    const [nextFrontier, stepIds]: [Array<number>, Array<number>] = [[], []]
    for (const at of steps.frontier) {
      for (const event of [...events, ...automaton.states[at]!.timers]) {
        if (++this.work % WORK_PER_YIELD === 0) yield
        const to = automaton.next(at, event)
        if (to === at) continue
        const path = [...paths.get(at)!, event]
        if (event !== this.space.restart && this.isEquivalent(part, at, to)) {
          if (paths.has(to)) continue
          paths.set(to, path)
          nextFrontier.push(to)
        } else if (!targets.has(to) && !this.canPostpone(part, from, path, to)) {
          targets.add(to)
          stepIds.push(this.steps.push({ part, events: path, to }) - 1)
        }
      }
    }
    steps.frontier = nextFrontier
    found.push(stepIds)
  }

  /**
   * Returns true if one of the path's invisible events could occur after its visible event instead,
   * with the same result. The path is then redundant, because a shorter step covers it.
   */
  private canPostpone(
    part: number,
    from: number,
    path: ReadonlyArray<number>,
    to: number
  ): boolean {
    const automaton = this.space.automata[part]!
    return path.slice(0, -1).some((late, i) => {
      let at = from
      for (const event of path.toSpliced(i, 1).slice(0, -1)) {
        const next = automaton.next(at, event)
        if (!this.isEquivalent(part, at, next)) return false
        at = next
      }
      const stepped = automaton.next(at, path.at(-1)!)
      return this.isEquivalent(part, stepped, to) && automaton.next(stepped, late) === to
    })
  }

  /** Returns true if neither other processes nor properties can distinguish two local states. */
  private isEquivalent(part: number, first: number, second: number): boolean {
    const { states } = this.space.automata[part]!
    const [a, b] = [states[first]!, states[second]!]
    return (
      a.observationId === b.observationId &&
      a.outboxId === b.outboxId &&
      a.history.length === b.history.length
    )
  }

  private findQuiescence({ part, from, expected }: StepFrontier): Step | false {
    const automaton = this.space.automata[part]!
    const paths = new Map<number, ReadonlyArray<number>>([[from, []]])
    for (const [at, path] of paths) {
      const events = [...expected, ...automaton.states[at]!.timers]
      const successors = events.map((event) => automaton.next(at, event))
      if (successors.every((to) => to === at)) return { part, events: path, to: at }
      for (const [i, to] of successors.entries())
        if (!paths.has(to) && this.isEquivalent(part, at, to)) paths.set(to, [...path, events[i]!])
    }
    return false
  }
}

const formatTimerHint = (processes: ReadonlyArray<ProcessId>): string =>
  `Timers are still pending on ${processes.map(formatProcess).join(", ")}, but have reached the ` +
  "`timers` bound. If the protocol needs them to make progress, increase `timers`."
