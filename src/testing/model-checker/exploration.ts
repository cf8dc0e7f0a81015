/**
 * The model behind the interactive stepper, in which the user chooses an interleaving step by step.
 *
 * The *address* of a global state is the schedule that leads to it: a dot-separated list with a
 * short hash of each step. An address therefore keeps its meaning after the server restarts or the
 * handlers change. The prefix `~12` stands for the first 12 steps of a replayed simulation run.
 *
 * As in stateSpace.ts, a `row` is a global state, and a `part` is the index of a process in a row.
 * The page displays one column for each process.
 */
import { bytesEqual, encodeAscii, toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import type { EngineState } from "../../server/engine/engineState.ts"
import type { Input } from "../../server/engine/types/input.ts"
import { formatCanonical } from "../linearizability/formatValue.ts"
import { minimize } from "../simulator/run/shrink.ts"
import type { Automaton, Event, ProcessId } from "./automaton.ts"
import { toEventKey } from "./automaton.ts"
import type { TraceFormatter } from "./format.ts"
import { ReplicaAutomaton } from "./replicaAutomaton.ts"
import type { Choice, SearchOptions } from "./search.ts"
import { formatProcess, type StateSpace } from "./stateSpace.ts"

/** Everything that the stepper displays for one global state. */
export interface StateView {
  readonly steps: ReadonlyArray<StepView>
  /** The client that makes the `calls`, then the clients with programs, then the nodes. */
  readonly columns: ReadonlyArray<ColumnView>
  readonly violation: string | undefined
  /** Whether the requested address could not be followed to its end, because a step is disabled. */
  readonly isTruncated: boolean
}

/** Column 0 is the client that makes the calls in the `calls` option. */
type ColumnId = ProcessId | 0

export interface StepView {
  /** The sender of a message. For a local event, it equals `to`. */
  readonly from: ColumnId
  readonly to: ColumnId
  readonly event: Event
  readonly text: string
  readonly isFault: boolean
  /** The address of the resulting state, or `undefined` if the step changes nothing. */
  readonly address: string | undefined
}

export interface ColumnView {
  readonly id: ColumnId
  readonly name: string
  /** Absent for Byzantine nodes and for column 0, whose states are not modeled. */
  readonly details?: ProcessDetails
  /** The steps that are enabled for this process. */
  readonly steps: ReadonlyArray<StepView>
}

interface ProcessDetails {
  /** The formatted states of the protocol and its state machine. */
  readonly states: ReadonlyArray<string>
  /** The votes that the node holds, by instance name. */
  readonly votes: ReadonlyArray<readonly [string, ReadonlyArray<Votes>]>
  /** A node's replies, decisions and violations, or a client's history. */
  readonly results: ReadonlyArray<string>
}

/** The votes for one value. */
export interface Votes {
  readonly text: string
  readonly authors: ReadonlyArray<NodeId>
}

/** The properties to check, and how to label events and columns. */
export interface ExplorerOptions extends Pick<SearchOptions, "property" | "atQuiescence"> {
  readonly formatter: TraceFormatter
  readonly columns: ReadonlyArray<readonly [ColumnId, string]>
}

interface Step extends Choice {
  readonly isFault: boolean
  /** The resulting global state, or `undefined` if the step changes nothing. */
  readonly row: Int32Array | undefined
}

/** The budget for shrinking, in replayed steps over all attempts. It takes a few seconds. */
const STEPS_MAX = 100_000

/** A step of a simulation run, with the inputs that the node received before its next step. */
export interface RecordedStep extends Choice {
  readonly inputs: ReadonlyArray<Input>
}
/** A recorded step of a correct node, with the node's process index and the event's ID. */
interface InternedStep {
  readonly processIndex: number
  readonly event: Event
  readonly number: number
}

/** A global state on the replayed run, and the step that led to it. */
interface VisitedState {
  readonly known: InternedStep
  readonly view: StepView & { readonly address: string }
  readonly row: Int32Array
}

export class Explorer {
  private readonly space: StateSpace
  private run: ReadonlyArray<VisitedState> = []
  private readonly options: ExplorerOptions
  private readonly formatter: TraceFormatter

  constructor(space: StateSpace, options: ExplorerOptions) {
    this.space = space
    this.options = options
    this.formatter = options.formatter
  }

  /**
   * Replays a simulation run until the property is violated, then shrinks the run by removing the
   * steps that the violation does not need.
   * @returns the address of the last state
   */
  follow(run: ReadonlyArray<RecordedStep>): string {
    const { processes, events } = this.space
    // Byzantine nodes have no automaton, so their steps are dropped.
    const known = run.flatMap(({ to, event, inputs }): ReadonlyArray<InternedStep> => {
      const processIndex = processes.indexOf(to)
      return processIndex < 0
        ? []
        : [{ processIndex, event, number: events.addRecorded(event, inputs) }]
    })
    let steps = 0
    const follow = (candidate: ReadonlyArray<InternedStep>): boolean => {
      const path = steps < STEPS_MAX ? this.replaySteps(candidate) : []
      steps += path.length
      const isViolated =
        path.length > 0 && this.findViolation(path.at(-1)!.row, false) !== undefined
      if (isViolated || candidate === known) this.run = path
      return isViolated
    }
    if (follow(known)) {
      const needed = known.slice(0, known.indexOf(this.run.at(-1)!.known) + 1)
      // Removing later steps can make earlier steps unnecessary, so shrink twice.
      minimize(minimize(needed, follow), follow)
    }
    return this.run.at(-1)?.view.address ?? ""
  }

  /** Replays steps up to the first violation, skipping any that are disabled or have no effect. */
  private replaySteps(steps: ReadonlyArray<InternedStep>): ReadonlyArray<VisitedState> {
    const path: Array<VisitedState> = []
    let row = this.space.initial
    for (const known of steps) {
      const { processIndex, event, number } = known
      const enabled = this.listEnabledEvents(row, processIndex).find((it) =>
        isSameEvent(this.space.events.all[it.event]!, event)
      )
      const step = enabled && this.step(row, processIndex, number, enabled.isFault)
      if (step?.row === undefined) continue
      row = step.row
      const address = `~${path.length + 1}`
      path.push({ known, row, view: { ...this.toStepView("", step), address } })
      if (this.findViolation(row, false) !== undefined) break
    }
    return path
  }

  view(wanted: string): StateView {
    const names = wanted.split(".").filter((name) => name !== "")
    const runIndex = this.run.findIndex(({ view }) => view.address === names[0])
    const steps: Array<StepView> = this.run.slice(0, runIndex + 1).map(({ view }) => view)
    let row = this.run[runIndex]?.row ?? this.space.initial
    let address = this.run[runIndex]?.view.address ?? ""
    let next = this.listSteps(row)
    let isTruncated = false
    for (const name of runIndex < 0 ? names : names.slice(1)) {
      const step = next.find((one) => one.row !== undefined && hashStep(one) === name)
      if (step === undefined) {
        isTruncated = true
        break
      }
      steps.push(this.toStepView(address, step))
      address = appendStep(address, step)
      row = step.row!
      next = this.listSteps(row)
    }
    const isQuiescent = next.every((step) => step.isFault || step.row === undefined)
    return {
      steps,
      columns: this.options.columns.map(([id, name]) => {
        const part = this.space.processes.indexOf(id)
        const details = part < 0 ? undefined : this.getDetails(part, row[part]!)
        const enabled = next.filter(({ to }) => to === id)
        const views = enabled.map((step) => this.toStepView(address, step))
        return { id, name, ...(details && { details }), steps: views }
      }),
      violation: this.findViolation(row, isQuiescent),
      isTruncated
    }
  }

  /** Returns the address of the state at the end of a trace that the search has found. */
  toAddress(trace: ReadonlyArray<Choice>): string {
    // The search ran in a different state space. This space's adversary builds messages only from
    // events that it knows, so without these events it could not repeat the trace's attacks.
    for (const { event } of trace) this.space.events.intern(event)
    return trace.reduce(appendStep, "")
  }

  private listSteps(row: Int32Array): ReadonlyArray<Step> {
    const { automata, adversary } = this.space
    adversary.generate()
    return automata.flatMap((_, part) =>
      this.listEnabledEvents(row, part).map(({ event, isFault }) =>
        this.step(row, part, event, isFault)
      )
    )
  }

  /** Returns the events, including faults, that are enabled for a process. */
  private listEnabledEvents(row: Int32Array, part: number) {
    const { space } = this
    const { timers } = space.automata[part]!.states[row[part]!]!
    const expected = [...space.getExpectedEvents(row, part), ...timers]
    return [
      ...expected.map((event) => ({ event, isFault: false })),
      ...space.getFaultEvents(row, part).map((event) => ({ event, isFault: true }))
    ]
  }

  private step(row: Int32Array, part: number, event: number, isFault: boolean): Step {
    const { space } = this
    const { automata, processes, events } = space
    const to = automata[part]!.next(row[part]!, event)
    const after = row.slice()
    const happened = events.all[event]!
    space.enter(after, part, to, happened.kind === "restart")
    const changed = to === row[part] ? undefined : after
    return { to: processes[part]!, event: happened, isFault, row: changed }
  }

  private findViolation(row: Int32Array, isQuiescent: boolean): string | undefined {
    const { space, options } = this
    const violation = space.findViolation(row, "always", options.property)
    if (violation !== undefined || !isQuiescent) return violation
    return space.findViolation(row, "at rest", options.atQuiescence)
  }

  private toStepView(address: string, step: Step): StepView {
    const { to, event, isFault, row } = step
    const from = this.formatter.getSender(event) ?? to
    const text = this.formatter.formatEvent(event)
    return { from, to, event, text, isFault, address: row && appendStep(address, step) }
  }

  private getDetails(index: number, stateId: number): ProcessDetails {
    const automaton: Automaton = this.space.automata[index]!
    const { observationId, history } = automaton.states[stateId]!
    const done = history.map((event) => this.formatter.formatHistoryEvent(event))
    const results = [
      ...this.formatter.formatResults(automaton.observations[observationId]!),
      ...done
    ]
    if (!(automaton instanceof ReplicaAutomaton)) return { states: [], votes: [], results }
    const { state } = automaton.restoreEngine(stateId)
    const holders = [...state.handlers.protocols.values(), ...state.machines.values()]
    const states = holders.flatMap((holder) =>
      holder.state === undefined ? [] : [this.formatter.formatValue(holder.state)]
    )
    return { states, votes: this.listVotes(state), results }
  }

  private listVotes({
    system,
    handlers,
    lanes,
    sessions,
    earlyVotes
  }: EngineState): ProcessDetails["votes"] {
    const phases = new Map([...handlers.byId.values()].map(({ number, spec }) => [number, spec]))
    const open = [...lanes.values(), ...sessions.all()].flatMap((lane) => lane.open.values())
    const counted = open.map(({ lane, index, votes }) => {
      const groups = votes.flatMap(({ phase, tally }) => {
        const { name } = phases.get(phase)!
        const byText = Map.groupBy(
          tally.all(),
          ({ vote }) => `${name} ${this.formatter.formatValue(vote.message)}`
        )
        return [...byText].map(([text, all]) => {
          return { text, authors: all.map(({ rank }) => system.member(rank)) }
        })
      })
      return [this.formatter.formatInstance(lane.key, index), groups] as const
    })
    const early = earlyVotes.all().map(({ rank, message }) => {
      const from = system.member(rank)
      return { text: this.formatter.formatEvent({ kind: "phase", from, message }), authors: [from] }
    })
    return [...counted, ["unknown calls", early] as const].filter(([, some]) => some.length > 0)
  }
}

/** Returns true if the events match. A recorded event lacks its recipients, so they may differ. */
const isSameEvent = (event: Event, recorded: Event): boolean => {
  if (event.kind === "timer" || event.kind === "effect")
    return toEventKey(event) === toEventKey(recorded)
  if (event.kind === "request" && recorded.kind === "request") {
    const [a, b] = [event.request, recorded.request]
    return (
      a.session === b.session &&
      a.index === b.index &&
      a.ackedBelow === b.ackedBelow &&
      a.method === b.method &&
      bytesEqual(a.body, b.body)
    )
  }
  if (event.kind !== "phase" || recorded.kind !== "phase") return event.kind === recorded.kind
  const [a, b] = [event.message, recorded.message]
  return (
    event.from === recorded.from &&
    a.lane === b.lane &&
    a.index === b.index &&
    a.method === b.method &&
    a.round === b.round &&
    bytesEqual(a.body, b.body)
  )
}

/**
 * Returns the ID and heading of each column.
 * @param hasCalls whether the group receives calls from a client without a program
 */
export const listColumns = (
  { processes }: StateSpace,
  members: ReadonlyArray<NodeId>,
  hasCalls: boolean
): ExplorerOptions["columns"] => [
  [0, hasCalls ? "client" : ""],
  ...processes.filter((end) => end < 0).map((end) => [end, formatProcess(end)] as const),
  ...members.map((id) => [id, `node ${id}${processes.includes(id) ? "" : " (Byzantine)"}`] as const)
]

const appendStep = (address: string, choice: Choice): string =>
  address === "" ? hashStep(choice) : `${address}.${hashStep(choice)}`

const NAME_BYTES = 4
const hashStep = ({ to, event }: Choice): string =>
  toHex(sha256(encodeAscii(`${to} ${formatCanonical(event)}`)).subarray(0, NAME_BYTES))
