/**
 * Models each node and client as a deterministic automaton whose transitions are memoized.
 *
 * The search visits the same local state in many global states, and running real code is slow.
 * Local states and events are therefore interned as integer IDs. Each transition is computed once,
 * on demand, and costs only an array access afterwards. State 0 is the initial state.
 */
import { toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Input } from "../../server/engine/types/input.ts"
import type { CallRef } from "../../server/engine/types/reply.ts"
import type { DecidedEntry, FinalEntry } from "../../server/engine/types/walRecord.ts"
import type { PhaseMessage, Reply, Request } from "../../wire/messages/message.ts"
import type { Outcome } from "../linearizability/operation.ts"

/** A node's ID, or a negative number for a client: -1, -2 and so on. */
export type ProcessId = number

export type Event =
  | { readonly kind: "phase"; readonly from: NodeId; readonly message: PhaseMessage }
  | {
      readonly kind: "request"
      readonly request: Request
      /** The recipient. If it is absent, the state space options list the recipients. */
      readonly to?: NodeId
      /** The sender's identity, which is passed on to the engine with the request. */
      readonly client?: string
    }
  | { readonly kind: "reply"; readonly from: NodeId; readonly to: ProcessId; readonly reply: Reply }
  | { readonly kind: "timer"; readonly name: string }
  /** The Effect of a handler completes. */
  | { readonly kind: "effect"; readonly name: string; readonly call: CallRef | undefined }
  /** A node's clock advances by one step. */
  | { readonly kind: "clock"; readonly stepMs: number }
  | { readonly kind: "restart" }

/** Interns events as IDs, which all processes share. */
export class EventTable {
  readonly all: Array<Event> = []
  /** The engine inputs of each event that was recorded in a simulation run, by event ID. */
  readonly inputs = new Map<number, ReadonlyArray<Input>>()
  private readonly ids = new Map<string, number>()

  intern(event: Event): number {
    const key = toEventKey(event)
    const known = this.ids.get(key)
    if (known !== undefined) return known
    this.ids.set(key, this.all.length)
    return this.all.push(event) - 1
  }

  /** Adds an event that replays recorded engine inputs. Such events are never deduplicated. */
  addRecorded(event: Event, inputs: ReadonlyArray<Input>): number {
    this.inputs.set(this.all.length, inputs)
    return this.all.push(event) - 1
  }
}

export const toEventKey = (event: Event): string => {
  switch (event.kind) {
    case "phase": {
      const { lane, index, method, round, body, to } = event.message
      return `${event.from} ${lane}/${index} ${method} ${round} ${to} ${toHex(body)}`
    }
    case "request": {
      const { session, index, ackedBelow, method, body } = event.request
      return `request ${session}/${index} ${ackedBelow} ${method} ${event.to} ${toHex(body)}`
    }
    case "reply": {
      const { session, index, code, body } = event.reply
      return `reply ${event.from} ${session}/${index} ${code} ${toHex(body)}`
    }
    case "effect":
      return `effect ${event.name} ${event.call?.session}/${event.call?.index}`
    default:
      return event.kind === "timer" ? event.name : event.kind
  }
}

/** Returns true if the event is a message whose recipients include the process. */
export const isAddressedTo = (event: Event, processId: ProcessId): boolean =>
  event.kind === "phase"
    ? processId > 0 && event.from !== processId && event.message.to?.includes(processId) !== false
    : (event.kind === "request" || event.kind === "reply") && event.to === processId

/** The part of a local state that properties inspect. Many states share one observation. */
export interface Observation {
  readonly process: ProcessId
  readonly finals: ReadonlyArray<FinalEntry>
  readonly decided: ReadonlyArray<DecidedEntry>
  /** Evidence of bugs, such as an exception or a report that a correct member is faulty. */
  readonly violations: ReadonlyArray<string>
}

/** The invocation of a client operation or, if `outcome` is present, its response. */
export interface HistoryEvent {
  readonly client: number
  /** The operation's zero-based position among its client's operations. */
  readonly operation: number
  readonly name: string
  readonly input: unknown
  readonly outcome?: Outcome
}

export interface LocalState {
  /** The state from which this state was first reached, and the event. Both are -1 for state 0. */
  readonly parent: number
  readonly event: number
  /** The event IDs of all messages that the process has sent. */
  readonly sent: ReadonlyArray<number>
  /** The number of steps by which the process's clock has advanced. */
  readonly clock: number
  /** An ID that is shared by all states with the same `sent` and `clock`. */
  readonly outboxId: number
  /** The IDs of the events that can occur in this state without a message, such as timeouts. */
  readonly timers: ReadonlyArray<number>
  /** Whether a timer is armed but cannot fire, because the node has used up its `timers` bound. */
  readonly hasSuppressedTimer: boolean
  /** An index into {@link Automaton.observations}. */
  readonly observationId: number
  /** The invocations and responses of a client's program so far. It is empty for a node. */
  readonly history: ReadonlyArray<HistoryEvent>
  /** The successor state for each event ID, or -1 if it has not been computed yet. */
  next: Int32Array
}

export abstract class Automaton {
  readonly states: Array<LocalState> = []
  readonly observations: Array<Observation> = []
  protected readonly events: EventTable
  private readonly stateIds = new Map<string, number>()
  private readonly observationIds = new Map<string, number>()
  private readonly outboxes = new Map<string, number>()

  constructor(events: EventTable) {
    this.events = events
  }

  /** Returns the state after an event. */
  next(state: number, event: number): number {
    const from = this.states[state]!
    if (event >= from.next.length) {
      const longer = new Int32Array(2 * this.events.all.length).fill(-1)
      longer.set(from.next)
      from.next = longer
    }
    const known = from.next[event]!
    return known >= 0 ? known : (from.next[event] = this.compute(state, event))
  }

  protected abstract compute(from: number, event: number): number

  /** Returns the sequence of events through which a state was first reached. */
  protected getPath(state: number): ReadonlyArray<number> {
    const path: Array<number> = []
    for (let at = this.states[state]!; at.parent >= 0; at = this.states[at.parent]!)
      path.push(at.event)
    return path.reverse()
  }

  /**
   * Returns the ID of a state, adding the state if it is new.
   * @param key identifies the state. Two states may share a key only if they behave identically.
   * @param make builds the state, and is called only if the key is new
   */
  protected internState(key: string, make: () => Omit<LocalState, "next" | "outboxId">): number {
    const known = this.stateIds.get(key)
    if (known !== undefined) return known
    this.stateIds.set(key, this.states.length)
    const state = make()
    const outboxId = internKey(this.outboxes, `${state.clock} ${state.sent}`)
    const next = new Int32Array(this.events.all.length + 16).fill(-1)
    return this.states.push({ ...state, outboxId, next }) - 1
  }

  protected internObservation(key: string, observation: Observation): number {
    const known = this.observationIds.get(key)
    if (known !== undefined) return known
    this.observationIds.set(key, this.observations.length)
    return this.observations.push(observation) - 1
  }
}

const internKey = (ids: Map<string, number>, key: string): number => {
  const known = ids.get(key)
  if (known === undefined) ids.set(key, ids.size)
  return known ?? ids.size - 1
}
