/**
 * Egalitarian Paxos in its basic form. Every node leads commands in its own sequence of instances.
 * The nodes agree on each command's dependencies, and log.ts executes it after them.
 *
 * @source Moraru, Andersen and Kaminsky, There is more consensus in egalitarian parliaments,
 * SOSP 2013, figures 2 and 3
 * @source Sutra, On the correctness of Egalitarian Paxos, Information Processing Letters, 2020
 */
import { Ballot, type NodeId } from "quorate"
import { EPaxos, type Instance, InstanceSchema, Status } from "./gen/epaxos/v1/epaxos_quorate.ts"
import {
  type Attributes,
  addConflicts,
  evolve,
  isCommitted,
  listPending,
  makeState,
  merge,
  toKey
} from "./log.ts"

const { UNSPECIFIED, PRE_ACCEPTED, UNCHANGED, ACCEPTED, COMMITTED } = Status

/** Keeps every message about a command within the default `max_bytes`, even during recovery. */
const LENGTH_MAX = 16_384
/** How long a leader waits for a fast quorum once a majority has answered. */
const FAST_PATH_MS = 200

/** The number of timeouts for which each instance has already been missing. */
type Attempts = ReadonlyMap<string, number>

const inInstance = {
  lane: "instances",
  owner: (m: Instance) => m.owner,
  index: (m: Instance) => m.slot,
  round: (m: Instance) => m.ballot
} as const

/** Differs between nodes and grows with each attempt, so that one recovery eventually finishes. */
const getTimeoutMs = (rank: number, attempts: number) => (300 + 100 * rank) * (1 + attempts)

/** Figure 3: returns the attributes that an earlier ballot may have committed. */
const findCandidate = (votes: ReadonlyArray<{ from: NodeId; message: Instance }>, size: number) => {
  const replies = votes.map(({ message }) => message)
  // Sutra's correction: compare the ballots of the votes, and not those of the promises.
  const accepted = replies.filter((it) => it.status === ACCEPTED).sort((a, b) => b.voted - a.voted)
  const fast = replies.filter((it) => it.status === UNCHANGED && it.voted === 0)
  // An owner that replies has not committed, and its promise keeps it from doing so.
  const isOwnerSilent = votes.every(({ from, message }) => from !== message.owner)
  return accepted[0] ?? (isOwnerSilent && fast.length >= Math.floor(size / 2) ? fast[0] : undefined)
}

