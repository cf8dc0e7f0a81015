/** Tests the admission of a client's signed request that another member relays in a message. */
import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  latin1Bytes,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import { ABANDONED_METHOD, getMethodId, type PeerMessage } from "../../../wire/messages/message.ts"
import type { PendingCallsView } from "../handlers/contexts.ts"

const NOTHING = new Uint8Array(0)
const makeRelayedRequest = (index = 1, overrides: object = {}) => ({
  session: encodeLane(makeSession(1)),
  index,
  method: getMethodId("op/run"),
  body: jsonCodec.encode({ text: `m${index}` }),
  clientKey: NOTHING,
  nonce: NOTHING,
  signature: NOTHING,
  ...overrides
})
/**
 * The leader proposes the request in a slot of its lane. Each node that receives the proposal
 * admits the request, and its entry handler votes for it. A majority of votes answers the call.
 */
const relaying = (relay: (request: any) => any = (it) => it) =>
  makeProtocol(
    "op",
    {
      run: [
        "multiparty",
        ({ message, self, forward, call }) =>
          self === 1
            ? [
                forward.propose({
                  slot: call.index,
                  request: relay(makeRelayedRequest(call.index))
                }),
                forward.accept(message)
              ]
            : forward.accept(message),
        { forwards: ["propose", "accept"] }
      ],
      propose: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          each: ({ message, self, admit, wait }) => (self === 1 ? wait : admit(message.request))
        },
        { forwards: [] }
      ],
      accept: [
        "phase",
        {
          agreed: ({ votes, reply }) => reply({ text: votes.value.text })
        },
        { forwards: [], replies: ["run"] }
      ]
    },
    { lanes: { slots: { window: 8 } } }
  )
const run = (index = 1) => makeRequest("op", "run", { text: `m${index}` }, { index })
/** A delivery filter that passes phase messages only to node 2. */
const toNode2 = (_: number, to: number, message: PeerMessage): boolean =>
  to === 2 || message.kind !== "phase"
const entries = (nodes: SteppedGroup, id: number, kind: string) =>
  nodes.logs.get(id)!.flatMap((r) => r.entries.filter((entry) => entry.kind === kind)).length

describe("relayed requests", () => {
  const [clientKey, nonce, signature] = [32, 16, 64].map((length) => new Uint8Array(length))
  const toRequest = (text: string, index = 1) =>
    makeRelayedRequest(index, { body: jsonCodec.encode({ text }), clientKey, nonce, signature })

  /** Relays requests to a node whose handler refuses any text that contains "?". */
  const relay = (requests: ReadonlyArray<object>) => {
    const protocol = makeProtocol(
      "op",
      {
        run: [
          "multiparty",
          ({ message, refuse, wait }) => (message.text.includes("?") ? refuse.invalid() : wait)
        ],
        relay: [
          "phase",
          {
            lane: "slots",
            index: () => 1,
            each: ({ message, admit }) => message.requests.map(admit)
          }
        ]
      },
      {
        lanes: { slots: { window: 8 } },
        stateMachine: { command: jsonCodec, initial: () => ({}), apply: () => ({}) }
      }
    )
    const methods = protocol.methods.map((it) => ({ ...it, signed: it.name === "run" }))
    const nodes = new SteppedGroup({ ...protocol, methods }, 4, "byzantine")
    nodes.send(4, 1, "relay", { requests }, { lane: "slots", index: 1 })
    const { state } = nodes.engines.get(1)!
    return { ...state.handlers.protocols.get(getMethodId("op"))!, state }
  }

  it("under one ID are all pending if their sizes differ, but end as one call", () => {
    const { state, calls } = relay(["a", "ccc", "bb"].map((text) => toRequest(text)))
    expect(calls.count).toBe(3)
    state.relayed.end({ session: makeSession(1), index: 1 })
    calls.endTurn(state.atMs + 10)
    const endedBytes = toRequest("ccc").body.length
    expect(calls).toMatchObject({ count: 0, endedCount: 1, endedBytes, endedMs: 10 })
  })

  it("under one ID count as seen only if they are held, or no larger than a pending one", () => {
    const { shared } = relay([toRequest("bb"), toRequest("????")])
    const { hasSeen } = Reflect.get(shared, "calls") as PendingCallsView
    const seen = ["a", "aa", "aaa", "aaaa", "????"].filter((text) => hasSeen(toRequest(text)))
    expect(seen).toEqual(["a", "aa", "????"])
  })

  it("keep their order if one member relays a client's whole backlog", () => {
    const indexes = Array.from({ length: 2_100 }, (_, at) => at + 1)
    const { calls } = relay(indexes.map((index) => toRequest("a", index)))
    expect([...calls.after(0, ({ index }) => index)]).toEqual(indexes)
  })
})

