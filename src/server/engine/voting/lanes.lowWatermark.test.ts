/**
 * Tests lanes with `manualWatermark: true`, whose instances stay open until the protocol raises the
 * low watermark.
 */
import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { decodeRecord, encodeRecord } from "../../wal/recordCodec.ts"

/** `do` votes or sets the low watermark. Two matching votes in a round decide a slot. */
const slots = makeProtocol(
  "s",
  {
    do: [
      "multiparty",
      ({ message, forward, setLowWatermark, wait, lanes }) =>
        message.view
          ? forward.seen({
              lowWatermark: lanes.slots.lowWatermark,
              last: lanes.slots.last,
              applied: lanes.slots.applied
            })
          : message.vote
            ? forward.vote(message.vote)
            : message.mark
              ? setLowWatermark(...(message.mark as [string, number]))
              : wait
    ],
    vote: [
      "phase",
      {
        lane: "slots",
        index: (m) => m.slot,
        round: (m) => m.round,
        agreeOn: (m) => m.value,
        agreed: ({ votes, apply }) => apply({ value: votes.value })
      }
    ],
    seen: ["phase", { lane: "seen", index: () => 1, round: (m) => m.own, each: () => [] }]
  },
  {
    lanes: {
      slots: { window: 4, manualWatermark: true, rounds: "latest" },
      seen: { rounds: "latest" },
      plain: { window: 4 }
    },
    stateMachine: {
      command: jsonCodec,
      initial: () => [] as Array<string>,
      apply: (state, command) => void state.push(command.value) as undefined
    }
  }
)
let calls = 0
const start = (): SteppedGroup => {
  calls = 0
  return new SteppedGroup(slots, 3, "crash")
}
const sendRequest = (nodes: SteppedGroup, id: number, message: object): void =>
  nodes.call(id, makeRequest("s", "do", message, { index: ++calls }))
const vote = (nodes: SteppedGroup, id: number, slot: number, round = 0, value = `v${slot}`): void =>
  sendRequest(nodes, id, { vote: { slot, round, value } })
const raise = (nodes: SteppedGroup, id: number, index: number, lane = "slots"): void =>
  sendRequest(nodes, id, { mark: [lane, index] })
const decide = (nodes: SteppedGroup, ...list: ReadonlyArray<number>): void => {
  for (const slot of list) for (const id of [1, 2]) vote(nodes, id, slot)
  nodes.settle()
}
const getLane = (nodes: SteppedGroup, id: number) => {
  const { lowWatermark, applied, open } = (nodes.engines.get(id) as any).state.lanes.get("slots")
  return { lowWatermark, applied, open: open.keys() }
}
const reports = (nodes: SteppedGroup): ReadonlyArray<string> =>
  nodes.outputs.flatMap(({ output }) =>
    output.kind === "report" ? [output.detail] : output.kind === "halt" ? [output.reason] : []
  )

describe("a manual low watermark", () => {
  it("advances only through setLowWatermark, so applied instances stay open", () => {
    const nodes = start()
    decide(nodes, 1, 2)
    expect(getLane(nodes, 3)).toEqual({ lowWatermark: 1, applied: 2, open: [1, 2] })
    raise(nodes, 3, 2)
    expect(getLane(nodes, 3)).toEqual({ lowWatermark: 2, applied: 2, open: [2] })
    raise(nodes, 3, 1)
    expect(getLane(nodes, 3)).toEqual({ lowWatermark: 2, applied: 2, open: [2] })
  })

  it("lets a node vote in a higher round of a decided slot", () => {
    const nodes = start()
    decide(nodes, 1)
    for (const id of [1, 3]) vote(nodes, id, 1, 2)
    nodes.settle()
    const rounds = (id: number) =>
      nodes.logs.get(id)!.flatMap(({ entries }) => entries.map((e) => "round" in e && e.round))
    expect(rounds(1)).toContain(2)
    expect(reports(nodes)).toEqual([])
  })

  it("halts the node on a conflicting decision, even after the slot was applied", () => {
    const nodes = start()
    decide(nodes, 1)
    for (const id of [1, 3]) vote(nodes, id, 1, 2, "other")
    nodes.settle()
    expect(reports(nodes)).toContain(
      "safety violation: conflicting commands were decided at slots/1"
    )
  })

  it("retains messages in the sent log until every node's watermark has passed them", () => {
    const nodes = start()
    decide(nodes, 1, 2)
    expect(nodes.engines.get(1)!.status.size()).toMatchObject({ sent: 2 })
    for (const id of nodes.ids) raise(nodes, id, 3)
    nodes.settle()
    expect(nodes.engines.get(1)!.status.size()).toMatchObject({ sent: 0, instances: 3 })
  })

  it("rejects forwards above the window, which moves with the watermark", () => {
    const nodes = start()
    vote(nodes, 1, 5)
    const refused = () =>
      nodes.replies.filter(({ reply }) => reply.code === "resource_exhausted").length
    expect(refused()).toBe(1)
    decide(nodes, 1, 2, 3, 4)
    vote(nodes, 2, 5)
    raise(nodes, 1, 5)
    vote(nodes, 1, 5)
    expect(refused()).toBe(2)
    expect(getLane(nodes, 1).lowWatermark).toBe(5)
  })

  it("recovers messages dropped above the window once the watermark advances", () => {
    const nodes = start()
    decide(nodes, 1, 2, 3, 4)
    for (const id of [1, 2]) raise(nodes, id, 5)
    decide(nodes, 5, 6)
    expect(getLane(nodes, 3).applied).toBe(4)
    raise(nodes, 3, 5)
    nodes.settle()
    expect(getLane(nodes, 3)).toEqual({ lowWatermark: 5, applied: 6, open: [5, 6] })
  })

  it("is written to the WAL and survives a restart", () => {
    const nodes = start()
    decide(nodes, 1, 2)
    raise(nodes, 1, 3)
    const entries = nodes.logs.get(1)!.flatMap((r) => decodeRecord(encodeRecord(r))!.entries)
    expect(entries.filter(({ kind }) => kind === "lowWatermark")).toEqual([
      { kind: "lowWatermark", lane: "slots", index: 3 }
    ])
    nodes.boot(1)
    expect(getLane(nodes, 1)).toEqual({ lowWatermark: 3, applied: 2, open: [] })
  })

  it.each([
    [
      "plain",
      1,
      'set the low watermark of lane "plain", which is not declared with manualWatermark: true'
    ],
    [
      "none",
      1,
      'set the low watermark of lane "none", which is not declared with manualWatermark: true'
    ],
    [
      "slots",
      0,
      'set the low watermark of lane "slots" to invalid index 0: expected an integer of at least 1'
    ],
    [
      "slots",
      2,
      'set the low watermark of lane "slots" to 2, which is beyond the next index to apply'
    ]
  ])(
    "reports an invalid setLowWatermark as a handler error: lane %s, index %i",
    (lane, index, message) => {
      const nodes = start()
      raise(nodes, 1, index, lane)
      expect(reports(nodes)).toEqual([`s/do ${message}`])
    }
  )

  it("is visible to handlers along with the lane's last and applied indexes", () => {
    const nodes = start()
    decide(nodes, 1, 2)
    raise(nodes, 1, 2)
    sendRequest(nodes, 1, { view: true })
    const sent = nodes.logs
      .get(1)!
      .flatMap(({ entries }) => entries)
      .at(-1)
    expect(sent?.kind === "phase" && jsonCodec.decode(sent.body)).toEqual({
      lowWatermark: 2,
      last: 5,
      applied: 2
    })
  })
})
