/** Tests Paxos leader election and leases under node failures and partial partitions. */
import { describe, expect, it } from "vitest"
import { preVote } from "../../../apps/paxos/election.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { initialState } from "../../../apps/paxos/state.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { getMethodId, type PeerMessage } from "../../../src/wire/messages/message.ts"
import {
  ELECTION_TIMEOUT_MS,
  PaxosGroup,
  RETAINED_SLOTS
} from "../../support/stepped/paxosGroup.ts"

const getLeader = (group: PaxosGroup, id: number): number =>
  group.ids[group.promised(id) % group.ids.length]!

const prepare = getMethodId(
  ReplicatedStore.spec.methods.find(({ name }) => name === "prepare")!.fullName
)
const isPrepare = (message: PeerMessage): boolean =>
  message.kind === "phase" && message.method === prepare

/** Cuts every link except the given links. */
const keepOnlyLinks = (
  group: PaxosGroup,
  ...links: ReadonlyArray<readonly [number, number]>
): void => {
  for (const a of group.ids)
    for (const b of group.ids)
      if (a < b && !links.some(([x, y]) => x === a && y === b)) group.cut(a, b)
}

it("Paxos fails over less than a second after the leader crashes", () => {
  const group = new PaxosGroup(5)
  for (const dead of [1, 2]) {
    group.put(1)
    expect(getLeader(group, 3)).toBe(dead)
    group.isolate(dead)
    group.later(900)
    const before = group.applied(3)
    group.put(1)
    expect(getLeader(group, 3)).not.toBe(dead)
    expect(group.applied(3)).toBeGreaterThan(before)
    group.reconnect(dead)
    group.later(ELECTION_TIMEOUT_MS)
  }
})

describe("the first candidate replaces a failed leader within a second", () => {
  /** Returns a group that node 2 leads, so that node 1 is the first candidate. */
  const ledByNode2 = (): PaxosGroup => {
    const group = new PaxosGroup(3)
    group.put(1)
    group.transferLeadership(2)
    group.put(1)
    return group
  }
  const expectFailover = (group: PaxosGroup): void => {
    group.isolate(2)
    group.put(1, [1, 3])
    const { length } = group.replies
    group.later(900)
    expect(getLeader(group, 3)).toBe(1)
    expect(group.replies.length, "the call is answered").toBeGreaterThan(length)
  }

  it("while it fetches a snapshot that it no longer needs", () => {
    const group = ledByNode2()
    const [{ lane }] = (group.engines.get(1) as any).state.machines.values()
    lane.fetching = { index: group.applied(1), digest: new Uint8Array(32), length: 1 }
    expectFailover(group)
  })

  it("if it lacks the leader's last slots", () => {
    const group = ledByNode2()
    group.later(100)
    group.lost.set(1, group.applied(1) + 3)
    group.later(200)
    group.put(1)
    expectFailover(group)
  })

  it.each([0, 100, 200, 300, 400])("if an idle node notices the last slot late (+%i ms)", (ms) => {
    const group = ledByNode2()
    // Only node 3 receives no calls, so it checks for progress every 500 ms.
    group.later(3_000)
    group.put(1, [1, 2])
    group.later(3_000 + ms)
    group.put(1, [1, 2])
    group.isolate(2)
    group.later(300)
    expectFailover(group)
  })
})

it("an idle Paxos group decides fewer no-ops, and wakes up for a call", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  const ballot = group.promised(1)
  group.later(20_000)
  const before = group.applied(2)
  group.later(10_000)
  const slots = group.applied(2) - before
  expect(slots).toBeGreaterThan(5)
  expect(slots).toBeLessThan(15)
  for (const id of group.ids) expect(group.promised(id)).toBe(ballot)
  // The idle leader's lease may have expired. A read wakes it, and it then keeps the lease.
  group.answersAlone(1)
  for (let i = 0; i < 10; i++) {
    group.later(200)
    expect(group.answersAlone(1)).toBe(true)
  }

  group.later(20_000)
  group.isolate(1)
  const { length } = group.replies
  group.put(1, [2, 3])
  group.later(1_000)
  expect(getLeader(group, 2)).not.toBe(1)
  expect(group.replies.length, "the call is answered").toBeGreaterThan(length)
})

it("a Paxos node that rejoins after a long partition does not disrupt the leader", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  const ballot = group.promised(1)
  group.isolate(3)
  group.later(60_000)
  group.reconnect(3)
  group.later(2 * ELECTION_TIMEOUT_MS)
  for (const id of group.ids) expect(group.promised(id)).toBe(ballot)
  expect(group.applied(3)).toBe(group.applied(1))
})

it("a Paxos node without a link to the leader follows through another node", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  const ballot = group.promised(1)
  group.cut(1, 3)
  group.put(5)
  group.later(ELECTION_TIMEOUT_MS)
  for (const id of group.ids) expect(group.promised(id)).toBe(ballot)
  expect(group.applied(3)).toBeGreaterThan(5)
})

it("Paxos elects the only node that can reach a quorum", () => {
  const group = new PaxosGroup(5)
  group.put(1)
  expect(getLeader(group, 3)).toBe(1)
  keepOnlyLinks(group, [1, 3], [2, 3], [3, 4], [3, 5])
  group.later(6 * ELECTION_TIMEOUT_MS)
  const before = group.applied(3)
  group.put(1)
  expect(getLeader(group, 3)).toBe(3)
  expect(group.applied(3)).toBeGreaterThan(before)
})

