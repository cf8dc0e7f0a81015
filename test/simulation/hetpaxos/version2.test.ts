/**
 * Shows with the model checker that the rules of Heterogeneous Paxos 2.0 stall on the graph of
 * test/support/stallingPayments.json.
 *
 * The full protocol is too large to check with five nodes, so this file models one ballot of one
 * slot, and chains searches: each starts from votes that an earlier search has reached. No acceptor
 * is Byzantine, so both learners stay connected, and the past of a promise matters only through the
 * votes in it. Every promise knows all earlier votes, which is the best case for burying them.
 * @source hpaxos-tla/HPaxos_2.tla of heliaxdev/typhon at d204ce9: `Buried`, `Fresh` and `q`
 */
import { readFileSync } from "node:fs"
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import type { GroupConfig } from "quorate"
import { ModelChecker } from "quorate/testing"
import { ReliableBroadcast } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"

const { learners, agree }: GroupConfig = JSON.parse(
  readFileSync("test/support/stallingPayments.json", "utf8")
)
const ACCEPTORS = [1, 2, 3, 4, 5]

/** The votes (2a) that a set of acceptors cast in one ballot. */
interface Votes {
  readonly ballot: number
  readonly value: string
  readonly learner: string
  readonly voters: ReadonlyArray<number>
}

type Buries = (higher: Votes, vote: Votes) => boolean
/** A vote is buried by one higher vote for a different value, but only for the same learner. */
const version2: Buries = (higher, vote) =>
  higher.learner === vote.learner && anyLearner(higher, vote)
const anyLearner: Buries = (higher, vote) =>
  higher.ballot > vote.ballot && higher.value !== vote.value

interface Ballot extends Pick<Votes, "value" | "learner"> {
  readonly past: ReadonlyArray<Votes>
  /** The acceptors that receive the proposal. Default: all */
  readonly reaches?: ReadonlyArray<number>
  readonly buries?: Buries
}

/** The call is the proposal (1a), `echo` is the promise (1b), and a reply is a vote (2a). */
const makeProtocol = ({ past, value, learner, buries = version2 }: Ballot) => {
  const isFresh = (acceptor: number): boolean =>
    past
      .filter((vote) => vote.voters.includes(acceptor) && vote.value !== value)
      .every((vote) => past.some((higher) => buries(higher, vote)))
  return ReliableBroadcast.protocol({
    broadcast: ({ self, forward }) => forward.echo({ text: isFresh(self) ? "fresh" : "stale" }),
    echo: {
      agreeOn: ({ text }) => text,
      each: ({ message, votes, system, reply }) =>
        message.text === "fresh" && votes.agreed(system.named(learner)) ? reply({}) : []
    },
    ready: ({ ignore }) => ignore("the model has no third phase")
  })
}

/** Returns every set of acceptors that can vote for the learner, across all interleavings. */
const findVoters = (ballot: Ballot) =>
  Effect.gen(function* () {
    const reached = new Map<string, ReadonlyArray<number>>()
    const calls = { broadcast: [{ text: ballot.value }] }
    const recipients = () => ballot.reaches ?? ACCEPTORS
    const options = { nodes: 5, learners, agree, calls, recipients, cpuSecondsMax: 60 }
    const search = ModelChecker.check(makeProtocol(ballot), options, (group) => {
      const voters = group.replies("broadcast").map(({ from }) => from)
      if (voters.length > 0) reached.set(voters.join(), voters)
      return { holds: true }
    })
    // The checker rejects a search without replies, and would add a hint if it were incomplete.
    yield* Effect.match(search, {
      onSuccess: ({ isComplete }) => expect(isComplete).toBe(true),
      onFailure: ({ reason }) => expect(reason).toMatch(/^vacuous .* no call completed\.$/)
    })
    return [...reached.values()]
  })

const FIRST: Votes = { ballot: 1, value: "v", learner: "bank", voters: [1, 2] }
const SECOND: Votes = { ballot: 2, value: "w", learner: "customer", voters: [3, 4, 5] }

describe("the rules of Heterogeneous Paxos 2.0", () => {
  it.effect("reach a state in which only the customer has decided", () =>
    Effect.gen(function* () {
      const first = { past: [], value: "v", reaches: [1, 2, 3] }
      expect(yield* findVoters({ ...first, learner: "bank" })).toContainEqual(FIRST.voters)
      expect(yield* findVoters({ ...first, learner: "customer" })).toEqual([])
      const second = { past: [FIRST], value: "w", reaches: [3, 4, 5] }
      expect(yield* findVoters({ ...second, learner: "customer" })).toContainEqual(SECOND.voters)
      expect(yield* findVoters({ ...second, learner: "bank" })).toEqual([])
    })
  )

  // The only possible votes are for the customer and repeat its value. Such votes bury nothing and
  // make no promise fresh, so by induction the result holds for any number of further ballots.
  it.effect("allow no further vote for the bank from that state", () =>
    Effect.gen(function* () {
      const repeated: Votes = { ...SECOND, ballot: 3, voters: ACCEPTORS }
      for (const past of [
        [FIRST, SECOND],
        [FIRST, SECOND, repeated]
      ]) {
        expect(yield* findVoters({ past, value: "w", learner: "bank" })).toEqual([])
        expect(yield* findVoters({ past, value: "v", learner: "bank" })).toEqual([])
        expect(yield* findVoters({ past, value: "v", learner: "customer" })).toEqual([])
      }
    })
  )

  it.effect("would let the bank decide if votes for any learner buried a vote", () =>
    Effect.gen(function* () {
      const ballot = { past: [FIRST, SECOND], value: "w", learner: "bank", reaches: [1, 2, 3] }
      expect(yield* findVoters({ ...ballot, buries: anyLearner })).toContainEqual([1, 2, 3])
    })
  )
})
