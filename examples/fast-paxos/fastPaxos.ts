/**
 * Single-decree Fast Paxos. Clients send proposals directly to the acceptors, so a value is chosen
 * in two message delays unless proposals collide. After a collision or a timeout, a coordinator
 * recovers in a classic round.
 * @source Lamport, Fast Paxos, 2006
 */
import { Ballot } from "quorate"
import { FastPaxos, type Vote } from "./gen/fastpaxos/v1/fastpaxos_quorate.ts"

interface State {
  /** The highest round in which this acceptor has participated: the paper's `rnd`. */
  promised: number
  /** The node's last vote: `vrnd` and `vval`. */
  vote: Omit<Vote, "$typeName"> | undefined
  chosen: string | undefined
}
/** The only fast round, in which an acceptor votes for the first proposal that it receives. */
const FAST = 0
const lane = { lane: "decision", index: () => 1, round: (m: { round: number }) => m.round } as const

/**
 * The coordinator's rule for picking a value from a classic quorum's last votes (figure 2).
 * @param mayBeChosen the test of Observation 4: whether the value would have a fast quorum if every
 * acceptor that has not reported had voted for it
 * @returns `undefined` if no acceptor in the quorum has voted, in which case any value is safe
 */
const pick = (
  votes: ReadonlyArray<Vote | undefined>,
  mayBeChosen: (text: string) => boolean
): string | undefined => {
  const last = Math.max(...votes.map((vote) => vote?.round ?? -1))
  const values = votes.flatMap((vote) => (vote?.round === last ? [vote.text] : []))
  // In a classic round, all votes are for the same value.
  return values.find(mayBeChosen) ?? values[0]
}

export const FastPaxosNode = FastPaxos.protocol(
  {
    state: (): State => ({ promised: FAST, vote: undefined, chosen: undefined }),
    lanes: { decision: { rounds: "latest" } },
    requires: { faults: "crash" },
    quorums: { classic: "quorum", fast: ({ n }) => Math.ceil((3 * n) / 4) },
    // The Quorum Requirement, which ensures that at most one value satisfies Observation 4.
    intersecting: [
      ["classic", "classic"],
      ["fast", "fast", "classic"]
    ],
    timers: {
      // Starts a classic round if the fast round has stalled or a coordinator has failed.
      prepare: ({ state, self, system, calls, forward, setTimer }) =>
        state.chosen !== undefined || calls.count === 0
          ? []
          : [
              forward.prepare({ round: Ballot.next(state.promised, self, system) }),
              setTimer("prepare", 200 + 100 * system.rank(self) + 20 * state.promised)
            ]
    }
  },
  {
    propose: ({ message, state, self, system, calls, persist, forward, reply, setTimer }) => {
      if (state.chosen !== undefined) return reply({ text: state.chosen })
      const vote = { round: FAST, text: message.text }
      return [
        calls.count > 0 ? [] : setTimer("prepare", 200 + 100 * system.rank(self)),
        state.promised > FAST || state.vote ? [] : [persist.vote(vote), forward.accepted(vote)]
      ]
    },
    // Phase 1b
    prepare: {
      ...lane,
      each: ({ message: { round }, author, state, persist, forward, ignore }) =>
        round <= state.promised
          ? ignore("stale round")
          : [persist.promised(round), forward.promise({ round, vote: state.vote }, { to: author })]
    },
    // Phase 2a
    promise: {
      ...lane,
      agreeOn: ({ vote }) => (vote ? [vote.round, vote.text] : "no vote"),
      heard: {
        classic: ({ votes, round, quorums, calls, forward, wait }) => {
          const text =
            pick(
              votes.all.map(({ message }) => message.vote),
              (text) => votes.for([FAST, text]).canAgree(quorums.fast)
            ) ?? calls.oldest?.message.text
          return text === undefined ? wait : forward.accept({ round, text })
        }
      }
    },
    // Phase 2b
    accept: {
      ...lane,
      each: ({ message, state, persist, forward, ignore }) =>
        message.round < state.promised
          ? ignore("stale round")
          : [persist.promised(message.round), persist.vote(message), forward.accepted(message)]
    },
    accepted: {
      ...lane,
      agreeOn: (m) => m.text,
      agreed: {
        classic: ({ votes, round, quorums, calls, persist, reply, wait }) =>
          round === FAST && !votes.agreed(quorums.fast)
            ? wait
            : [
                persist.chosen(votes.value),
                ...[...calls.after(0)].map(({ call }) => reply({ text: votes.value }, { call }))
              ]
      },
      heard: {
        // Coordinated recovery: a phase 2b message of the fast round also serves as a phase 1b
        // message for the next round, so that round's coordinator can start with phase 2a.
        classic: ({ votes, round, self, system, quorums, forward, wait }) => {
          const next = FAST + 1
          if (round !== FAST || self !== Ballot.getLeader(next, system)) return []
          if (votes.count === votes.all.length) return wait
          const text = pick(
            votes.all.map(({ message }) => message),
            (text) => votes.for(text).canAgree(quorums.fast)
          )
          return forward.accept({ round: next, text: text! })
        }
      }
    }
  }
)
