/** Tests lanes with `rounds: "latest"`, whose never-ending instance carries views or ballots. */

import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { isSession } from "../../../wire/messages/laneKey.ts"
import type { EngineState } from "../engineState.ts"
import type { Method } from "../handlers/method.ts"
import { ProtocolLane } from "./lanes.ts"

/** `vote` sends a value in a view. Each node sends `two` when two votes agree on a value. */
const views = makeProtocol(
  "v",
  {
    vote: [
      "multiparty",
      ({ message, forward }) => message.list.map((m: any) => forward.view(m, { to: m.to ?? "all" }))
    ],
    view: [
      "phase",
      {
        lane: "views",
        index: () => 1,
        round: (m) => m.round,
        agreeOn: (m) => {
          if (m.value === "throw") throw new Error("no value")
          return m.value
        },
        each: ({ votes, round, forward, wait }) =>
          votes.count === 2
            ? forward.two({ round, value: votes.value, all: votes.all.length })
            : wait
      }
    ],
    two: [
      "phase",
      { lane: "log", index: (m) => m.round, each: ({ message, persist }) => persist(message) }
    ]
  },
  {
    state: () => ({}),
    record: jsonCodec,
    evolve: () => {},
    lanes: { views: { rounds: "latest" }, log: { window: 64 } }
  }
)
let calls = 0
const vote = (nodes: SteppedGroup, id: number, ...list: ReadonlyArray<object>): void =>
  nodes.call(id, makeRequest("v", "vote", { list }, { index: ++calls }))
const view = (round: number, value = "a", to?: number) => ({ round, value, to })
/** Returns the round and value of each agreement that the node observed. */
const agreed = (nodes: SteppedGroup, id: number): ReadonlyArray<string> =>
  nodes.logs
    .get(id)!
    .flatMap(({ entries }) => entries)
    .flatMap((e) => (e.kind === "phase" && e.lane === "log" ? [jsonCodec.decode(e.body)] : []))
    .map((m: any) => `${m.round}${m.value}`)
const counted = (nodes: SteppedGroup, id: number, reason: string) =>
  nodes.engines.get(id)!.status.counters[reason] ?? 0
const started = (n = 3): SteppedGroup => {
  calls = 0
  return new SteppedGroup(views, n, "crash")
}

