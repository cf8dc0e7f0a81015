/** Tests how truncating the sent log affects lagging nodes and their calls. */
import { describe, expect, it } from "vitest"
import {
  bracha,
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { PeerMessage } from "../../../wire/messages/message.ts"

/**
 * Builds a protocol whose slots finish once the votes agree, and which records `onLagging` calls.
 */
const slots = (heard: Array<number>) =>
  makeProtocol(
    "sl",
    {
      go: [
        "multiparty",
        ({ message, forward }) => forward.vote({ slot: message.slot }),
        { forwards: ["vote"] }
      ],
      vote: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          agreed: ({ apply }) => apply({})
        }
      ]
    },
    {
      lanes: { slots: { window: 8 } },
      stateMachine: { command: jsonCodec, initial: () => ({}), apply: () => undefined },
      onLagging: ({ lowWatermark, wait }) => {
        heard.push(lowWatermark)
        return wait
      }
    }
  )

const lagging = (lowWatermark: number): PeerMessage => ({
  kind: "lagging",
  lane: "slots",
  lowWatermark
})

describe("a node that receives lagging notices", () => {
  const runClaims = (
    model: "crash" | "byzantine",
    claims: ReadonlyArray<readonly [number, number]>
  ) => {
    const heard: Array<number> = []
    const nodes = new SteppedGroup(slots(heard), 4, model)
    nodes.settle()
    for (const [from, lowWatermark] of claims) {
      nodes.input(1, { kind: "message", from, message: lagging(lowWatermark) })
    }
    for (let i = 0; i < 3; i++) nodes.input(1, { kind: "tick" })
    expect(nodes.engines.get(1)!.status.isLagging).toBe(heard.length > 0)
    return heard
  }

  it("runs onLagging once after a single member's notice in crash mode", () => {
    expect(runClaims("crash", [[2, 5]])).toEqual([5])
  })
  it("ignores a single member's notice in Byzantine mode", () => {
    expect(runClaims("byzantine", [[2, 1_000_000]])).toEqual([])
  })
  it("accepts the highest index that two members have reached in Byzantine mode", () => {
    const claims = [[2, 1_000_000] as const, [3, 7] as const]
    expect(runClaims("byzantine", claims)).toEqual([7])
  })
  it("ignores an impossibly large index", () => {
    expect(runClaims("crash", [[2, 2 ** 53]])).toEqual([])
  })
})

describe("a full sent log", () => {
  /** Builds a group in which node 4 is partitioned while the other nodes finish calls. */
  const group = (): SteppedGroup => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { sentLogBytesMax: 2_000 })
    for (const other of [1, 2, 3]) nodes.cut(other, 4)
    for (let index = 1; index <= 60; index++) {
      const more = { index, ackedBelow: index }
      for (const id of [1, 2, 3])
        nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }, more))
      nodes.settle()
    }
    return nodes
  }

  it("deletes messages that n - f members have finished, and every call is answered", () => {
    const nodes = group()
    for (const id of [1, 2, 3])
      expect(nodes.engines.get(id)!.status.size().sentBytes).toBeLessThan(2_000)
    expect(nodes.answers().filter((answer) => answer.startsWith("1:"))).toHaveLength(60)
  })

  it("notifies a reconnecting member of the truncation, and that member votes again", () => {
    const nodes = group()
    const receivedKinds: Array<string> = []
    for (const other of [1, 2, 3]) nodes.link(other, 4)
    nodes.settle((from, to, message) => {
      if (from === 1 && to === 4) receivedKinds.push(message.kind)
      return true
    })
    expect(receivedKinds.indexOf("truncated")).toBeGreaterThanOrEqual(0)
    expect(receivedKinds.indexOf("truncated")).toBeLessThan(receivedKinds.indexOf("phase"))
    nodes.cut(3, 1)
    nodes.cut(3, 2)
    nodes.cut(3, 4)
    const more = { session: makeSession(2), index: 1 }
    for (const id of [1, 2, 4])
      nodes.call(id, makeRequest("rb", "broadcast", { text: "b" }, more), 9)
    nodes.settle()
    const late = nodes.replies.filter(({ route }) => route === 9)
    expect(late.map(({ from }) => from).sort()).toEqual([1, 2, 4])
  })

  it("keeps the messages of instances that are still open locally", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { sentLogBytesMax: 2_000 })
    // The other nodes receive these messages but never the client's request.
    nodes.call(1, makeRequest("rb", "broadcast", { text: "alone" }, { session: makeSession(3) }))
    nodes.settle()
    for (let index = 1; index <= 60; index++) {
      const more = { index, ackedBelow: index }
      for (const id of nodes.ids)
        nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }, more))
      nodes.settle()
    }
    const { entries } = nodes.engines.get(1)!.checkpoint()
    const messages = entries.flatMap((entry) => (entry.kind === "phase" ? [entry] : []))
    expect(messages.some(({ lane }) => lane === makeSession(3))).toBe(true)
    for (const id of nodes.ids)
      nodes.call(
        id,
        makeRequest("rb", "broadcast", { text: "alone" }, { session: makeSession(3) }),
        9
      )
    nodes.settle()
    expect(nodes.replies.filter(({ route }) => route === 9)).toHaveLength(4)
  })
})

