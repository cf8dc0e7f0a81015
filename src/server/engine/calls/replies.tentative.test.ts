/** Tests tentative replies on the node, and on a client whose policy accepts them. */
import { describe, expect, it } from "vitest"
import { EMPTY_SIZE, TestClient } from "../../../../test/support/harnesses/callTable.ts"
import {
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { RankSet } from "../../../base/rankSet.ts"
import { matching, type Policy } from "../../../quorum/Policy.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { decodeLane, encodeLane } from "../../../wire/messages/laneKey.ts"

/** Node 2's vote triggers a tentative reply, and a vote for "final" triggers the final reply. */
const eager = makeProtocol("eager", {
  ask: ["multiparty", ({ message, forward }) => forward.vote(message)],
  tell: ["multiparty", ({ wait }) => wait],
  vote: [
    "phase",
    ({ message, author, reply, wait, call }) => {
      const named = message.session && {
        call: { session: message.session, index: message.index, method: "tell" }
      }
      if (message.text === "final") return reply.tell({ ok: true }, named)
      return author === 2 ? reply.tell.tentative({ by: author, key: call.index }, named) : wait
    }
  ],
  plain: ["rpc", ({ reply }) => reply.tentative({})]
})
const makeAskRequest = (index: number, message: object, to?: NodeId) =>
  makeRequest("eager", "ask", { ...message, to }, { index })
const takeReplies = (nodes: SteppedGroup) =>
  nodes.replies
    .splice(0)
    .map(
      ({ from, route, reply }) =>
        `${from}>${route} ${reply.tentative ? "~" : ""}${decodeLane(reply.body)}`
    )

describe("a node that replies tentatively", () => {
  it("keeps the call open, resends the reply on a retry and logs no final reply", () => {
    const nodes = new SteppedGroup(eager, 2, "crash")
    for (const id of nodes.ids) nodes.call(id, makeAskRequest(1, { text: "a" }))
    nodes.settle()
    expect(takeReplies(nodes).sort()).toEqual(['1>1 ~{"by":2,"key":1}', '2>1 ~{"by":2,"key":1}'])
    nodes.call(1, makeAskRequest(1, { text: "a" }), 9)
    expect(takeReplies(nodes)).toEqual(['1>9 ~{"by":2,"key":1}'])
    expect(nodes.logged(1)).toEqual(["phase", "voted"])
  })

  it("can answer another instance's call, which stays open until its final reply", () => {
    const nodes = new SteppedGroup(eager, 2, "crash")
    const other = { session: encodeLane(makeSession(2)), index: 5 }
    const tell = makeRequest("eager", "tell", {}, { session: makeSession(2), index: 5 })
    for (const id of nodes.ids) nodes.call(id, makeAskRequest(1, { text: "a", ...other }))
    nodes.settle()
    // The `tell` request has not arrived yet.
    expect(takeReplies(nodes)).toEqual([])
    expect(nodes.engines.get(1)!.status.counters["tentative_without_call"]).toBe(1)
    nodes.call(1, tell, 7)
    for (const id of nodes.ids) nodes.call(id, makeAskRequest(2, { text: "a", ...other }))
    nodes.settle()
    expect(takeReplies(nodes)).toEqual(['1>7 ~{"by":2,"key":2}'])
    for (const id of nodes.ids) nodes.call(id, makeAskRequest(3, { text: "final", ...other }))
    nodes.settle()
    expect(takeReplies(nodes)).toEqual(['1>7 {"ok":true}'])
    for (const id of nodes.ids) nodes.call(id, makeAskRequest(4, { text: "a", ...other }))
    nodes.settle()
    nodes.call(1, tell, 8)
    expect(takeReplies(nodes)).toEqual(['1>8 {"ok":true}'])
  })

  it("answers a client whose request arrives after the members' votes", () => {
    const nodes = new SteppedGroup(eager, 4, "crash")
    nodes.call(2, makeAskRequest(1, { text: "a" }))
    nodes.settle()
    takeReplies(nodes)
    nodes.call(3, makeAskRequest(1, { text: "a" }))
    expect(takeReplies(nodes)).toEqual(['3>1 ~{"by":2,"key":1}'])
  })

  it("produces the tentative reply again after a restart", () => {
    const nodes = new SteppedGroup(eager, 2, "crash")
    nodes.call(2, makeAskRequest(1, { text: "a" }))
    expect(takeReplies(nodes)).toEqual(['2>1 ~{"by":2,"key":1}'])
    nodes.boot(2)
    nodes.call(2, makeAskRequest(1, { text: "a" }))
    expect(takeReplies(nodes)).toEqual(['2>1 ~{"by":2,"key":1}'])
  })

  it("fails a call without phases", () => {
    const nodes = new SteppedGroup(eager, 1, "crash")
    nodes.call(1, makeRequest("eager", "plain", {}))
    expect(nodes.replies[0]!.reply.code).toBe("handler_threw")
    expect(nodes.replies[0]!.reply.detail).toBe("eager/plain replied tentatively outside a phase")
  })
})

const AT = { index: 1, round: 0 }
const byzantine = makeQuorumSystem([1, 2, 3, 4], "byzantine")
const start = (policy: Policy<string, string>) =>
  policy.start(byzantine, new RankSet(4).complement())
const startTentative = () => start(matching((text: string) => text, { tentative: true }))

describe("Policy.matching with tentative replies", () => {
  it("accepts a quorum of tentative replies or f + 1 final replies", () => {
    const count = startTentative()
    expect([1, 2].map((node) => count.addTentative!(node, "a", AT))).toEqual([undefined, undefined])
    expect(count.addTentative!(3, "a", AT)).toEqual({ result: "a" })
    const finals = startTentative()
    for (const node of [1, 2]) expect(finals.addTentative!(node, "b", AT)).toBeUndefined()
    expect(finals.add(3, "a")).toBeUndefined()
    expect(finals.add(4, "a")).toEqual({ result: "a" })
  })

  it("counts only each node's final reply or latest tentative reply", () => {
    const count = startTentative()
    for (const text of ["a", "a", "a"]) expect(count.addTentative!(1, text, AT)).toBeUndefined()
    expect(count.addTentative!(2, "a", AT)).toBeUndefined()
    expect(count.add(2, "b")).toBeUndefined()
    expect(count.addTentative!(2, "a", AT)).toBeUndefined()
    expect(count.addTentative!(1, "b", AT)).toBeUndefined()
    expect(count.addTentative!(3, "a", AT)).toBeUndefined()
    // Nodes 1 and 4 have replied "b" tentatively, and node 2's final reply is "b".
    expect(count.addTentative!(4, "b", AT)).toEqual({ result: "b" })
    expect(count.addTentative!(3, "b", AT)).toBeUndefined()
  })

  it.each([
    { index: 2, round: 0 },
    { index: 1, round: 1 }
  ])("does not count a tentative reply from another position: %o", (other) => {
    const count = startTentative()
    for (const node of [1, 2]) count.addTentative!(node, "a", AT)
    expect(count.addTentative!(3, "a", other)).toBeUndefined()
    expect(count.addTentative!(2, "a", other)).toBeUndefined()
    expect(count.add(4, "a")).toEqual({ result: "a" })
  })

  it("counts a final reply together with other nodes' tentative replies", () => {
    const count = startTentative()
    for (const node of [1, 2]) expect(count.addTentative!(node, "a", AT)).toBeUndefined()
    expect(count.add(3, "a")).toEqual({ result: "a" })
  })

  it("does not accept tentative replies from only f faulty nodes and one correct node", () => {
    const count = startTentative()
    expect(count.addTentative!(1, "wrong", AT)).toBeUndefined()
    expect(count.addTentative!(2, "wrong", AT)).toBeUndefined()
    expect(count.canSucceed(RankSet.of(4, [0, 1, 2, 3]))).toBe(true)
    expect(count.addTentative!(2, "truth", AT)).toBeUndefined()
    expect(count.addTentative!(3, "truth", AT)).toBeUndefined()
    expect(count.addTentative!(4, "truth", AT)).toEqual({ result: "truth" })
  })

  it("discards a node's current and earlier reply when the key function throws", () => {
    const key = (text: string): string => {
      if (text === "bad") throw new Error("mine")
      return text
    }
    const count = start(matching(key, { tentative: true }))
    for (const node of [1, 2]) count.addTentative!(node, "a", AT)
    expect(count.addTentative!(2, "bad", AT)).toBeUndefined()
    expect(count.addTentative!(3, "a", AT)).toBeUndefined()
    expect(count.addTentative!(4, "a", AT)).toEqual({ result: "a" })
  })

  it("does not receive tentative replies unless the option is set", () => {
    expect(start(matching((text: string) => text)).addTentative).toBeUndefined()
  })
})

describe("a call with tentative replies", () => {
  const policy = matching((value: number) => value, { tentative: true })

  it("completes on a quorum, drops late final replies and releases its state", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2, 3, 4)
    const call = client.call({ policy })
    const asked = client.asked()
    for (const attempt of asked.slice(0, 2)) client.tentative(attempt, 5)
    expect(call.result).toBeUndefined()
    client.tentative(asked[2]!, 5)
    expect(call.result).toEqual({ ok: true, value: 5 })
    client.reply(asked[0]!, 5)
    expect([call.ends, client.core.counters.repliesDropped]).toEqual([1, 1])
    client.pass(10_000)
    expect({ ...client.core.size(), sessions: 0 }).toEqual(EMPTY_SIZE)
  })

  it("waits for final replies if the policy does not accept tentative replies", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2, 3, 4)
    const call = client.call({ policy: matching((value: number) => value) })
    const asked = client.asked()
    for (const attempt of asked) client.tentative(attempt, 5)
    expect(call.result).toBeUndefined()
    for (const attempt of asked.slice(2)) client.reply(attempt, 6)
    expect(call.result).toEqual({ ok: true, value: 6 })
  })

  it("resends an attempt if the link breaks after a tentative reply", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2, 3, 4)
    const call = client.call({ policy })
    const [one, two] = client.asked()
    client.tentative(one!, 5)
    client.tentative(two!, 300)
    client.core.onReply(2, {
      ...two!.message,
      kind: "reply",
      body: new Uint8Array(2),
      tentative: AT
    })
    expect(client.core.counters.malformed).toBe(1)
    client.down(1)
    client.up(1)
    expect(client.asked().map(({ to }) => to)).toEqual([1])
    client.pass(6_000)
    expect(call.result).toMatchObject({ ok: false, code: "deadline_exceeded" })
  })

  it("fails if the policy throws on a tentative reply", () => {
    const client = new TestClient().up(1, 2, 3)
    const count = { add: () => undefined, canSucceed: () => true, needed: 1, received: () => 0 }
    const addTentative = () => {
      throw new Error("mine")
    }
    const call = client.call({ policy: { start: () => ({ ...count, addTentative }) } })
    client.tentative(client.asked()[0]!, 1)
    expect(call.result).toMatchObject({ ok: false, code: "internal" })
  })
})
