/**
 * A node's instances, and the key-value store in which it executes them.
 *
 * Nodes execute commands that do not interfere in different orders. Quorate's state machine needs
 * one order, so the store and the results of calls are part of the protocol's own state.
 */
import type { NodeId, ReadOnly } from "quorate"
import { type Instance, Status } from "./gen/epaxos/v1/epaxos_quorate.ts"

export interface Attributes {
  readonly seq: number
  readonly deps: ReadonlyArray<number>
}
type Id = Pick<Instance, "owner" | "slot">
/** A command, which may not be encoded yet. */
interface Subject {
  readonly key: string
  readonly call?: { readonly session: Uint8Array } | undefined
}

export const makeState = (members: ReadonlyArray<NodeId>) => ({
  members: [...members],
  /** The last executed slot of each member, by rank. A member's instances execute in order. */
  executed: members.map(() => 0),
  /** The instances that have not been executed. */
  log: new Map<string, Instance>(),
  /** For each key and session, the attributes that order a command after all that used it. */
  conflicts: new Map<string, Attributes>(),
  store: new Map<string, string>(),
  sessions: new Map<string, { acknowledgedBelow: number; results: Map<number, string> }>()
})
type State = ReturnType<typeof makeState>

export const toKey = ({ owner, slot }: Id) => `${owner}.${slot}`

export const isCommitted = ({ members, executed, log }: ReadOnly<State>, id: Id) =>
  id.slot <= executed[members.indexOf(id.owner)]! || log.get(toKey(id))?.status === Status.COMMITTED

export const merge = (a: Attributes, b: Attributes = a) => ({
  seq: Math.max(a.seq, b.seq),
  deps: a.deps.map((slot, rank) => Math.max(slot, b.deps[rank] ?? 0))
})

/** The commands of a session interfere too, so that every node skips the same duplicates. */
const listConflictKeys = (command: Subject | undefined) =>
  command ? [`key ${command.key}`, `session ${command.call?.session}`] : []

/** Orders a command after the interfering commands that this node knows. */
export const addConflicts = (
  state: ReadOnly<State>,
  command: Subject | undefined,
  attributes: Attributes
) =>
  listConflictKeys(command)
    .map((key) => state.conflicts.get(key))
    .reduce(merge, merge(attributes))

/** Lists the instances that have not been executed, up to the given slot of each member. */
export const listPending = ({ members, executed }: ReadOnly<State>, slots: ReadonlyArray<number>) =>
  members.flatMap((owner, rank) => {
    const last = executed[rank]!
    return Array.from({ length: slots[rank]! - last }, (_, i) => ({ owner, slot: last + i + 1 }))
  })

export const evolve = (state: State, instance: Instance): void => {
  const { owner, slot, seq, command, status } = instance
  state.log.set(toKey(instance), instance)
  const after = { seq: seq + 1, deps: state.members.map((it) => (it === owner ? slot : 0)) }
  for (const key of listConflictKeys(command))
    state.conflicts.set(key, merge(after, state.conflicts.get(key)))
  if (status !== Status.COMMITTED) return
  for (let next = findComponent(state); next !== undefined; next = findComponent(state))
    for (const ready of next.sort((a, b) => a.seq - b.seq)) execute(state, ready)
}

/**
 * Section 4.3.2: returns a strongly connected component that depends on nothing else. Each contains
 * some member's next instance, so it is the smallest of those instances' transitive closures.
 */
const findComponent = (state: State) =>
  state.executed
    .map((slot, rank) => findClosure(state, state.executed.with(rank, slot + 1)))
    .filter((it) => it !== undefined)
    .sort((a, b) => a.length - b.length)[0]

/** Returns the instances up to `deps` and all that they depend on, if these are committed. */
const findClosure = (state: State, deps: ReadonlyArray<number>): Array<Instance> | undefined => {
  const all = listPending(state, deps).map((id) => state.log.get(toKey(id)))
  if (!all.every((it): it is Instance => it?.status === Status.COMMITTED)) return undefined
  const wider = all.reduce<Attributes>(merge, { seq: 0, deps }).deps
  return wider.some((slot, rank) => slot > deps[rank]!) ? findClosure(state, wider) : all
}

const execute = ({ members, executed, log, store, sessions }: State, instance: Instance): void => {
  executed[members.indexOf(instance.owner)]!++
  log.delete(toKey(instance))
  if (instance.command?.call === undefined) return
  const { call, acknowledgedBelow, key, value } = instance.command
  const session = sessions.get(`${call.session}`) ?? { acknowledgedBelow, results: new Map() }
  sessions.set(`${call.session}`, session)
  if (call.index < session.acknowledgedBelow || session.results.has(call.index)) return
  session.results.set(call.index, store.get(key) ?? "")
  store.set(key, value)
  session.acknowledgedBelow = Math.max(session.acknowledgedBelow, acknowledgedBelow)
  for (const index of session.results.keys())
    if (index < acknowledgedBelow) session.results.delete(index)
}