/** @param window the number of a node's instances that can wait for execution */
export const epaxos = ({ window = 256 } = {}) =>
  EPaxos.protocol(
    {
      requires: { faults: "crash", unweighted: true },
      // The paper's 2F of 2F + 1.
      quorums: { fast: ({ n }) => Math.max(n - 1, Math.floor(n / 2) + 1) },
      lanes: { instances: { window, rounds: "latest", manualWatermark: true, perMember: true } },
      state: ({ system }) => makeState(system.members),
      record: InstanceSchema,
      evolve,
      onStart: ({ setTimer }) => setTimer("recover", 0, new Map()),
      timers: {
        // Takes over the instances that execution was already waiting for at the last timeout.
        recover: ({ state, self, system, lanes, forward, setTimer }, before: Attempts) => {
          const known = [...state.log.values()]
            .map(({ owner, slot, deps }) => ({ seq: 0, deps: deps.with(system.rank(owner), slot) }))
            .reduce<Attributes>(merge, { seq: 0, deps: state.executed })
          const missing = listPending(state, known.deps).filter(
            (id) => !isCommitted(state, id) && id.slot <= lanes.instances.of(id.owner).last
          )
          const attempts = new Map(missing.map(toKey).map((it) => [it, (before.get(it) ?? -1) + 1]))
          const prepares = missing
            .filter((id) => before.has(toKey(id)))
            .map((id) => {
              const ballot = Ballot.next(state.log.get(toKey(id))?.ballot ?? 0, self, system)
              return forward.prepare({ ...id, ballot, deps: system.members.map(() => 0) })
            })
          const timeoutMs = getTimeoutMs(system.rank(self), Math.max(0, ...attempts.values()))
          return [prepares, setTimer("recover", timeoutMs, attempts)]
        }
      },
      onTurnEnd: ({ state, system, calls, reply, setLowWatermark }) => [
        system.members.map((owner, rank) =>
          setLowWatermark("instances", state.executed[rank]! + 1, owner)
        ),
        [...calls.after(0)].map(({ call }) => {
          const value = state.sessions.get(`${call.session}`)?.results.get(call.index)
          return value === undefined ? [] : reply({ value }, { call })
        })
      ]
    },
    {
      // Phase 1. If this node's sequence is full, Quorate makes the client retry.
      swap: ({ message: { key, value }, call, state, self, system, lanes, ...context }) => {
        const { forward, persist, fail } = context
        if (key.length + value.length > LENGTH_MAX)
          return fail("invalid_argument", "pair is too long")
        const command = { call, acknowledgedBelow: call.acknowledgedBelow, key, value }
        const none = { seq: 1, deps: system.members.map(() => 0) }
        const id = { owner: self, slot: lanes.instances.next }
        const instance = { ...id, command, ...addConflicts(state, command, none) }
        return [persist({ ...instance, status: UNCHANGED }), forward.preAccept(instance)]
      },
      preAccept: {
        ...inInstance,
        each: ({ message, author, state, forward, persist }) => {
          const old = state.log.get(toKey(message))
          if (isCommitted(state, message) || (old?.ballot ?? 0) > message.ballot) return []
          // The leader has voted already, and so has a node that receives the message again.
          if (old && old.status !== UNSPECIFIED && old.voted === message.ballot)
            return old.status === ACCEPTED ? [] : forward.preAcceptOk(old, { to: author })
          const { seq, deps } = addConflicts(state, message.command, message)
          const isSame = seq === message.seq && `${deps}` === `${message.deps}`
          const status = isSame ? UNCHANGED : PRE_ACCEPTED
          const instance = { ...message, seq, deps, status, voted: message.ballot }
          return [persist(instance), forward.preAcceptOk(instance, { to: author })]
        }
      },
      preAcceptOk: {
        ...inInstance,
        agreeOn: (m) => m.status,
        heard: ({ votes, round: ballot, state, quorums, forward, persist, wait }) => {
          const own = state.log.get(toKey(votes.message))
          if (own?.ballot !== ballot || own.status >= ACCEPTED) return []
          const unchanged = votes.for(UNCHANGED)
          if (ballot === 0 && unchanged.agreed(quorums.fast))
            return [persist({ ...own, status: COMMITTED }), forward.commit(own)]
          const mayBeFast = ballot === 0 && unchanged.count === votes.all.length
          if (mayBeFast && !votes.waited(FAST_PATH_MS)) return wait
          const attributes = votes.all.map(({ message }) => message).reduce(merge, merge(own))
          const instance = { ...own, ...attributes, status: ACCEPTED }
          return [persist(instance), forward.accept(instance)]
        }
      },
      accept: {
        ...inInstance,
        each: ({ message, author, state, forward, persist }) => {
          const promised = state.log.get(toKey(message))?.ballot ?? 0
          if (isCommitted(state, message) || promised > message.ballot) return []
          const instance = { ...message, voted: message.ballot }
          return [persist(instance), forward.acceptOk(instance, { to: author })]
        }
      },
      acceptOk: { ...inInstance, agreed: ({ votes, forward }) => forward.commit(votes.value) },
      commit: {
        ...inInstance,
        // A node relays a commit, because it answers no Prepare once it has discarded the instance.
        each: ({ message, state, forward, persist }) =>
          isCommitted(state, message)
            ? []
            : [persist({ ...message, status: COMMITTED }), forward.commit(message)]
      },
      prepare: {
        ...inInstance,
        each: ({ message, author, state, forward, persist }) => {
          const old = state.log.get(toKey(message))
          if (isCommitted(state, message) || (old?.ballot ?? 0) >= message.ballot) return []
          const instance = { ...(old ?? message), ballot: message.ballot }
          return [persist(instance), forward.prepareOk(instance, { to: author })]
        }
      },
      prepareOk: {
        ...inInstance,
        heard: ({ votes, state, system, forward }) => {
          if (isCommitted(state, votes.message)) return []
          const candidate = findCandidate(votes.all, system.size)
          const proposed = votes.all.find(({ message }) => message.command)?.message
          if (candidate === undefined && proposed !== undefined) return forward.preAccept(proposed)
          // If no node in the quorum knows the command, this commits a no-op.
          return forward.accept({ ...(candidate ?? votes.message), status: ACCEPTED })
        }
      }
    }
  )

export const EPaxosNode = epaxos()