describe("a lane that keeps only the latest round", () => {
  it("counts votes together only if they belong to the same round", () => {
    const nodes = started()
    vote(nodes, 1, view(1))
    vote(nodes, 2, view(2))
    nodes.settle()
    expect(agreed(nodes, 3)).toEqual([])
    vote(nodes, 1, view(2))
    nodes.settle()
    for (const id of nodes.ids) expect(agreed(nodes, id)).toEqual(["2a"])
  })

  it.each([2 ** 32, 2 ** 43, 2 ** 52 - 2])("keeps phases and rounds apart at round %i", (round) => {
    const instance = new ProtocolLane("views", { rounds: "latest" }).instance(1)
    const node = { rank: 0, system: { size: 3 } } as EngineState
    const phase = (number: number) => ({ number, latestKeys: 1 }) as Method
    instance.voteSet(phase(0), round + 1, 0, node)
    instance.voteSet(phase(1), round, 1, node)
    instance.voteSet(phase(0), round, 1, node)
    expect(instance.votes.map(({ phase }) => phase)).toEqual([0, 1, 0])
  })

  it("never lets a node send in a lower round, even after a restart", () => {
    const nodes = started()
    vote(nodes, 1, view(5), view(3))
    expect(counted(nodes, 1, "old_round")).toBe(1)
    nodes.boot(1)
    vote(nodes, 1, view(4))
    vote(nodes, 1, view(5, "b"))
    expect([counted(nodes, 1, "old_round"), counted(nodes, 1, "other_value")]).toEqual([1, 1])
  })

  it("does not count a vote that a later vote in the same step supersedes", () => {
    const nodes = started()
    vote(nodes, 1, view(1), view(2))
    vote(nodes, 2, view(1))
    nodes.settle()
    expect(agreed(nodes, 3)).toEqual([])
  })

  it("removes an author's vote from its old round, even if others voted in that round", () => {
    const nodes = started(4)
    vote(nodes, 1, view(1))
    vote(nodes, 2, view(1, "b"))
    nodes.settle()
    vote(nodes, 1, view(2))
    vote(nodes, 2, view(2))
    nodes.settle()
    expect(agreed(nodes, 4)).toEqual(["2a"])
    // Round 1 is now empty, so a late vote in it has no other vote to agree with.
    vote(nodes, 3, view(1))
    nodes.settle()
    expect(agreed(nodes, 4)).toEqual(["2a"])
  })

  it("discards a vote on which `agreeOn` throws but accepts its author's later votes", () => {
    const nodes = started()
    vote(nodes, 1, view(1, "throw"))
    vote(nodes, 2, view(1))
    nodes.settle()
    vote(nodes, 2, view(2))
    vote(nodes, 1, view(2))
    nodes.settle()
    expect(agreed(nodes, 3)).toEqual(["2a"])
  })

  it("deletes received messages from the sent log and keeps memory bounded", () => {
    const nodes = started()
    for (let round = 1; round <= 200; round++) {
      for (const id of nodes.ids) vote(nodes, id, view(round, `of ${id}`))
      nodes.settle()
    }
    for (const id of nodes.ids) {
      expect(nodes.engines.get(id)!.status.size()).toMatchObject({ sent: 0 })
      const { lanes } = (nodes.engines.get(id) as any).state
      expect([...lanes.get("views").open.values()[0].voteSets.keys()]).toHaveLength(1)
    }
  })

  it("retransmits only the latest messages to a restarted member", () => {
    const nodes = started()
    vote(nodes, 1, view(1))
    nodes.settle()
    vote(nodes, 1, view(7))
    nodes.settle()
    nodes.boot(3)
    for (const id of [1, 2]) nodes.cut(id, 3)
    for (const id of [1, 2]) nodes.link(id, 3)
    const receivedRounds: Array<number> = []
    nodes.settle((from, to, message) => {
      if (message.kind === "phase" && from === 1 && to === 3) receivedRounds.push(message.round)
      return true
    })
    expect(receivedRounds).toEqual([7])
    vote(nodes, 2, view(7))
    nodes.settle()
    expect(agreed(nodes, 3)).toEqual(["7a"])
  })

  it("retransmits to a restarted member even if the new link breaks at any point", () => {
    for (let at = 0; at < 12; at++) {
      const nodes = started()
      vote(nodes, 1, view(7))
      for (let round = 1; round <= 3; round++) {
        vote(nodes, 2, view(round))
        nodes.settle()
      }
      nodes.boot(3)
      let passed = 0
      for (const again of [true, false]) {
        nodes.cut(1, 3)
        nodes.link(1, 3)
        nodes.settle((from, to) => !again || from + to !== 4 || passed++ < at)
      }
      vote(nodes, 2, view(7))
      nodes.settle()
      expect(agreed(nodes, 3), `broken after ${at} messages`).toEqual(["7a"])
    }
  })

  it("retransmits a message with one recipient only to that recipient", () => {
    const nodes = started()
    vote(nodes, 1, view(3, "a", 2))
    nodes.settle()
    nodes.boot(2)
    nodes.boot(3)
    for (const id of [2, 3]) nodes.cut(1, id)
    for (const id of [2, 3]) nodes.link(1, id)
    const recipients: Array<number> = []
    nodes.settle((_, to, message) => {
      if (message.kind === "phase" && !isSession(message.lane)) recipients.push(to)
      return true
    })
    expect(recipients).toEqual([2])
  })

  it.each([
    [{ views: { window: 0, rounds: "latest" } }, "expected 1 to 4096"],
    [{ views: {} }, "expected 1 to 4096"],
    [{ views: { window: 4, rounds: "last" } }, 'expected 1 to 128 or "latest", got last']
  ])("rejects an invalid lane definition at startup: %j", (lanes, message) => {
    const stateful = { ...views.stateful!, lanes: { ...lanes, log: { window: 1 } } as never }
    expect(() => new SteppedGroup({ ...views, stateful: stateful }, 3, "crash")).toThrow(message)
  })
})
