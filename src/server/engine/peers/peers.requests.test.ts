/** Tests how the engine requests messages from peers and reports its progress (P5 and P6). */
import { describe, expect, it } from "vitest"
import { broadcastRequest, echo, receive } from "../../../../test/support/stepped/engineHelpers.ts"
import { bracha, jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

it("a node requests dropped votes again once the client acknowledges the earlier calls", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine", { windowCalls: 4, earlyVotesMax: 4 })
  nodes.call(4, broadcastRequest(1))
  for (const from of [1, 2]) receive(nodes, 4, from, echo(1, { index: 9 }))
  nodes.outputs.length = 0
  nodes.call(4, broadcastRequest(9, { ackedBelow: 9 }))
  const wanted = nodes.outputs.flatMap(({ output }) =>
    output.kind === "send" && output.message.kind === "retransmitLane" ? [output.to] : []
  )
  expect(wanted).toEqual([1, 2])
})

it("a node requests the few dropped votes that fit in a window that has stopped moving", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine", { windowCalls: 8 })
  nodes.callAll("broadcast", { text: "a" })
  nodes.isolate(4)
  for (const id of [1, 2, 3]) nodes.call(id, broadcastRequest(20, { ackedBelow: 14 }))
  // The client's last request reaches only node 1, and node 3 withholds its votes from node 4.
  nodes.call(1, broadcastRequest(28, { ackedBelow: 21 }))
  nodes.pass()
  nodes.reconnect(4)
  nodes.later(100, ({ from }) => from === 1)
  nodes.later(2_000, ({ from }) => from !== 3)
  expect(nodes.ended(4)).toHaveLength(2)
})

it.each([
  ["a request", (nodes: SteppedGroup) => nodes.call(4, broadcastRequest(1))],
  ["votes", (nodes: SteppedGroup) => [2, 3].map((from) => receive(nodes, 4, from, echo(1)))]
])("an acknowledgment counts although it arrives before %s opened its session", (_, open) => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine", { windowCalls: 4 })
  const aboveWindow = { index: 9, ackedBelow: 9 }
  receive(nodes, 4, 1, echo(1, aboveWindow))
  open(nodes)
  receive(nodes, 4, 2, echo(2, aboveWindow))
  expect(nodes.engines.get(4)!.state.sessions.all()[0]!.open.has(9)).toBe(true)
})

it("a node requests the dropped votes of an unopened call three times", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine", { earlyVotesMax: 1 })
  // The later votes of node 1 displace its first, which node 2 then joins.
  for (const index of [1, 2, 3]) receive(nodes, 4, 1, echo(index, { index }))
  receive(nodes, 4, 2, echo(1, { index: 1 }))
  nodes.outputs.length = 0
  for (let ticks = 0; ticks < 10; ticks++) nodes.input(4, { kind: "tick" })
  const requests = nodes.outputs.filter(
    ({ output }) =>
      output.kind === "send" &&
      output.message.kind === "retransmitLane" &&
      output.message.from === 1
  )
  expect(requests).toHaveLength(3)
})

it("a node does not report a dropped message as finished", () => {
  const some = makeProtocol("rb", {
    broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
    echo: ["phase", ({ message, reply }) => (message.text === "wait" ? [] : reply(message))]
  })
  const nodes = new SteppedGroup(some, 3, "crash", { peerUnfinishedMax: 3 })
  nodes.settle()
  for (let i = 1; i <= 4; i++) {
    const body = jsonCodec.encode({ text: i === 4 ? "wait" : "a" })
    receive(nodes, 1, 2, echo(i, { index: i, body }))
  }
  nodes.outputs.length = 0
  nodes.input(1, { kind: "tick" })
  const finished = nodes.outputs.flatMap(({ output }) =>
    output.kind === "send" && output.message.kind === "progress" ? [output.message.finished] : []
  )
  expect(finished).toEqual([3])
})

