/**
 * A counter replicated with Raft: leader election and log replication, without snapshots or
 * membership changes. Quotations are from figure 2 of the paper.
 * @source Ongaro and Ousterhout, In search of an understandable consensus algorithm, 2014
 */
import type { CallId, Directive, NodeId, QuorumSystem, ReadOnly, Service } from "quorate"
import { CommandSchema, type Entry, Raft, RecordSchema } from "./gen/raft/v1/raft_quorate.ts"

const [FOLLOWER, CANDIDATE, LEADER] = [0, 1, 2]
/** The number of uncommitted entries. Calls use only half, and no-ops can extend the window. */
const WINDOW = 1024
/** An upper bound on what a command and its entry add to a payload. */
const OVERHEAD_BYTES = 256

interface State {
  currentTerm: number
  /** The candidate that received this node's vote in the current term, or 0. */
  votedFor: number
  /** The most recent entries, by index. Entries above `last` count as deleted. */
  readonly log: Map<number, Entry>
  last: number
}
interface Volatile {
  role: number
  /** The pending calls that this node has appended as the leader. */
  appended: Service.CallCursor
  /** The highest committed index. It leads the applied index while entries are being synced. */
  commitIndex: number
}
const termAt = ({ log }: ReadOnly<State>, index: number): number => log.get(index)?.term ?? 0
const hasEntry = (state: ReadOnly<State>, { index, term }: ReadOnly<Entry>): boolean =>
  index <= state.last && termAt(state, index) === term

interface TermContext {
  readonly message: { readonly term: number }
  readonly state: ReadOnly<State>
  readonly persist: { readonly currentTerm: (term: number) => Directive }
  readonly update: { readonly role: (role: number) => Directive }
}
/** "If RPC contains term T > currentTerm: set currentTerm = T, convert to follower." */
const stepDownIfStale = ({ message: { term }, state, persist, update }: TermContext) =>
  term > state.currentTerm ? [persist.currentTerm(term), update.role(FOLLOWER)] : []

const terms = { lane: "terms", index: () => 1, round: (m: { term: number }) => m.term } as const

/**
 * @param options `batchMax` is the maximum number of commands in an entry, which is 1 in the paper.
 * `timeoutMs` is the shortest election timeout.
 */
