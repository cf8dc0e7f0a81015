/** A client designates one node to send the whole answer: what each node replies. */
import { describe, expect, it } from "vitest"
import type { NodeId } from "../../src/base/NodeId.ts"
import type { Request } from "../../src/wire/messages/message.ts"
import { EngineGroup, makeProtocol, makeRequest } from "../../test/support/engines.ts"

const told = makeProtocol("told", {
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
/** Who sends the answer whole, as each node tells its client. */
const elsewhere = (nodes: EngineGroup) => nodes.replies.splice(0).map(({ reply }) => reply.node)

describe("a node that is not designated", () => {
  it("sends no large answer whole, also if it is tentative", () => {
    for (const last of [true, false]) {
      const nodes = new EngineGroup(told, 2, "crash", LIMITS)
      for (const id of nodes.ids) nodes.call(id, makeAskRequest({ length: 100, last }, 1))
      nodes.settle()
      const byNode = nodes.replies.map(({ from, reply }) => `${from}: ${reply.node}`)
      expect([...new Set(byNode)].sort()).toEqual(["1: undefined", "2: 1"])
    }
  })

  it("sends small answers and failures whole", () => {
    const nodes = new EngineGroup(told, 1, "crash", LIMITS)
    const look = (index: number, message: object) =>
      nodes.call(1, makeRequest("told", "look", message, { index, designated: 2 }))
    look(1, { a: "x" })
    look(2, { no: true, a: "x".repeat(100) })
    look(3, { a: "x".repeat(100) })
    expect(elsewhere(nodes)).toEqual([undefined, undefined, 2])
  })

  it("sends the answer whole once an attempt asks for it, whatever comes late", () => {
    const nodes = new EngineGroup(told, 2, "crash", LIMITS)
    const open = { length: 100 }
    nodes.call(2, makeAskRequest(open, 1))
    expect(elsewhere(nodes)).toEqual([1])
    nodes.call(2, makeAskRequest(open))
    expect(elsewhere(nodes)).toEqual([undefined])
    nodes.call(2, makeAskRequest(open, 1))
    expect(elsewhere(nodes)).toEqual([undefined])
  })

  it("repeats its final answer as each attempt wants it", () => {
    const nodes = new EngineGroup(told, 2, "crash", LIMITS)
    for (const designated of [1, undefined, 2, 1])
      nodes.call(2, makeAskRequest({ length: 100, last: true }, designated))
    expect(elsewhere(nodes)).toEqual([1, undefined, undefined, 1])
  })
})