it("a node sends no phase message until the peer requests a starting sequence number", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine")
  for (const id of nodes.ids) nodes.call(id, broadcastRequest(1))
  for (const id of nodes.ids) nodes.input(id, { kind: "turnEnd" })
  const sent = nodes.outputs.flatMap(({ output }) =>
    output.kind === "send" ? [output.message.kind] : []
  )
  expect(sent).toEqual(Array.from({ length: 12 }, () => "retransmit"))
})

describe.each([
  ["byzantine", 4],
  ["crash", 3]
] as const)("a lagging node of a %s group", (model, last) => {
  const text = { text: "a" }
  const others = Array.from({ length: last - 1 }, (_, at) => at + 1)
  const settle = (nodes: SteppedGroup) => {
    for (let second = 0; second < 30; second++) nodes.later(1_000)
  }

  it("requests dropped votes although later votes fill its list of unfinished messages", () => {
    const limits = { windowCalls: 4, earlyVotesMax: 4, peerUnfinishedMax: 16 }
    const nodes = new SteppedGroup(bracha, last, model, limits)
    nodes.pass()
    nodes.isolate(last)
    for (let index = 1; index <= 30; index++) {
      for (const id of others) nodes.call(id, "broadcast", text, { index, ackedBelow: index })
      nodes.pass()
    }
    nodes.reconnect(last)
    settle(nodes)
    expect(nodes.ended(last)).toHaveLength(30)
  })
})

it("a node retransmits its votes in a session that it has evicted", () => {
  const { methods } = makeProtocol("rb", { ping: ["rpc", ({ reply }) => reply({})] })
  const spec = { ...bracha, methods: [...bracha.methods, ...methods] }
  const nodes = new SteppedGroup(spec, 4, "byzantine", { windowCalls: 4, sessionsMax: 8 })
  nodes.callAll("broadcast", { text: "a" })
  nodes.isolate(4)
  for (const id of [1, 2, 3]) nodes.call(id, broadcastRequest(9, { ackedBelow: 9 }))
  nodes.pass()
  nodes.later(11_000)
  for (let k = 0; k < 8; k++)
    nodes.call(1, "ping", {}, { client: 2, openedMs: 2_000 + k, name: `client ${k}` })
  expect(nodes.counts(1)["session_evicted"]).toBe(1)
  nodes.reconnect(4)
  // Node 4 drops the votes of node 1, which are above its window. Node 3 then crashes.
  nodes.later(200, ({ from, to }) => to !== 4 || from === 1)
  nodes.later(200, ({ from, to, phase }) => to !== 4 || from !== 3 || phase !== "ready")
  nodes.isolate(3)
  nodes.later(2_000)
  expect(nodes.ended(4)).toEqual(nodes.ended(2))
})

it("a node repeats a lost request for votes, although it has since requested earlier ones", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine", { windowCalls: 4, earlyVotesMax: 4 })
  nodes.callAll("broadcast", { text: "a" })
  nodes.pass()
  nodes.isolate(4)
  for (const id of [1, 2, 3]) nodes.call(id, broadcastRequest(9, { ackedBelow: 8 }))
  nodes.pass()
  // Another client's calls overflow the early votes that node 4 keeps for node 1.
  for (const index of [1, 2, 3])
    for (const id of [1, 2, 3]) nodes.call(id, "broadcast", { text: "a" }, { client: 2, index })
  nodes.pass()
  nodes.reconnect(4)
  nodes.pass(({ from, to }) => to !== 4 || from === 1)
  // Call 9 opens, and the request for the votes of node 1 is still in flight when call 8 opens.
  nodes.pass(({ from, to, phase }) =>
    from === 4 ? to !== 1 : from !== 3 || to !== 4 || phase !== "ready"
  )
  nodes.call(4, broadcastRequest(8, { ackedBelow: 8 }))
  nodes.isolate(3)
  nodes.cut(1, 4)
  nodes.link(1, 4)
  nodes.later(2_000)
  expect(nodes.ended(4)).toContain(9)
})
