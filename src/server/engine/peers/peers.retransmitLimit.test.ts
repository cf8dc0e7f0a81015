import { describe, expect, it } from "vitest"
import { broadcastRequest } from "../../../../test/support/stepped/engineHelpers.ts"
import { bracha } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const LIMITS = { retransmitBytesPerSecond: 1_000, retransmitBurstMs: 1_000 }
const FROM_START = { kind: "retransmit", sequence: 1 } as const

/** Builds a group in which node 2 never acknowledges node 1's messages. */
const open = () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine", LIMITS)
  nodes.settle()
  nodes.call(1, broadcastRequest(1))
  nodes.input(1, { kind: "turnEnd" })
  nodes.outputs.length = 0
  const ask = (): void => {
    nodes.input(1, { kind: "message", from: 2, message: FROM_START })
    nodes.input(1, { kind: "turnEnd" })
  }
  const outputs = () => nodes.outputs.map(({ output }) => output)
  const sent = () =>
    outputs().filter((it) => it.kind === "send" && it.to === 2 && it.message.kind === "phase")
      .length
  const reports = () => outputs().flatMap((it) => (it.kind === "report" ? [it.about] : []))
  return { nodes, ask, sent, reports }
}

describe("retransmission to a peer", () => {
  it.each([false, true])("is bounded and reported, then resumes (reconnects: %s)", (reconnects) => {
    const { nodes, ask, sent, reports } = open()
    for (let i = 0; i < 100; i++) {
      if (reconnects) nodes.link(1, 2)
      ask()
    }
    const bounded = sent()
    expect(bounded).toBeGreaterThan(5)
    expect(bounded).toBeLessThan(20)
    expect(reports()).toEqual([{ event: "peer throttled", peer: 2 }])
    nodes.atMs += 1_000
    nodes.input(1, { kind: "tick" })
    expect(sent()).toBe(bounded + 1)
  })

  it("does not hold back new messages once the peer's allowance is used up", () => {
    const { nodes, sent, reports } = open()
    nodes.call(1, broadcastRequest(2))
    nodes.input(1, { kind: "turnEnd" })
    const [lane] = nodes.outputs.flatMap(({ output }) =>
      output.kind === "send" && output.message.kind === "phase" ? [output.message.lane] : []
    )
    const message = { kind: "retransmitLane", lane: lane!, from: 1, to: 3 } as const
    for (let i = 0; i < 100; i++) {
      nodes.input(1, { kind: "message", from: 2, message })
      nodes.input(1, { kind: "turnEnd" })
    }
    expect(reports()).toEqual([{ event: "peer throttled", peer: 2 }])
    const before = sent()
    nodes.call(1, broadcastRequest(3))
    nodes.input(1, { kind: "turnEnd" })
    expect(sent()).toBe(before + 1)
  })

  it("is never delayed for a peer that needs every message twice", () => {
    const { nodes, sent, reports } = open()
    for (let sequence = 2; sequence <= 101; sequence++) {
      nodes.call(1, broadcastRequest(sequence))
      nodes.input(1, { kind: "turnEnd" })
      nodes.input(1, { kind: "message", from: 2, message: { kind: "retransmit", sequence } })
      nodes.input(1, { kind: "turnEnd" })
    }
    expect([sent(), reports()]).toEqual([200, []])
  })
})
