import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { VIEWS_MAX } from "../calls/sessions.ts"
import type { Codec } from "../types/protocol.ts"

const BUDGET = 100_000
const text = "x".repeat(1_000)

/** Every vote differs. A call completes after all four nodes have voted twice, unless it waits. */
const protocol = makeProtocol("b", {
  run: [
    "multiparty",
    ({ message, self, forward, wait }) => (message.waits ? wait : forward.first({ self, text }))
  ],
  first: ["phase", { heard: { all: ({ self, forward }) => forward.second({ self, text }) } }],
  second: ["phase", { heard: { all: ({ reply }) => reply({}) } }]
})
const start = (input: Codec = jsonCodec) => {
  const methods = protocol.methods.map((method) => ({ ...method, input }))
  return new SteppedGroup({ ...protocol, methods }, 4, "byzantine", {
    peerVoteBytesMax: BUDGET
  })
}
const indexes = (count: number) => Array.from({ length: count }, (_, at) => at + 1)

/** A client keeps calls open, and node 4 sends node 1 a vote in each of them. */
const flood = (group: SteppedGroup, client: number, count: number, vote: object = { text }) => {
  for (const index of indexes(count)) {
    group.callAll("run", { waits: true }, { client, name: `client ${client}`, index })
    group.send(4, 1, "first", vote, { client, index })
  }
}

describe("a member's budget for votes", () => {
  it("bounds its votes in calls that never finish, however many clients help it", () => {
    const group = start()
    flood(group, 1, 100)
    expect(group.sizes(1)["voteBytes"]).toBeLessThan(0.52 * BUDGET)
    for (const client of indexes(120)) flood(group, 1 + client, 20)
    expect(group.sizes(1)["voteBytes"]).toBeLessThan(BUDGET + 1_100)
    expect(group.counts(1)["over_budget"]).toBeGreaterThan(2_000)
  })

  it("counts what a vote decodes to", () => {
    const group = start({ ...jsonCodec, measure: (bytes) => (bytes.length === 2 ? 10_000 : 0) })
    flood(group, 1, 100, {})
    expect(group.counts(1)["over_budget"]).toBe(95)
  })

  it("delays the calls that exceed it, but completes them all", () => {
    const group = start()
    for (const index of indexes(200)) group.callAll("run", {}, { name: "client", index })
    group.later(10_000)
    expect(group.counts(1)["over_budget"]).toBeGreaterThan(0)
    expect(group.answers()).toHaveLength(4 * 200)
    for (const node of group.ids) expect(group.sizes(node)["voteBytes"]).toBe(0)
  })

  it("completes the calls of more clients than it has room for", () => {
    const group = start()
    for (const client of indexes(120)) group.callAll("run", {}, { client, name: `${client}` })
    group.later(1_000)
    expect(group.answers()).toHaveLength(4 * 120)
  })

  it("exempts only two calls of a client that keeps acknowledging its oldest call", () => {
    const group = start()
    for (const index of indexes(100)) {
      group.callAll("run", { waits: true }, { name: "client", index, ackedBelow: index })
      group.later(200)
      group.send(4, 1, "first", { text }, { index })
    }
    expect(group.counts(1)["over_budget"]).toBe(49)
  })

  it("reports a gap, but keeps the calls, if undecidable calls starve a later one", () => {
    const group = start()
    for (const index of indexes(60))
      for (const node of [1, 4]) group.call(node, "run", {}, { name: "client", index })
    group.callAll("run", {}, { name: "client", index: 61 })
    const gaps = [30_000, 40_000, 70_000].map((ms) => {
      group.later(ms)
      return group.engines.get(1)!.status.gaps
    })
    expect([gaps, group.ended(1)]).toEqual([[0, 1, 1], []])
    for (const index of indexes(60)) group.callAll("run", {}, { name: "client", index })
    group.later(10_000)
    expect(group.ended(1)).toHaveLength(61)
  })

  it("serves a client's next call once it has abandoned one that cannot finish", () => {
    const group = start()
    const client = { name: "client 1" }
    flood(group, 1, 100)
    group.callAll("run", {}, { ...client, index: 101 })
    group.later(1_000)
    expect(group.ended(1)).toEqual([])
    group.callAll("run", {}, { ...client, index: 101, ackedBelow: 101 })
    group.later(1_000)
    expect(group.ended(1)).toHaveLength(1)
  })

  it("leaves room for a client after another has filled its share", () => {
    const group = start()
    for (const index of indexes(100))
      for (const node of [1, 2, 3])
        group.call(node, "run", {}, { client: 2, name: "hostile", index })
    group.later(500)
    expect(group.counts(1)["over_budget"]).toBeGreaterThan(0)
    for (const index of indexes(50)) group.callAll("run", {}, { name: "client", index })
    group.later(10_000)
    expect(group.answers()).toHaveLength(4 * 50)
  })
})

it("a client's quota counts what its requests decode to", () => {
  const group = start({ ...jsonCodec, measure: () => 6_000_000 })
  for (const index of indexes(4)) group.callAll("run", { waits: true }, { name: "client", index })
  expect(group.answers()).toEqual(group.ids.map((node) => `${node}: resource_exhausted`))
})

it("a node with many open calls does not keep the frame of a vote in memory", () => {
  const group = start()
  flood(group, 2, VIEWS_MAX, {})
  group.callAll("run", { waits: true })
  const frame = new Uint8Array(32_768)
  frame.set(jsonCodec.encode({}))
  group.send(4, 1, "first", frame.subarray(0, 2))
  const session = [...group.engines.get(1)!.state.sessions.table.values()].at(-1)!
  expect(session.open.get(1)!.votes[0]!.tally.getVote(3)!.body.buffer.byteLength).toBe(2)
})
