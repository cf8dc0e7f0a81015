import { describe, expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

/** Makes a call and retries it, so that the second reply comes from the cache. */
const callTwice = (leader: () => number) => {
  const protocol = makeProtocol(
    "op",
    { run: ["multiparty", ({ message, reply }) => reply(message)] },
    { routeToLeader: true, leader }
  )
  const nodes = new SteppedGroup(protocol, 3, "crash")
  for (const route of [1, 2]) nodes.call(1, makeRequest("op", "run", { text: "a" }), route)
  expect(nodes.answers()).toEqual(['1: {"text":"a"}', '1: {"text":"a"}'])
  return {
    hints: nodes.replies.map(({ reply }) => reply.leader ?? 0),
    monitored: nodes.engines.get(1)!.status.leader,
    reports: nodes.reports(1).join()
  }
}

const fail = (): never => {
  throw new Error("no view")
}

describe("a protocol's leader function", () => {
  it.each([0, 2])("supplies its result (%i) to replies and to monitoring", (leader) => {
    const expected = { hints: [leader, leader], monitored: leader, reports: "" }
    expect(callTwice(() => leader)).toEqual(expected)
  })

  it.each([
    ["threw", fail],
    ["returned 4", () => 4],
    ["returned -1", () => -1],
    ["returned NaN", () => Number.NaN]
  ])("is reported, and fails no call, if it %s", (problem, leader) => {
    const reports = expect.stringContaining(`leader ${problem}`)
    expect(callTwice(leader)).toEqual({ hints: [0, 0], monitored: 0, reports })
  })
})