describe("a member that reconnects after truncation", () => {
  /**
   * Builds a group in which node 4 returns from a long partition, and then joins a call whose
   * messages it has not received when its links break again.
   */
  const group = (): SteppedGroup => {
    const limits = { sentLogBytesMax: 8_000, peerInFlightBytesMax: 600, bodyBytesMax: 300 }
    const nodes = new SteppedGroup(bracha, 4, "byzantine", limits)
    const calls = (from: number, to: number, settle: () => void): void => {
      for (let index = from; index <= to; index++) {
        const more = { index, ackedBelow: Math.max(1, index - 5) }
        for (const id of [1, 2, 3])
          nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }, more))
        settle()
      }
    }
    for (const id of [1, 2, 3]) nodes.cut(id, 4)
    calls(1, 120, () => nodes.settle())
    for (const id of [1, 2, 3]) nodes.link(id, 4)
    nodes.settle()
    expect(nodes.engines.get(4)!.status.counters["truncated"]).toBe(3)
    const toOthers = (_: number, to: number): boolean => to !== 4
    calls(121, 140, () => nodes.settle(toOthers))
    const more = { session: makeSession(2) }
    for (const id of nodes.ids)
      nodes.call(id, makeRequest("rb", "broadcast", { text: "b" }, more), 9)
    nodes.settle(toOthers)
    for (const id of [1, 2, 3]) nodes.cut(id, 4)
    return nodes
  }
  const answered = (nodes: SteppedGroup): ReadonlyArray<string> => {
    for (const id of [1, 2, 3]) nodes.link(id, 4)
    nodes.settle()
    const last = nodes.replies.filter(({ route }) => route === 9)
    return last.map(({ from, reply }) => `${from} ${reply.code ?? "ok"}`).sort()
  }
  const ALL = ["1 ok", "2 ok", "3 ok", "4 ok"]

  it("finishes a call whose messages were still in flight", () => {
    expect(answered(group())).toEqual(ALL)
  })
  it("is not told that messages are finished until its retransmissions are complete", () => {
    const nodes = group()
    for (const id of [1, 2, 3]) nodes.link(id, 4)
    nodes.settle()
    // Node 2 does not finish the next call, so its messages are kept.
    nodes.cut(1, 2)
    for (let index = 1; index <= 20; index++) {
      const more = { session: makeSession(3), index }
      for (const id of nodes.ids)
        nodes.call(id, makeRequest("rb", "broadcast", { text: "c" }, more))
      nodes.settle()
    }
    nodes.outputs.length = 0
    const again = { kind: "retransmitLane", lane: makeSession(3), from: 1, to: 1_000 } as const
    nodes.input(1, { kind: "message", from: 4, message: again })
    nodes.input(1, { kind: "tick" })
    const sentToNode4 = nodes.outputs.flatMap(({ output }) =>
      output.kind === "send" && output.to === 4 ? [output.message] : []
    )
    expect(sentToNode4.some(({ kind }) => kind === "phase")).toBe(true)
    expect(sentToNode4.filter(({ kind }) => kind === "progress")).toMatchObject([{ finished: 0 }])
  })
  it("finishes the call even if its peers restart from checkpoints", () => {
    const nodes = group()
    for (const id of [1, 2, 3]) {
      nodes.logs.set(id, [nodes.engines.get(id)!.checkpoint()])
      nodes.boot(id)
    }
    for (const a of [1, 2, 3]) for (const b of [1, 2, 3]) if (a < b) nodes.link(a, b)
    expect(answered(nodes)).toEqual(ALL)
  })
})
