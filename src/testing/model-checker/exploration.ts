/**
 * Steps through the orders of messages by hand. The address of a situation is its schedule: a short
 * name for each step. So it means the same after a restart, and with other handlers. `~12` are the
 * first 12 steps of a simulated run.
 */
import { asciiBytes, bytesEqual, hexOf } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import type { NodeState } from "../../server/engine.ts"
import type { Input } from "../../server/types/input.ts"
import { plainText } from "../linearizability/formatValue.ts"
import { fewest } from "../simulator/run/shrink.ts"
import type { Automaton, End, Event } from "./automaton.ts"
import type { Texts } from "./format.ts"
import { NumberedNode } from "./replicaAutomaton.ts"
import type { Choice, SearchOptions } from "./search.ts"
import { endText, type Situations } from "./stateSpace.ts"

/** People see this of a group in which some steps have happened. */
export interface SituationView {
  readonly steps: ReadonlyArray<StepView>
  /** The client of the calls, the clients with programs, then the nodes. */
  readonly places: ReadonlyArray<PlaceView>
  readonly wrong: string | undefined
  /** The address goes on with steps that cannot happen here. */
  readonly isCut: boolean
}

/** 0 makes the calls of the options. */
type Place = End | 0

export interface StepView {
  /** The sender of a message, else the place itself. */
  readonly from: Place
  readonly to: Place
  readonly event: Event
  readonly text: string
  readonly isFault: boolean
  /** The situation after it; absent if it changes nothing. */
  readonly address: string | undefined
}

export interface PlaceView {
  readonly place: Place
  readonly name: string
  /** Absent: nobody knows the state of a Byzantine node, and 0 has none. */
  readonly inside?: Inside
  /** These steps can happen to it now. */
  readonly steps: ReadonlyArray<StepView>
}

interface Inside {
  /** The states of the protocol and of its application. */
  readonly states: ReadonlyArray<string>
  /** By the name of their instance. */
  readonly votes: ReadonlyArray<readonly [string, ReadonlyArray<Votes>]>
  /** Its answers, decisions and mistakes, or what a client has done. */
  readonly results: ReadonlyArray<string>
}

/** Equal votes. */
export interface Votes {
  readonly text: string
  readonly authors: ReadonlyArray<NodeId>
}

/** The rules of the search, and the names of what takes part. */
export interface ExplorationOptions extends Pick<SearchOptions, "property" | "atRest"> {
  readonly texts: Texts
  readonly places: ReadonlyArray<readonly [Place, string]>
}

interface Step extends Choice {
  readonly isFault: boolean
  /** The situation after it; absent if it changes nothing. */
  readonly row: Int32Array | undefined
}

/** The search for steps that a violation does not need ends after so many. It takes seconds. */
const STEPS_MAX = 100_000

/** A step of a simulated run, and what the engine took in from then on until its next step. */
export interface Repeated extends Choice {
  readonly inputs: ReadonlyArray<Input>
}
/** A step of a correct node, by the numbers of both. */
interface Known {
  readonly part: number
  readonly event: Event
  readonly number: number
}

/** A situation on the way of a run, and the step that led there. */
interface Passed {
  readonly known: Known
  readonly view: StepView & { readonly address: string }
  readonly row: Int32Array
}

export class Exploration {
  private readonly situations: Situations
  private run: ReadonlyArray<Passed> = []
  private readonly options: ExplorationOptions
  private readonly texts: Texts

  constructor(situations: Situations, options: ExplorationOptions) {
    this.situations = situations
    this.options = options
    this.texts = options.texts
  }

