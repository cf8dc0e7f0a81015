import { describe, expect, it } from "vitest"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { ELECTION_TIMEOUT_MS, PaxosGroup } from "../../test/support/stepped/paxosGroup.ts"
import { prepareAbove, tick } from "./election.ts"
import { getVoteRecipients } from "./paxos.ts"
import { initialState, initialVolatile } from "./state.ts"

describe("Paxos phase 1", () => {
  it("promises although the acceptor holds more proposals than one message could list", () => {
    const group = new PaxosGroup(5)
    const slot = group.applied(1) + 1
    group.lost.set(4, slot)
    group.put(300)
    expect(group.accepted(4).length).toBeGreaterThan(250)
    const ballot = group.promised(4) + 4
    const prepare = { ballot, slot, transferBallot: ballot }
    group.send(5, 4, "prepare", prepare, { lane: "ballots", round: ballot })
    expect(group.promised(4)).toBe(ballot)
  })

  it("does not lead with a promise whose report is missing", () => {
    const group = new PaxosGroup(5)
    const slot = group.applied(1) + 1
    // Only nodes 1 and 3 accept the first of two proposals. Node 2 also loses the reports on it.
    for (const id of [2, 4, 5]) group.lost.set(id, slot)
    group.put(2)
    for (const id of [1, 5]) group.isolate(id)
    const getPhases = (id: number) => group.sent(id).map(({ phase }) => phase)
    for (let ms = 0; ms < ELECTION_TIMEOUT_MS && !getPhases(2).includes("prepare"); ms += 100)
      group.later(100)
    expect(getPhases(2)).toContain("prepare")
    expect(group.promised(3)).toBe(group.promised(2))
    expect(getPhases(2)).not.toContain("accept")
    expect(group.reports(2)).toEqual([])
  })
})

it("a candidate does not reuse a ballot after a restart, although it has not promised it", () => {
  const [durable, ballots] = [initialState(), [] as number[]]
  const ignoring = new Proxy({}, { get: () => () => [] })
  for (let starts = 0; starts < 2; starts++)
    prepareAbove(0, {
      state: { ...durable, ...initialVolatile() },
      self: 2,
      system: makeQuorumSystem([1, 2, 3], "crash"),
      lanes: { slots: { applied: 0 } },
      update: ignoring,
      persist: { lastTried: (lastTried: number) => Object.assign(durable, { lastTried }) },
      forward: { prepare: ({ ballot }: { ballot: number }) => ballots.push(ballot) }
    } as never)
  expect(ballots[1]).toBeGreaterThan(ballots[0]!)
})

it.each([
  ["waits for the late replies to its pre-vote", 26, []],
  ["retries a pre-vote that its catch-up request has replaced", 27, [28]]
])("a candidate on a slow network %s", (_, lastPreVote, expected) => {
  const numbers: Array<number> = []
  const ignoring = new Proxy({}, { get: () => () => [] })
  const progress = { applied: 0, stalledTicks: 11, isPreVoteLate: true }
  tick({
    state: { ...initialState(), ...initialVolatile(), progress, pendingPreVote: 26, lastPreVote },
    self: 1,
    system: makeQuorumSystem([1, 2, 3], "crash"),
    lanes: { slots: { applied: 0, fetching: 0 } },
    calls: { count: 1 },
    clock: { uptimeMs: 0 },
    arrivedBytes: () => 0,
    update: ignoring,
    persist: ignoring,
    setTimer: () => [],
    forward: { preVote: ({ number }: { number: number }) => [numbers.push(number)] }
  } as never)
  expect(numbers).toEqual(expected)
})

describe("Paxos phase 2", () => {
  it.each([
    [3, 6],
    [5, 24]
  ])("applies a put on %i nodes with %i messages between them", (size, messages) => {
    const group = new PaxosGroup(size)
    const [before, slot] = [group.outputs.length, group.applied(1) + 1]
    group.put(1, [1])
    const sent = group.outputs
      .slice(before)
      .filter(({ output }) => output.kind === "send" && output.message.kind === "phase")
    expect(sent).toHaveLength(messages)
    expect(group.ids.map((id) => group.applied(id))).toEqual(group.ids.map(() => slot))
  })

  it("omits a vote only for followers that form an accept quorum with the leader", () => {
    const of = [1, 2, 3, 4, 5]
    const flexible = makeQuorumSystem(of, "crash", undefined, { accept: { needed: 2, of } })
    expect(getVoteRecipients(3, 1, flexible)).toEqual([1, 3])
    expect(getVoteRecipients(1, 1, flexible)).toBe("all")
    const weighted = makeQuorumSystem(of, "crash", 1, {}, undefined, (id) => (id <= 2 ? 2 : 1))
    expect(getVoteRecipients(3, 1, weighted)).toEqual([1, 3, 4, 5])
  })

  it("names the current leader in fresh and cached replies", () => {
    const group = new PaxosGroup(3)
    group.put(1, [1])
    group.transferLeadership(2)
    group.later(ELECTION_TIMEOUT_MS)
    group.again(3, 1)
    const leaders = group.replies.map(({ from, reply }) => [from, reply.leader])
    expect(leaders).toEqual([
      [1, 1],
      [2, undefined],
      [3, 2]
    ])
  })
})