describe("a relayed request", () => {
  it("runs once on a node that the client has not contacted, which caches the reply", () => {
    const nodes = new SteppedGroup(relaying(), 3, "crash")
    nodes.call(1, run())
    nodes.settle()
    expect(nodes.answers()).toEqual(['1: {"text":"m1"}'])
    nodes.call(3, run(), 9)
    expect(nodes.replies.at(-1)).toMatchObject({ from: 3, route: 9 })
    expect(nodes.answers()[1]).toBe('3: {"text":"m1"}')
    for (const id of [2, 3])
      expect([entries(nodes, id, "phase"), entries(nodes, id, "final")]).toEqual([1, 1])
  })

  it("has no effect on a node that already received the call from the client", () => {
    const nodes = new SteppedGroup(relaying(), 3, "crash")
    nodes.call(2, run(), 5)
    nodes.call(1, run())
    nodes.settle()
    expect(nodes.replies.map(({ from, route }) => [from, route]).sort()).toEqual([
      [1, 1],
      [2, 5]
    ])
  })

  it("aborts the client's own request if their bodies differ", () => {
    const nodes = new SteppedGroup(
      relaying((it) => ({ ...it, body: jsonCodec.encode({ text: "wrong" }) })),
      3,
      "crash"
    )
    nodes.call(1, run())
    nodes.settle(toNode2)
    nodes.call(2, run(), 5)
    expect(nodes.answers()).toContain("2: aborted")
  })

  it("neither evicts a session nor runs in an expired session", () => {
    const nodes = new SteppedGroup(relaying(), 3, "crash", { sessionsMax: 1 })
    nodes.atMs = 100_000
    const other = makeRequest("op", "run", { text: "o" }, { session: makeSession(2, 50_000) })
    nodes.call(2, other)
    nodes.call(1, run())
    nodes.settle(toNode2)
    expect(nodes.engines.get(2)!.status.counters).toMatchObject({ resource_exhausted: 1 })
    expect(nodes.engines.get(2)!.status.counters["session_evicted"]).toBeUndefined()
    nodes.boot(2, 60_000)
    nodes.link(1, 2)
    nodes.settle(toNode2)
    expect(nodes.engines.get(2)!.status.counters).toMatchObject({ session_expired: 1 })
    expect(nodes.sent(2)).toHaveLength(1)
  })

  it("is announced as abandoned if the account is full, but the client may still send it", () => {
    const nodes = new SteppedGroup(relaying(), 3, "crash")
    const { memory } = nodes.engines.get(2)!.state
    memory.charge("", "calls", memory.capacity)
    nodes.call(1, run())
    nodes.settle(toNode2)
    const getMethods = () =>
      nodes.engines
        .get(2)!
        .state.sent.all()
        .map(({ method }) => method)
    expect(getMethods()).toEqual([ABANDONED_METHOD])
    memory.charge("", "calls", -memory.capacity)
    nodes.call(2, run(), 5)
    nodes.settle()
    expect(nodes.answers()).toContain('2: {"text":"m1"}')
  })

  it.each([
    ["the client has stopped waiting for it", 1, 2],
    ["the client's acknowledgments have not arrived", 6, 1]
  ])("is admitted even if %s", (_, index, ackedBelow) => {
    const nodes = new SteppedGroup(relaying(), 3, "crash", { windowCalls: 4 })
    const other = makeRequest("op", "run", { text: "m2" }, { index: 2, ackedBelow })
    nodes.call(2, other)
    const acked = Math.max(1, index - 3)
    nodes.call(1, makeRequest("op", "run", { text: `m${index}` }, { index, ackedBelow: acked }))
    nodes.settle(toNode2)
    // Node 2 has voted for both calls.
    expect(entries(nodes, 2, "phase")).toBe(2)
  })

  it("is ignored if its session, index, method or body is invalid", () => {
    for (const junk of [
      { session: latin1Bytes("short") },
      { index: -1 },
      { index: 2 ** 53 },
      { method: 7 },
      { method: getMethodId("op/accept") },
      { body: "text" },
      { body: undefined }
    ]) {
      const nodes = new SteppedGroup(
        relaying((it) => ({ ...it, ...junk })),
        3,
        "crash"
      )
      nodes.call(1, run())
      nodes.settle(toNode2)
      expect(nodes.engines.get(2)!.status.counters["ignored"], JSON.stringify(junk)).toBe(1)
      expect(nodes.engines.get(2)!.status.counters["handler_threw"]).toBeUndefined()
    }
  })

  it("requires a signed method in Byzantine mode, where a member could forge it", () => {
    const plain = new SteppedGroup(relaying(), 4, "byzantine")
    plain.call(1, run())
    plain.settle(toNode2)
    // A peer chooses the method, so an exception would let it discard the rest of the step.
    expect([plain.counts(2), plain.sent(2)]).toEqual([{ ignored: 1 }, []])
    const { methods, ...rest } = relaying()
    const signed = {
      ...rest,
      methods: methods.map((m) => (m.name === "run" ? { ...m, signed: true } : m))
    }
    const nodes = new SteppedGroup(signed, 4, "byzantine")
    nodes.call(1, run())
    nodes.settle()
    expect(nodes.answers()).toEqual(['1: {"text":"m1"}'])
  })
})

