/** Tests each node's reply when the client designates one node to send the full reply. */
import { describe, expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Request } from "../../../wire/messages/message.ts"

const protocol = makeProtocol("told", {
  ask: ["multiparty", ({ message, forward }) => forward.vote(message)],
  vote: [
    "phase",
    ({ message, reply, wait, author, call }) => {
      const answer = { key: call.index, text: "x".repeat(message.length) }
      if (author === 2) return message.last ? reply(answer) : reply.tentative(answer)
      return wait
    }
  ],
  look: ["rpc", ({ message, reply, refuse }) => (message.no ? refuse.invalid() : reply(message))]
})
const LIMITS = { digestedBytesMin: 100 }
const makeAskRequest = (message: object, designated?: NodeId, more?: Partial<Request>): Request =>
  makeRequest("told", "ask", message, { designated, ...more })
/**
 * Takes the replies and returns the designated node that each names, or undefined if it is full.
 */
const takeDesignatedNodes = (nodes: SteppedGroup) =>
  nodes.replies.splice(0).map(({ reply }) => reply.node)

describe("a node that is not designated", () => {
  it("sends a digest instead of a large reply, whether final or tentative", () => {
    for (const last of [true, false]) {
      const nodes = new SteppedGroup(protocol, 2, "crash", LIMITS)
      for (const id of nodes.ids) nodes.call(id, makeAskRequest({ length: 100, last }, 1))
      nodes.settle()
      const byNode = nodes.replies.map(({ from, reply }) => `${from}: ${reply.node}`)
      expect([...new Set(byNode)].sort()).toEqual(["1: undefined", "2: 1"])
    }
  })

  it("sends small replies and failures in full", () => {
    const nodes = new SteppedGroup(protocol, 1, "crash", LIMITS)
    const look = (index: number, message: object) =>
      nodes.call(1, makeRequest("told", "look", message, { index, designated: 2 }))
    look(1, { a: "x" })
    look(2, { no: true, a: "x".repeat(100) })
    look(3, { a: "x".repeat(100) })
    expect(takeDesignatedNodes(nodes)).toEqual([undefined, undefined, 2])
  })

  it("keeps sending the full reply once an attempt requests it, despite late attempts", () => {
    const nodes = new SteppedGroup(protocol, 2, "crash", LIMITS)
    const open = { length: 100 }
    nodes.call(2, makeAskRequest(open, 1))
    expect(takeDesignatedNodes(nodes)).toEqual([1])
    nodes.call(2, makeAskRequest(open))
    expect(takeDesignatedNodes(nodes)).toEqual([undefined])
    nodes.call(2, makeAskRequest(open, 1))
    expect(takeDesignatedNodes(nodes)).toEqual([undefined])
  })

  it("resends its final reply in full or as a digest, as each attempt requests", () => {
    const nodes = new SteppedGroup(protocol, 2, "crash", LIMITS)
    for (const designated of [1, undefined, 2, 1])
      nodes.call(2, makeAskRequest({ length: 100, last: true }, designated))
    expect(takeDesignatedNodes(nodes)).toEqual([1, undefined, undefined, 1])
  })
})
