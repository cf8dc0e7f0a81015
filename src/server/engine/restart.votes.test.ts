import { describe, expect, it } from "vitest"
import { bracha, makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import type { HandlerFunction } from "./types/protocol.ts"

const protocol = makeProtocol("p", {
  send: ["multiparty", ({ message, forward }) => forward.vote({}, { to: message.to })],
  vote: ["phase", { agreeOn: () => 0, agreed: ({ reply }) => reply({}) }]
})

it.each([
  { to: [1, 3], answers: ["1: {}"] },
  { to: [3], answers: [] }
])("a restarted node counts its own vote only if it was a recipient ($to)", ({ to, answers }) => {
  const nodes = new SteppedGroup(protocol, 3, "crash")
  nodes.call(1, "send", { to })
  nodes.restart(1)
  nodes.reconnect(1)
  nodes.call(1, "send", { to })
  nodes.call(2, "send", { to: [1] })
  nodes.settle()
  expect(nodes.answers()).toEqual(answers)
})

it("a step that only repeats a vote logs nothing, and so needs no sync", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine")
  nodes.call(1, "broadcast", { text: "a" })
  for (const from of [2, 3]) nodes.send(from, 1, "echo", { text: "a" })
  const logged = nodes.logged(1)
  nodes.send(2, 1, "ready", { text: "a" })
  expect(nodes.logged(1)).toEqual(logged)
})

describe.each([false, true])("after a restart (compacted: %s), a node", (compacts) => {
  const getPhases = (nodes: SteppedGroup) => new Set(nodes.sent(1).flatMap((it) => it.phase ?? []))
  const restart = (nodes: SteppedGroup) => {
    if (compacts) nodes.compact(1)
    nodes.restart(1)
    nodes.reconnect(1)
  }
  const makeVersion = (trigger: string, first: string, second: string) =>
    makeProtocol("p", {
      send: ["multiparty", ({ forward }) => forward[first]({})],
      vote: [
        "phase",
        {
          [trigger]: (({ author = 2, forward }) =>
            author === 2 ? forward[second]({}) : []) satisfies HandlerFunction
        }
      ],
      audit: ["phase", () => []],
      commit: ["phase", () => []],
      seal: ["phase", () => []]
    })

  it.each(["each", "agreed", "heard"])("does not vote again by a new %s handler", (trigger) => {
    const nodes = new SteppedGroup(makeVersion(trigger, "vote", "commit"), 3, "crash")
    nodes.callAll("send", {})
    nodes.settle()
    nodes.protocol = makeVersion(trigger, "audit", "seal")
    restart(nodes)
    nodes.callAll("send", {})
    nodes.settle()
    expect(getPhases(nodes)).toEqual(new Set(["vote", "commit"]))
  })

  it("gives up a call whose handler has moved to another trigger", () => {
    const nodes = new SteppedGroup(makeVersion("agreed", "vote", "commit"), 3, "crash")
    nodes.callAll("send", {})
    nodes.settle()
    nodes.protocol = makeVersion("heard", "vote", "seal")
    restart(nodes)
    nodes.settle()
    expect([getPhases(nodes).has("seal"), nodes.engines.get(1)!.status.gaps]).toEqual([false, 1])
  })

  it("carries out the other directives of a step that has voted", () => {
    const spec = makeProtocol("p", {
      send: ["multiparty", ({ forward, reply }) => [forward.vote({}), reply.tentative({})]],
      vote: ["phase", () => []]
    })
    const nodes = new SteppedGroup(spec, 3, "crash")
    nodes.call(1, "send", {})
    restart(nodes)
    nodes.call(1, "send", {})
    expect(nodes.answers()).toEqual(["1: {}", "1: {}"])
  })

  /** Node 1 hears from node 2 before its restart, and from node 3 first after it. */
  const reorder = (handlers: object) => {
    const spec = makeProtocol("p", {
      send: ["multiparty", ({ self, forward }) => forward.vote({ isYes: self !== 3 })],
      vote: ["phase", handlers],
      fast: ["phase", () => []],
      slow: ["phase", () => []]
    })
    const nodes = new SteppedGroup(spec, 3, "crash")
    nodes.callAll("send", {})
    nodes.pass(({ from }) => from !== 3)
    restart(nodes)
    nodes.pass(({ from }) => from !== 2)
    nodes.settle()
    return getPhases(nodes)
  }

  it("takes only one of two paths, although it hears another quorum", () => {
    const heard: HandlerFunction = ({ votes, forward }) =>
      votes.all.every((it: { message: { isYes: boolean } }) => it.message.isYes)
        ? forward.fast({})
        : forward.slow({})
    expect(reorder({ heard })).toEqual(new Set(["vote", "fast"]))
  })

  it("still reaches a threshold that an each handler counts", () => {
    const each: HandlerFunction = ({ seen, forward }) =>
      seen("vote").all.length < 3 ? forward.slow({}) : forward.fast({})
    expect(reorder({ each })).toEqual(new Set(["vote", "slow", "fast"]))
  })
})