it("a Paxos leadership transfer takes effect immediately", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  group.transferLeadership(2)
  for (const id of group.ids) expect(getLeader(group, id)).toBe(2)
  const before = group.applied(1)
  group.put(1)
  for (const id of group.ids) expect(group.applied(id)).toBeGreaterThan(before)
})

it("only the Paxos leader serves local reads, and only while its lease is valid", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  expect(group.ids.map((id) => group.answersAlone(id))).toEqual([true, false, false])
  group.isolate(1)
  expect(group.answersAlone(1)).toBe(true)
  group.later(300)
  expect(group.answersAlone(1)).toBe(false)
})

it("a Paxos leadership transfer cannot depose an unreachable leader during its lease", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  group.isolate(1)
  const before = group.applied(2)
  for (const id of [2, 3, 1, 2]) {
    group.transferLeadership(id)
    group.put(1, [2, 3])
    expect(group.applied(2)).toBe(before)
    expect(group.answersAlone(1)).toBe(true)
  }
  group.later(2_000)
  expect(group.applied(2)).toBeGreaterThan(before)
})

it("a restarted Paxos node supports no candidate while the leader may hold a lease", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  group.isolate(3)
  group.later(1_000)
  group.put(1)
  group.isolate(1)
  group.boot(2)
  group.link(2, 3)
  group.settle()
  group.transferLeadership(3)
  group.put(1, [2, 3])
  expect(group.answersAlone(1)).toBe(true)
  expect(group.applied(3)).toBeLessThanOrEqual(group.applied(1))
  group.later(2_000)
  expect(group.applied(3)).toBeGreaterThan(group.applied(1))
})

/** Isolates node 1 until node 2 starts an election, and drops node 2's `prepare` messages. */
const failElection = (group: PaxosGroup): void => {
  const ballot = group.promised(1)
  group.isolate(1)
  while (group.promised(2) === ballot) {
    group.atMs += 100
    group.settle((from, _, message) => from !== 2 || !isPrepare(message))
  }
}

it.each([
  ["a few slots", 1],
  ["compacted slots", 2 * RETAINED_SLOTS]
])("a Paxos leader raises its ballot above a failed candidate that lacks %s", (_, lacks) => {
  const group = new PaxosGroup(3)
  group.put(1)
  const ballot = group.promised(1)
  failElection(group)
  const promised = group.promised(2)
  group.cut(2, 3)
  group.link(1, 3)
  group.lost.set(2, group.applied(1) + lacks)
  group.put(lacks)
  group.reconnect(2)
  expect(group.promised(1)).toBe(ballot)
  for (let fetches = 0; fetches < group.fetches.length || fetches === 0; fetches++) {
    group.later(2 * ELECTION_TIMEOUT_MS)
    if (group.fetches.length > fetches) group.fetched()
  }
  group.later(2 * ELECTION_TIMEOUT_MS)
  for (const id of group.ids) {
    expect(getLeader(group, id)).toBe(1)
    expect(group.promised(id)).toBeGreaterThan(promised)
  }
  // Node 2 follows the leader again, so it learns the next slot without asking for it.
  group.put(1)
  for (const id of group.ids) expect(group.applied(id)).toBe(group.applied(1))
})

it("a Paxos leader that needs a failed candidate for its quorum resumes within a second", () => {
  const group = new PaxosGroup(3)
  group.put(1)
  failElection(group)
  group.cut(2, 3)
  group.link(1, 2)
  const before = group.applied(1)
  group.put(1)
  group.later(1_000)
  expect(group.applied(1)).toBeGreaterThan(before)
  expect(getLeader(group, 2)).toBe(1)
})

it("a Paxos candidate leads only once it has every proposal that a quorum accepted", () => {
  const group = new PaxosGroup(3)
  group.lost.set(2, 5)
  group.put(5)
  group.isolate(1)
  // Node 2 receives the promises but not the proposals, as if they were above its window.
  group.transferLeadership(2)
  group.later(3 * ELECTION_TIMEOUT_MS)
  group.put(1)
  expect(group.decidedSlots(2).size).toBeGreaterThan(5)
  expect(group.decidedSlots(2)).toEqual(group.decidedSlots(3))
})

it("a Paxos leader does not step down for a node that lacks compacted slots", () => {
  const accepted = new Map([[515, {}]])
  const { each } = preVote as { readonly each: (context: object) => ReadonlyArray<unknown> }
  const after = (slot: number, isTransfer: boolean) =>
    each({
      message: { number: 1, slot, promised: 8, isTransfer },
      author: 3,
      self: 1,
      system: makeQuorumSystem([1, 2, 3], "crash"),
      state: { ...initialState(), accepted, promised: 6, leading: 6 },
      lanes: { slots: { applied: 515, lowWatermark: 515 } },
      recentSnapshot: () => ({ index: 515, digest: "digest", length: 1 }),
      offer: () => "offers a state",
      persist: { promised: (ballot: number) => `promises ${ballot}` },
      setTimer: (timer: string) => timer,
      forward: {
        chosen: () => "sends a slot",
        preVoteReply: ({ stepsDown = false }) => ({ stepsDown })
      }
    })
  expect(after(515, true)).toEqual(["promises 7", { stepsDown: true }])
  const goesOn = ["promises 8", "raiseBallot"]
  expect(after(515, false)).toEqual(goesOn)
  expect(after(400, false)).toEqual(goesOn)
  expect(after(400, true)).toEqual(goesOn)
})