  /**
   * Goes the way of a run until the property is broken. Then it leaves out steps that this does not
   * need.
   * @returns the address of the last situation
   */
  follow(run: ReadonlyArray<Repeated>): string {
    const { ends, events } = this.situations
    // Nobody knows what happens inside a Byzantine node.
    const known = run.flatMap(({ to, event, inputs }): ReadonlyArray<Known> => {
      const part = ends.indexOf(to)
      return part < 0 ? [] : [{ part, event, number: events.repeated(event, inputs) }]
    })
    let steps = 0
    const follow = (some: ReadonlyArray<Known>): boolean => {
      const way = steps < STEPS_MAX ? this.wayOf(some) : []
      steps += way.length
      const isBroken = way.length > 0 && this.wrongIn(way.at(-1)!.row, false) !== undefined
      if (isBroken || some === known) this.run = way
      return isBroken
    }
    if (follow(known)) {
      const needed = known.slice(0, known.indexOf(this.run.at(-1)!.known) + 1)
      // Without the later steps earlier ones may have become needless.
      fewest(fewest(needed, follow), follow)
    }
    return this.run.at(-1)?.view.address ?? ""
  }

  /** Leaves out what cannot happen here, and what changes nothing. */
  private wayOf(run: ReadonlyArray<Known>): ReadonlyArray<Passed> {
    const way: Array<Passed> = []
    let row = this.situations.first
    for (const known of run) {
      const { part, event, number } = known
      const can = this.eventsAt(row, part).find((it) =>
        isSame(this.situations.events.all[it.event]!, event)
      )
      const step = can && this.step(row, part, number, can.isFault)
      if (step?.row === undefined) continue
      row = step.row
      const address = `~${way.length + 1}`
      way.push({ known, row, view: { ...this.stepView("", step), address } })
      if (this.wrongIn(row, false) !== undefined) break
    }
    return way
  }

  view(wanted: string): SituationView {
    const names = wanted.split(".").filter((name) => name !== "")
    const passed = this.run.findIndex(({ view }) => view.address === names[0])
    const steps: Array<StepView> = this.run.slice(0, passed + 1).map(({ view }) => view)
    let row = this.run[passed]?.row ?? this.situations.first
    let address = this.run[passed]?.view.address ?? ""
    let next = this.stepsFrom(row)
    let isCut = false
    for (const name of passed < 0 ? names : names.slice(1)) {
      const step = next.find((one) => one.row !== undefined && nameOf(one) === name)
      if (step === undefined) {
        isCut = true
        break
      }
      steps.push(this.stepView(address, step))
      address = join(address, step)
      row = step.row!
      next = this.stepsFrom(row)
    }
    const isAtRest = next.every((step) => step.isFault || step.row === undefined)
    return {
      steps,
      places: this.options.places.map(([place, name]) => {
        const part = this.situations.ends.indexOf(place)
        const inside = part < 0 ? undefined : this.inside(part, row[part]!)
        const here = next.filter(({ to }) => to === place)
        const views = here.map((step) => this.stepView(address, step))
        return { place, name, ...(inside && { inside }), steps: views }
      }),
      wrong: this.wrongIn(row, isAtRest),
      isCut
    }
  }

  /** The address of the situation after these steps, which a search has found. */
  addressOf(schedule: ReadonlyArray<Choice>): string {
    // Byzantine nodes may repeat all that anybody says in it.
    for (const { event } of schedule) this.situations.events.number(event)
    return schedule.reduce(join, "")
  }

  private stepsFrom(row: Int32Array): ReadonlyArray<Step> {
    const { parts, lies } = this.situations
    lies.invent()
    return parts.flatMap((_, part) =>
      this.eventsAt(row, part).map(({ event, isFault }) => this.step(row, part, event, isFault))
    )
  }

  /** Returns what can happen to a part. */
  private eventsAt(row: Int32Array, part: number) {
    const { situations } = this
    const { timers } = situations.parts[part]!.states[row[part]!]!
    const expected = [...situations.expected(row, part), ...timers]
    return [
      ...expected.map((event) => ({ event, isFault: false })),
      ...situations.faults(row, part).map((event) => ({ event, isFault: true }))
    ]
  }

  private step(row: Int32Array, part: number, event: number, isFault: boolean): Step {
    const { situations } = this
    const { parts, ends, events } = situations
    const to = parts[part]!.next(row[part]!, event)
    const after = row.slice()
    const happened = events.all[event]!
    situations.enter(after, part, to, happened.kind === "restart")
    const changed = to === row[part] ? undefined : after
    return { to: ends[part]!, event: happened, isFault, row: changed }
  }