export const raft = ({ batchMax = 1, timeoutMs = 500 } = {}) => {
  // Each node has a different timeout, based on its index in the member list, to avoid split votes.
  // The paper randomizes the timeouts instead.
  const electionTimeoutMs = (self: NodeId, system: QuorumSystem): number =>
    timeoutMs + Math.ceil(0.4 * timeoutMs) * system.rank(self)

  return Raft.protocol(
    {
      // Section 5.6: the election timeout is fixed, so a broadcast must take much less time.
      requires: { faults: "crash", delayMsMax: timeoutMs / 10 },
      state: (): State => ({ currentTerm: 0, votedFor: 0, log: new Map(), last: 0 }),
      volatile: (): Volatile => ({ role: FOLLOWER, appended: 0, commitIndex: 0 }),
      record: RecordSchema,
      evolve: {
        currentTerm: (state, term) => void Object.assign(state, { currentTerm: term, votedFor: 0 }),
        entry: (state, entry) => {
          if (hasEntry(state, entry)) return
          const { index } = entry
          // "If an existing entry conflicts with a new one, delete it and all that follow it."
          state.last = index
          state.log.set(index, entry)
        },
        compacted: ({ log }, first) => {
          for (const index of log.keys()) if (index < first) log.delete(index)
        }
      },
      lanes: {
        log: { window: WINDOW, rounds: "latest", manualWatermark: true, grows: "window" },
        terms: { rounds: "latest" }
      },
      stateMachine: {
        command: CommandSchema,
        initial: () => ({ total: 0 }),
        apply: (state, { amount }) => ({ total: (state.total = (state.total + amount) | 0) })
      },
      leader: ({ state, self }) => (state.role === LEADER ? self : 0),
      onStart: ({ self, system, setTimer }) =>
        setTimer("election", electionTimeoutMs(self, system)),
      timers: {
        election: ({ state, self, system, persist, update, forward, setTimer }) => {
          const again = setTimer("election", electionTimeoutMs(self, system))
          if (state.role === LEADER) return again
          const term = state.currentTerm + 1
          const { last } = state
          return [
            persist.currentTerm(term),
            update.role(CANDIDATE),
            forward.requestVote({ term, lastLogIndex: last, lastLogTerm: termAt(state, last) }),
            again
          ]
        },
        heartbeat: ({ state, lanes, forward, setTimer }) => {
          const { currentTerm: term, last, role } = state
          if (role !== LEADER) return []
          const again = setTimer("heartbeat", Math.ceil(timeoutMs / 5))
          const prevLogTerm = termAt(state, last)
          // Section 8: the leader commits old entries with the first one of its own term.
          return last < lanes.log.last && (last === lanes.log.applied || prevLogTerm !== term)
            ? [
                forward.appendEntries({ term, entry: { index: last + 1, term, prevLogTerm } }),
                again
              ]
            : again
        }
      },
      onTurnEnd: ({ state, lanes: { log }, calls, setLowWatermark, persist, update, forward }) => {
        // Applied indexes can be closed, because this node has already broadcast their entries.
        const done = log.applied < log.lowWatermark ? [] : [setLowWatermark("log", log.applied + 1)]
        if (state.log.has(log.applied - WINDOW)) done.push(persist.compacted(log.applied))
        if (state.role !== LEADER) return done
        const { currentTerm: term } = state
        const entries = []
        let { last: index, appended } = state
        let commands: Array<{ call: CallId; amount: number; payload: Uint8Array }> = []
        for (const { cursor, call, message } of calls.after(appended)) {
          if (commands.length % batchMax === 0) {
            if (index >= log.last || index > log.applied + log.window / 2) break
            const prevLogTerm = index > state.last ? term : termAt(state, index)
            commands = []
            entries.push({ index: ++index, term, prevLogTerm, commands })
          }
          commands.push({ call, amount: message.amount, payload: message.payload })
          appended = cursor
        }
        const appends = entries.map((entry) => forward.appendEntries({ term, entry }))
        return appends.length > 0 ? [...done, ...appends, update.appended(appended)] : done
      }
    },
    {
      // Every node keeps the call open, so a new leader need not wait for the client to retry.
      add: ({ message, bodyBytesMax, fail, wait }) =>
        (message.payload.length + OVERHEAD_BYTES) * batchMax <= bodyBytesMax
          ? wait
          : fail("invalid_argument", `payload is too large: ${message.payload.length} bytes`),
      requestVote: {
        ...terms,
        each: [
          stepDownIfStale,
          ({ message, author, state, self, system, persist, forward, setTimer, ignore }) => {
            const { term, lastLogIndex, lastLogTerm } = message
            const { currentTerm, votedFor, last } = state
            if (term < currentTerm || (votedFor !== 0 && votedFor !== author))
              return ignore("stale term, or already voted in this term")
            const ownLastTerm = termAt(state, last)
            if (lastLogTerm < ownLastTerm || (lastLogTerm === ownLastTerm && lastLogIndex < last))
              return ignore("candidate's log is not up to date")
            return [
              persist.votedFor(author),
              forward.vote({ term }, { to: author }),
              setTimer("election", electionTimeoutMs(self, system))
            ]
          }
        ]
      },
      vote: {
        ...terms,
        agreed: ({ round: term, state, lanes, update, forward, setTimer }) => {
          if (state.role !== CANDIDATE || term !== state.currentTerm) return []
          const entries = []
          for (let index = lanes.log.applied + 1; index <= state.last; index++)
            entries.push(forward.appendEntries({ term, entry: state.log.get(index)! }))
          return [update.role(LEADER), update.appended(0), ...entries, setTimer("heartbeat", 0)]
        }
      },
      appendEntries: {
        lane: "log",
        index: (m) => m.entry?.index ?? 0,
        round: (m) => m.term,
        each: [
          stepDownIfStale,
          ({ message: { term }, state, self, system, setTimer }) =>
            term < state.currentTerm ? [] : setTimer("election", electionTimeoutMs(self, system)),
          ({ message: { term, entry }, author, index, state, persist, forward, ignore, wait }) => {
            if (term < state.currentTerm) return ignore("stale term")
            // "Reply false if log doesn't contain an entry at prevLogIndex whose term matches
            // prevLogTerm." Instead of replying false, the follower waits until its log matches.
            const matches =
              index <= state.last + 1 && termAt(state, index - 1) === entry!.prevLogTerm
            return matches
              ? [persist.entry(entry!), forward.appended({ term, index }, { to: author })]
              : wait
          }
        ]
      },
      appended: {
        lane: "log",
        index: (m) => m.index,
        round: (m) => m.term,
        agreed: ({ index, round: term, state, lanes, forward }) => {
          // Section 5.4.2: only an entry from the current term is committed by counting replicas.
          if (state.role !== LEADER || termAt(state, index) !== term) return []
          const committed = []
          for (let at = lanes.log.applied + 1; at <= index; at++)
            committed.push(forward.committed(state.log.get(at)!))
          return committed
        }
      },
      committed: {
        lane: "log",
        index: (m) => m.index,
        round: (m) => m.term,
        agreed: {
          oneCorrect: ({ votes, index, state, lanes, persist, update, forward, apply, wait }) => {
            if (index > Math.max(state.commitIndex, lanes.log.applied) + 1) return wait
            const entry = votes.value
            return [
              // Section 5.4: a leader that lacks a committed entry has been deposed. It must step
              // down, or it could reuse an index after this entry has truncated its log.
              hasEntry(state, entry) ? [] : update.role(FOLLOWER),
              // Relay the committed entry before applying it, in case the leader has crashed.
              forward.committed(entry),
              persist.entry(entry),
              update.commitIndex(index),
              apply(entry.commands.map((command) => ({ command, call: command.call })))
            ]
          }
        }
      }
    }
  )
}

export const RaftNode = raft()
