import { describe, expect, it } from "vitest"
import { makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { validateGroup } from "../../../group/requirements.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import { compose } from "../subprotocols/compose.ts"
import { CHILD_CALL, Embedding } from "../subprotocols/embedding.ts"
import type { HandlerFunction, LaneSpec, PhaseSpec } from "../types/protocol.ts"

const QUEUES = { window: 2, manualWatermark: true, perMember: true }

const makeQueues = (phase: PhaseSpec, queues: LaneSpec = QUEUES) =>
  makeProtocol(
    "p",
    { vote: ["phase", { lane: "queues", index: (m) => m.slot, each: () => [], ...phase }] },
    { lanes: { queues } }
  )
const owner = (m: any) => m.owner
const advance: HandlerFunction = ({ message, setLowWatermark }) =>
  setLowWatermark("queues", message.slot + 1, message.owner)

/** Node 4 sends votes to node 1. */
const start = (each: HandlerFunction) => {
  const nodes = new SteppedGroup(makeQueues({ owner, each }), 4, "byzantine")
  nodes.settle()
  const send = (message: { owner: number; slot: number }, lane = `queues.${message.owner}`) =>
    nodes.send(4, 1, "vote", message, { lane, index: message.slot })
  const getWatermarks = () =>
    [...nodes.engines.get(1)!.state.lanes.values()].map(({ lowWatermark }) => lowWatermark)
  return { nodes, send, getWatermarks }
}

describe("a perMember lane", () => {
  it.each([false, true])(
    "moves one sequence alone, and restores it (compacted: %s)",
    (compacts) => {
      const { nodes, send, getWatermarks } = start(advance)
      for (let slot = 1; slot <= 9; slot++) send({ owner: 2, slot })
      if (compacts) nodes.compact(1)
      nodes.restart(1)
      expect(getWatermarks()).toEqual([1, 10, 1, 1])
    }
  )

  it("rejects a message in another member's sequence, in a non-member's or in none", () => {
    const { nodes, send, getWatermarks } = start(advance)
    send({ owner: 2, slot: 1 }, "queues.3")
    send({ owner: 5, slot: 1 })
    send({ owner: 2, slot: 1 }, "queues")
    expect(nodes.counts(1)).toMatchObject({ key_mismatch: 1, malformed: 2 })
    expect(getWatermarks()).toEqual([1, 1, 1, 1])
  })

  it.each<[string, HandlerFunction]>([
    ["expected a member as the third argument", (it) => it.setLowWatermark("queues", 2)],
    ["whose owner is not a member", (it) => it.forward.vote({ owner: 5, slot: 1 })],
    ["in which node 5 has no sequence", (it) => it.lanes.queues.of(5)]
  ])("reports a step with an invalid owner: %s", (error, each) => {
    const { nodes, send } = start(each)
    send({ owner: 2, slot: 1 })
    expect(nodes.reports(1).join()).toContain(error)
  })

  it("halts a node whose log has votes from before the lane was perMember", () => {
    const each: HandlerFunction = ({ message, forward }) => forward.vote(message)
    const old = new SteppedGroup(makeQueues({ each }, { window: 2 }), 4, "byzantine")
    old.send(4, 1, "vote", { owner: 2, slot: 1 }, { lane: "queues", index: 1 })
    const { nodes } = start(each)
    nodes.restart(1, old.disk(1))
    expect(nodes.hasHalted).toBe(true)
  })

  it("keeps a subprotocol's proof from counting in another member's sequence", () => {
    const child = makeProtocol("c", { echo: ["phase", () => []] })
    const fields = { sender: "member", slot: { lane: "queues" } } as const
    const embedding = new Embedding(makeQueues({ owner }), "c", child, fields)
    const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
    const find = (sender: number) => embedding.find({ sender, slot: 7 }, system, undefined)
    const own = { ...CHILD_CALL, lane: encodeLane(CHILD_CALL.lane), method: getMethodId("c/echo") }
    const proof = embedding.toParentProof(find(2), own)
    expect(embedding.toChildProof(find(2), proof)).toEqual(own)
    expect(embedding.toChildProof(find(3), proof)).toBeUndefined()
  })

  const child = { spec: makeProtocol("c", { go: ["multiparty", () => []] }), call: "go" }
  it.each([
    ['set "owner"', () => makeQueues({})],
    ['declare its lane with "perMember: true"', () => makeQueues({ owner }, { window: 2 })],
    ['remove "grows"', () => makeQueues({ owner }, { ...QUEUES, grows: "window" })],
    ["use an ordinary lane", () => makeQueues({ owner, parents: () => [] })],
    [
      'must have one "member" field',
      () =>
        compose(
          makeQueues({ owner }),
          { child: { ...child, key: { slot: { lane: "queues" } } } },
          {}
        )
    ]
  ])("fails at startup with the remedy: %s", (remedy, define) =>
    expect(() => new SteppedGroup(define(), 4, "crash")).toThrow(remedy)
  )

  it("limits the window times the number of members", () => {
    const spec = makeQueues({ owner }, { ...QUEUES, window: 4_096 })
    const check = (length: number) =>
      validateGroup(
        [spec],
        makeQuorumSystem(
          Array.from({ length }, (_, i) => i + 1),
          "crash"
        )
      )
    expect(check(16)).toBeUndefined()
    expect(check(17)).toMatchObject({ hint: "reduce its window to 3855" })
  })
})
