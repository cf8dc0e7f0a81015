/** Tests an engine's behavior while its epoch is closing or over. */

import { describe, expect, it } from "vitest"
import {
  bracha,
  latin1Bytes,
  makeProtocol,
  makeRequest
} from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { EpochState } from "../../wire/messages/epochStatus.ts"
import { decodeLane } from "../../wire/messages/laneKey.ts"
import { isAbandonment } from "../../wire/messages/message.ts"
import { decodeRecord, encodeRecord } from "../wal/recordCodec.ts"
import type { HandlerFunction } from "./types/protocol.ts"

const CHAIN = latin1Bytes("two")
const setEpochState = (nodes: SteppedGroup, id: NodeId, state: EpochState): void =>
  nodes.input(id, { kind: "epoch", status: { kind: "epoch", state, chain: CHAIN } })
const call = (text: string, index = 1) => makeRequest("rb", "broadcast", { text }, { index })
const formatReplies = (nodes: SteppedGroup): ReadonlyArray<string> =>
  nodes.replies.map(({ from, reply }) => `${from}: ${reply.code} ${decodeLane(reply.body)}`)
const listOver = (nodes: SteppedGroup, at: NodeId) => nodes.engines.get(at)!.status.overMembers

describe("an engine in a closing epoch", () => {
  it("runs incoming calls and notifies clients of the next epoch", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) setEpochState(nodes, id, "closing")
    for (const id of nodes.ids) nodes.call(id, call("a"))
    expect(formatReplies(nodes)).toEqual([1, 2, 3, 4].map((id) => `${id}: epoch_closing two`))
    nodes.settle()
    expect(nodes.answers().filter((answer) => answer.includes("{"))).toHaveLength(4)
  })

  it("sends its epoch state to peers immediately and on each new link", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.cut(1, 2)
    setEpochState(nodes, 1, "over")
    nodes.settle()
    expect([2, 3].map((id) => listOver(nodes, id))).toEqual([[], [1]])
    nodes.link(1, 2)
    nodes.settle()
    expect(listOver(nodes, 2)).toEqual([1])
  })

  it("tells a peer that the epoch is over only after the votes that the peer has missed", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.isolate(1)
    for (const id of [2, 3, 4]) nodes.call(id, call("a"))
    nodes.settle()
    setEpochState(nodes, 2, "over")
    nodes.link(1, 2)
    const received: Array<string> = []
    nodes.settle((_, to, message) => to !== 1 || received.push(message.kind) > 0)
    expect(received.filter((it) => it === "phase" || it === "epoch").at(-1)).toBe("epoch")
  })

  it("never returns to an earlier epoch state, even after a restart", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    setEpochState(nodes, 1, "over")
    setEpochState(nodes, 1, "closing")
    expect(listOver(nodes, 1)).toEqual([1])
    nodes.boot(1)
    expect(listOver(nodes, 1)).toEqual([1])
    setEpochState(nodes, 1, "active")
    nodes.call(1, call("a"))
    expect(formatReplies(nodes)).toEqual(["1: epoch_ended two"])
  })
})

describe("an engine whose epoch is over", () => {
  it("finishes its open calls and never votes on a call that it rejected", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, call("a"))
    for (const id of [1, 2, 3]) nodes.call(id, call("b", 2))
    setEpochState(nodes, 4, "over")
    nodes.call(4, call("b", 2))
    expect(formatReplies(nodes)).toEqual(["4: epoch_ended two"])
    nodes.settle()
    const full = nodes.answers().filter((answer) => answer.includes("{"))
    expect(full.map((answer) => answer[0]).join("")).toBe("1122334")
    const hasSent = nodes.outputs.some(
      ({ from, output }) =>
        from === 4 &&
        output.kind === "send" &&
        output.message.kind === "phase" &&
        !isAbandonment(output.message) &&
        output.message.index === 2
    )
    expect(hasSent).toBe(false)
  })

  it.each(["a late request", "a slow handler", "a peer's vote"])(
    "casts no first vote in a call, which its peers might never see, after %s",
    (cause) => {
      const vote: HandlerFunction = ({ forward }) => forward.echo({})
      const protocol = makeProtocol("rb", {
        broadcast: [
          "multiparty",
          (it) =>
            cause === "a slow handler" && it.self === 2 ? { effect: () => vote(it) } : vote(it)
        ],
        echo: ["phase", { each: cause === "a peer's vote" ? vote : () => [] }]
      })
      const nodes = new SteppedGroup(protocol, 3, "crash")
      if (cause === "a slow handler") nodes.call(2, call("a"))
      setEpochState(nodes, 2, "over")
      nodes.call(3, call("a"))
      nodes.settle()
      nodes.call(2, call("a"))
      nodes.endEffect(2)
      expect(nodes.sent(2)).toEqual([])
    }
  )

  it.each([
    ["one vote, which cannot open a call", 2],
    ["a vote that it has dropped above a window", 3_000]
  ])("would end with a gap after %s", (_, index) => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, call("a"))
    nodes.settle()
    const { status } = nodes.engines.get(1)!
    expect(status.countFinalGaps(true)).toBe(0)
    nodes.call(2, makeRequest("rb", "broadcast", { text: "b" }, { index, ackedBelow: index }))
    nodes.settle()
    expect(status.countFinalGaps(true)).toBe(1)
  })

  it("rejects a retried call with the same reply after a restart", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    setEpochState(nodes, 1, "over")
    nodes.call(1, call("a"))
    nodes.boot(1)
    nodes.call(1, call("a"))
    expect(formatReplies(nodes)).toEqual(["1: epoch_ended two", "1: epoch_ended two"])
    const finals = nodes.logs.get(1)!.flatMap(({ entries }) => entries)
    expect(finals.filter(({ kind }) => kind === "final")).toHaveLength(1)
  })

  it("keeps its epoch state and its rejections after a restart from a checkpoint", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    setEpochState(nodes, 1, "over")
    nodes.call(1, call("a"))
    const record = decodeRecord(encodeRecord(nodes.engines.get(1)!.checkpoint()))!
    nodes.logs.get(1)!.splice(0, Number.POSITIVE_INFINITY, record)
    nodes.boot(1)
    for (const id of [2, 3, 4]) nodes.call(id, call("a"))
    for (const id of [2, 3, 4]) nodes.link(1, id)
    nodes.settle()
    nodes.call(1, call("a"))
    nodes.call(1, call("b", 2))
    expect(formatReplies(nodes).filter((answer) => answer.startsWith("1"))).toEqual(
      new Array(3).fill("1: epoch_ended two")
    )
    const entries = nodes.logs.get(1)!.flatMap((it) => it.entries)
    const sent = entries.filter((entry) => entry.kind === "phase")
    expect(sent.map(isAbandonment)).toEqual([true])
  })

  it("answers a call that its peers opened before the epoch ended", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of [1, 2, 3]) nodes.call(id, call("a"))
    nodes.settle()
    setEpochState(nodes, 4, "over")
    nodes.call(4, call("a"))
    expect(nodes.answers().filter((answer) => answer.startsWith("4: {"))).toHaveLength(1)
  })
})