  private wrongIn(row: Int32Array, isAtRest: boolean): string | undefined {
    const { situations, options } = this
    const wrong = situations.wrongIn(row, "always", options.property)
    if (wrong !== undefined || !isAtRest) return wrong
    return situations.wrongIn(row, "at rest", options.atRest)
  }

  private stepView(address: string, step: Step): StepView {
    const { to, event, isFault, row } = step
    const from = this.texts.senderOf(event) ?? to
    const text = this.texts.event(event)
    return { from, to, event, text, isFault, address: row && join(address, step) }
  }

  private inside(index: number, at: number): Inside {
    const part: Automaton = this.situations.parts[index]!
    const { seen, moments } = part.states[at]!
    const done = moments.map((moment) => this.texts.moment(moment))
    const results = [...this.texts.results(part.seen[seen]!), ...done]
    if (!(part instanceof NumberedNode)) return { states: [], votes: [], results }
    const { state } = part.engineIn(at)
    const all = [...state.handlers.protocols.values(), ...state.applications.values()]
    const states = all.flatMap((one) =>
      one.state === undefined ? [] : [this.texts.value(one.state)]
    )
    return { states, votes: this.votes(state), results }
  }

  private votes({ system, handlers, lanes, sessions, earlyVotes }: NodeState): Inside["votes"] {
    const phases = new Map([...handlers.byId.values()].map(({ number, spec }) => [number, spec]))
    const open = [...lanes.values(), ...sessions.all()].flatMap((lane) => lane.open.values())
    const counted = open.map(({ lane, index, votes }) => {
      const equal = votes.flatMap(({ phase, tally }) => {
        const { name } = phases.get(phase)!
        const byText = Map.groupBy(
          tally.all(),
          ({ vote }) => `${name} ${this.texts.value(vote.message)}`
        )
        return [...byText].map(([text, all]) => {
          return { text, authors: all.map(({ rank }) => system.member(rank)) }
        })
      })
      return [this.texts.place(lane.key, index), equal] as const
    })
    const early = earlyVotes.all().map(({ rank, message }) => {
      const from = system.member(rank)
      return { text: this.texts.event({ kind: "phase", from, message }), authors: [from] }
    })
    return [...counted, ["unknown calls", early] as const].filter(([, some]) => some.length > 0)
  }
}

/** Finds what happened to the engine of a run. There a message does not tell its receivers. */
const isSame = (event: Event, happened: Event): boolean => {
  if (event.kind === "timer" && happened.kind === "timer") return event.name === happened.name
  if (event.kind === "request" && happened.kind === "request") {
    const [a, b] = [event.request, happened.request]
    return (
      a.session === b.session &&
      a.index === b.index &&
      a.ackedBelow === b.ackedBelow &&
      a.method === b.method &&
      bytesEqual(a.body, b.body)
    )
  }
  if (event.kind !== "phase" || happened.kind !== "phase") return event.kind === happened.kind
  const [a, b] = [event.message, happened.message]
  return (
    event.from === happened.from &&
    a.lane === b.lane &&
    a.index === b.index &&
    a.method === b.method &&
    a.round === b.round &&
    bytesEqual(a.body, b.body)
  )
}

/**
 * Names what has a column on the page.
 * @param areCalled somebody calls the group who has no program
 */
export const placesOf = (
  { ends }: Situations,
  members: ReadonlyArray<NodeId>,
  areCalled: boolean
): ExplorationOptions["places"] => [
  [0, areCalled ? "client" : ""],
  ...ends.filter((end) => end < 0).map((end) => [end, endText(end)] as const),
  ...members.map((id) => [id, `node ${id}${ends.includes(id) ? "" : ", Byzantine"}`] as const)
]

const join = (address: string, choice: Choice): string =>
  address === "" ? nameOf(choice) : `${address}.${nameOf(choice)}`

const NAME_BYTES = 4
const nameOf = ({ to, event }: Choice): string =>
  hexOf(sha256(asciiBytes(`${to} ${plainText(event)}`)).subarray(0, NAME_BYTES))
