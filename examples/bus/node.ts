/** The state machine of the event bus: a bounded log of events, replicated with Multi-Paxos. */
import { Code, ConnectError } from "@connectrpc/connect"
import { type ReadOnly, StateMachine, Table } from "quorate"
import { paxos } from "quorate/paxos"
import { Bus, type Request } from "./gen/bus/v1/bus_pb.ts"

/** The retention limit. The bus deletes its oldest events when their total size exceeds it. */
const TOTAL_BYTES_MAX = 64 * 1_048_576
const EVENT_BYTES_MAX = 524_288
/** A read stops scanning at the first event that takes the scanned bytes above this limit. */
const SCAN_BYTES = 262_144

interface Event {
  readonly number: bigint
  readonly topic: string
  readonly payload: Uint8Array
}
interface State {
  /** The events numbered `first` through `last`, keyed by `toKey(number)`. */
  readonly events: Table<Event>
  first: bigint
  last: bigint
  bytes: number
  /**
   * Identifies this bus, because a recreated or recovered bus reuses event numbers. It is the ID of
   * the call that published the first event, or the name of the last disaster recovery.
   */
  clusterId: string
}

/** Pads an event number with zeros, because a `Table` sorts its keys as strings. */
const toKey = (number: bigint): string => `${number}`.padStart(20, "0")
/** Estimates the memory that an event occupies, including a fixed overhead. */
const eventBytes = ({ topic, payload }: Pick<Event, "topic" | "payload">): number =>
  100 + topic.length + payload.length

const add = (state: State, topic: string, payload: Uint8Array, call: string) => {
  if (eventBytes({ topic, payload }) > EVENT_BYTES_MAX) {
    const problem = `event is too large (limit: ${EVENT_BYTES_MAX} bytes)`
    throw new ConnectError(problem, Code.InvalidArgument)
  }
  state.clusterId ||= call
  const event = { number: ++state.last, topic, payload }
  state.events.set(toKey(event.number), event)
  state.bytes += eventBytes(event)
  while (state.bytes > TOTAL_BYTES_MAX) {
    const oldest = toKey(state.first++)
    state.bytes -= eventBytes(state.events.get(oldest)!)
    state.events.delete(oldest)
  }
  return { number: event.number }
}

/** Returns the next events of a topic, or `undefined` if there are none yet. */
const find = (state: ReadOnly<State>, { topic, after, clusterId }: Request) => {
  // This node has no events yet. It may only be lagging, so it must not report the subscriber's
  // position as lost.
  if (state.clusterId === "") return undefined
  const isLost = clusterId !== state.clusterId || after + 1n < state.first
  if (after > 0n && isLost) return { deleted: true }
  const events: Array<Event> = []
  let last = after
  let bytes = 0
  for (const [, event] of state.events.entries(toKey(after + 1n))) {
    last = event.number
    if (event.topic === topic) events.push(event)
    bytes += eventBytes(event)
    if (bytes > SCAN_BYTES) return { events, last, clusterId: state.clusterId }
  }
  return events.length > 0 ? { events, last, clusterId: state.clusterId } : undefined
}

export const bus = StateMachine.make(Bus, {
  initial: (): State => ({ events: new Table(), first: 1n, last: 0n, bytes: 0, clusterId: "" }),
  writes: { publish: (state, { topic, payload }, { call }) => add(state, topic, payload, call) },
  reads: { poll: find },
  size: ({ bytes }) => bytes,
  onRecovered: (state, { name }) => {
    state.clusterId = name
  }
})

export const BusNode = paxos(bus)