describe("relayed requests that never end", () => {
  const { methods, ...rest } = makeProtocol(
    "op",
    {
      run: ["multiparty", ({ wait }) => wait, { forwards: ["accept"] }],
      accept: ["phase", { agreed: ({ reply }) => reply({}) }, { forwards: [], replies: ["run"] }],
      propose: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          each: ({ message, admit }) => message.requests.map(admit)
        },
        { forwards: [] }
      ]
    },
    { lanes: { slots: { window: 64 } } }
  )
  const protocol = { ...rest, methods: methods.map((it) => ({ ...it, signed: it.name === "run" })) }
  const [clientKey, nonce, signature] = [32, 16, 64].map((length) => new Uint8Array(length))
  const start = (limits: object) => {
    const nodes = new SteppedGroup(protocol, 4, "byzantine", limits)
    let slot = 0
    const relay = (session: string, index: number, bytes = 0) => {
      const body = jsonCodec.encode({ text: "x".repeat(bytes) })
      const fields = { session: encodeLane(session), body, clientKey, nonce, signature }
      const requests = [makeRelayedRequest(index, fields)]
      nodes.send(4, 1, "propose", { slot: ++slot, requests }, { lane: "slots", index: slot })
    }
    return { nodes, relay, getSessions: () => nodes.engines.get(1)!.state.sessions }
  }

  it("are evicted from the shared account, although their client has since called", () => {
    const { nodes, relay, getSessions } = start({ clientsBytesMax: 2_000_000 })
    for (let index = 1; index <= 28; index++) relay(makeSession(1), index, index < 9 ? 2e4 : 2e3)
    nodes.call(1, "run", {}, { name: "eve", index: 40, ackedBelow: 40 })
    for (let index = 1; index <= 4; index++) {
      nodes.later(10_000)
      relay(makeSession(2), index, 30_000)
    }
    expect(getSessions().call(makeSession(2), 4)).toBeDefined()
  })

  it("open no session at a restart if the node has refused them", () => {
    const { nodes, relay, getSessions } = start({ sessionsMax: 16 })
    for (let i = 0; i < 30; i++) relay(makeSession(1, 1e12 + i), 1)
    expect(nodes.counts(1)["too_early"]).toBeGreaterThan(16)
    nodes.restart(1)
    expect(getSessions().table.size).toBeLessThanOrEqual(4)
  })
})
