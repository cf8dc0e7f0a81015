/** A slot is proposed again in a higher round, where earlier votes do not count. */
import { describe, expect, it } from "vitest"
import type { LaneSpec } from "../../../src/server/engine/types/protocol.ts"
import { ballots } from "../../support/protocols/ballots.ts"
import { jsonCodec, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** Returns a protocol in which nodes vote in rounds of slot 1, and record each quorum. */
const slots = (lane: LaneSpec) =>
  makeProtocol(
    "s",
    {
      vote: ["multiparty", ({ message, forward }) => forward.learn(message)],
      learn: [
        "phase",
        {
          lane: "slots",
          index: () => 1,
          round: (m) => m.round,
          agreeOn: (m) => m.value,
          agreed: ({ votes, round, persist }) =>
            persist({ round, value: votes.value, count: votes.count })
        }
      ]
    },
    {
      state: () => ({ decided: [] as Array<unknown> }),
      record: jsonCodec,
      evolve: ({ decided }, record) => void decided.push(record),
      lanes: { slots: lane }
    }
  )
const LANES: ReadonlyArray<readonly [string, LaneSpec]> = [
  ["four rounds", { window: 8, rounds: 4 }],
  ["the latest round", { rounds: "latest" }],
  [
    "the latest round, below a low-water mark",
    { window: 8, rounds: "latest", manualWatermark: true }
  ]
]
describe.each(LANES)("voting twice on a slot in a lane that keeps %s", (_, lane) => {
  let calls = 0
  const vote = (group: SteppedGroup, id: number, round: number, value: string): void =>
    group.call(id, "vote", { round, value }, { index: ++calls })
  const groupOf = (size: number): SteppedGroup => {
    calls = 0
    return new SteppedGroup(slots(lane), size, "crash")
  }
  const decided = (group: SteppedGroup) =>
    group.ids.map((id) => group.state<{ decided: unknown }>(id).decided)

  it("does not combine matching votes from different rounds into a quorum", () => {
    const group = groupOf(3)
    vote(group, 1, 0, "a")
    vote(group, 2, 1, "a")
    group.pass()
    expect(decided(group)).toEqual([[], [], []])
    vote(group, 1, 1, "a")
    group.pass()
    const one = [{ round: 1, value: "a", count: 2 }]
    expect(decided(group)).toEqual([one, one, one])
  })

  it("counts a different value in a higher round, and reports no equivocation", () => {
    const group = groupOf(5)
    for (const id of [1, 2]) vote(group, id, 0, "a")
    group.pass()
    for (const id of [1, 2, 3]) vote(group, id, 1, "b")
    group.pass()
    const one = [{ round: 1, value: "b", count: 3 }]
    expect(decided(group)).toEqual([one, one, one, one, one])
    for (const id of group.ids) expect(group.evidence(id)).toEqual([])
  })

  it("keeps rounds separate after a node that voted in both rounds restarts", () => {
    const group = groupOf(3)
    vote(group, 3, 0, "a")
    vote(group, 3, 1, "a")
    group.restart(3)
    group.reconnect(3)
    vote(group, 2, 0, "b")
    group.pass()
    expect(decided(group)).toEqual([[], [], []])
    vote(group, 2, 1, "a")
    group.pass()
    const one = [{ round: 1, value: "a", count: 2 }]
    expect(decided(group)).toEqual([one, one, one])
  })
})

describe("a second Paxos leader for the same slot", () => {
  const lead = (group: SteppedGroup, id: number, ballot: number): void =>
    group.call(id, "lead", { ballot }, { index: ballot })
  const put = (group: SteppedGroup, id: number, ballot: number, value: string): void =>
    group.call(id, "put", { ballot, slot: 1, value }, { index: 10 + ballot })
  const chosen = (group: SteppedGroup) =>
    group.ids.map((id) => group.decided(id).map(({ commands }) => commands))

  it("decides its value despite late messages from the first leader", () => {
    const group = new SteppedGroup(ballots, 3, "crash")
    lead(group, 1, 1)
    group.pass()
    // Node 1 accepts its own "a", but its messages are delayed.
    put(group, 1, 1, "a")
    group.pass(({ from, to }) => from !== 1 && to !== 1)
    lead(group, 3, 2)
    group.pass(({ from, to }) => from !== 1 && to !== 1)
    put(group, 3, 2, "b")
    // Node 2 accepts "b", but its vote is delayed, so votes for both values are in flight.
    group.pass(({ from, to, phase }) => from === 3 && to !== 1 && (phase ?? "accept") === "accept")
    group.pass(({ from }) => from === 1)
    expect(chosen(group)).toEqual([[], [], []])
    expect(group.sent(2).map(({ phase }) => phase)).toContain("learn")
    group.pass()
    const b = [[{ value: "b" }]]
    expect(chosen(group)).toEqual([b, b, b])
    expect(group.hasHalted).toBe(false)
  })
})
