/**
 * Tests causal dependencies. A message that references other messages by digest waits for these
 * parents, and the node fetches any that are missing.
 */
import { describe, expect, it, vi } from "vitest"
import { receive } from "../../../../test/support/stepped/engineHelpers.ts"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { concatBytes } from "../../../base/bytes.ts"
import { LIMITS } from "../../../base/limits.ts"
import { sha256 } from "../../../base/sha256.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../../wire/messages/message.ts"
import {
  digestMessage,
  type SignedMessage,
  toSignedMessage
} from "../../../wire/messages/signedMessage.ts"
import type { PhaseSpec } from "../types/protocol.ts"

const tell: PhaseSpec = {
  lane: "slots",
  index: (m) => m.slot,
  round: (m) => m.round,
  parents: (m) => m.refs,
  each: ({ message, proof, persist, ignore }) =>
    message.text === "wrong" ? ignore("wrong") : persist(proof)
}
type Messages = Map<string, SignedMessage>
/** Builds a protocol in which each node stores the messages that it has handled, by digest. */
const graph = (handler: PhaseSpec = tell, rounds: number | "latest" = 8, named = true) => {
  const spec = makeProtocol(
    "graph",
    {
      say: ["multiparty", ({ message, forward }) => forward.tell(message)],
      finish: [
        "multiparty",
        ({ message, setLowWatermark }) => setLowWatermark("slots", message.below)
      ],
      tell: ["phase", handler]
    },
    {
      lanes: { slots: { window: 256, rounds, manualWatermark: true } },
      state: () => ({ messages: new Map() }),
      record: jsonCodec,
      evolve: ({ messages }: { messages: Messages }, signed: SignedMessage) => {
        const { lane, index, ...place } = signed
        const name = digestMessage({ ...place, lane: decodeLane(lane), index })
        messages.set(decodeLane(name), signed)
      },
      ...(named && { lookup: ({ state, name }) => state.messages.get(decodeLane(name)) })
    }
  )
  return { ...spec, methods: spec.methods.map((m) => ({ ...m, signed: m.name === "tell" })) }
}

type AuthoredMessage = PhaseMessage & { readonly author: number }
/** Builds a signed message from `author` that references the given parents. */
const signedBy = (
  author: number,
  round: number,
  text: string,
  ...named: ReadonlyArray<AuthoredMessage>
): AuthoredMessage => ({
  kind: "phase",
  sequence: round + 1,
  lane: "slots",
  index: 1,
  method: getMethodId("graph/tell"),
  round,
  ackedBelow: 0,
  author,
  signature: new Uint8Array(64).fill(author),
  body: jsonCodec.encode({ slot: 1, round, text, refs: named.map(digestMessage) })
})
const makeGroup = (limits = {}, ...partitioned: ReadonlyArray<number>) => {
  const nodes = new SteppedGroup(graph(), 4, "byzantine", limits)
  for (const id of partitioned)
    for (const other of nodes.ids) if (other !== id) nodes.cut(id, other)
  return nodes
}
const receiveAll = (
  nodes: SteppedGroup,
  to: number,
  ...messages: ReadonlyArray<AuthoredMessage>
) => {
  for (const message of messages) receive(nodes, to, message.author, message)
}
/** Advances time by `ticks` ticks, and delivers all messages after each tick. */
const advanceTicks = (nodes: SteppedGroup, ticks = 1) => {
  for (let i = 0; i < ticks; i++) {
    nodes.atMs += LIMITS.tickMs
    nodes.settle()
  }
}
const texts = (nodes: SteppedGroup, id: number) => {
  const [protocol] = nodes.engines.get(id)!.state.handlers.protocols.values()
  const { messages } = protocol!.state as { messages: Messages }
  return [...messages.values()].map(({ body }) => (jsonCodec.decode(body) as { text: string }).text)
}
/** Stores a message at node 1 without running a handler. */
const store = (nodes: SteppedGroup, message: AuthoredMessage) => {
  const [protocol] = nodes.engines.get(1)!.state.handlers.protocols.values()
  const signed = toSignedMessage({ ...message, signature: message.signature! })
  const { messages } = protocol!.state as { messages: Messages }
  messages.set(decodeLane(digestMessage(message)), signed)
}
const waiting = (nodes: SteppedGroup, id: number) => nodes.engines.get(id)!.status.size()["orphans"]
const listDigestRequests = (nodes: SteppedGroup, by: number) =>
  nodes.outputs.flatMap(({ from, output }) =>
    from === by && output.kind === "send" && output.message.kind === "retransmitByDigest"
      ? [{ to: output.to, names: output.message.body.length / 32 }]
      : []
  )

it("members that reference each other's messages get one budget for each peer", () => {
  const nodes = new SteppedGroup(graph(tell, 64), 4, "byzantine", { peerLaneBytesMax: 100_000 })
  const padding = "x".repeat(10_000)
  for (let round = 0; round < 64; round++) {
    const padded = signedBy(4, round, padding)
    receiveAll(nodes, 1, signedBy(3, round, "", padded), padded)
  }
  expect(texts(nodes, 1).filter((text) => text === padding)).toHaveLength(30)
})

describe("a message with parents", () => {
  it("waits for all of its parents, including parents that are themselves waiting", () => {
    const nodes = makeGroup()
    const [a, b] = [signedBy(2, 0, "a"), signedBy(3, 0, "b")]
    const c = signedBy(3, 1, "c", a, b)
    receiveAll(nodes, 1, signedBy(4, 1, "d", c), c, a)
    expect([texts(nodes, 1), waiting(nodes, 1)]).toEqual([["a"], 2])
    receiveAll(nodes, 1, b)
    expect([texts(nodes, 1), waiting(nodes, 1)]).toEqual([["a", "b", "c", "d"], 0])
    advanceTicks(nodes)
    expect(listDigestRequests(nodes, 1)).toEqual([])
    expect(nodes.engines.get(1)!.state.orphans.expected.size).toBe(0)
  })

  it("P14: triggers requests to its author only, so that it costs other members nothing", () => {
    const nodes = makeGroup({}, 4)
    const [a, b] = [signedBy(4, 0, "a"), signedBy(4, 1, "b")]
    receiveAll(nodes, 2, a, b)
    receiveAll(nodes, 1, signedBy(3, 0, "c", a, b))
    nodes.settle()
    expect(listDigestRequests(nodes, 1)).toEqual([])
    advanceTicks(nodes, 3)
    expect(texts(nodes, 1)).toEqual([])
    expect(listDigestRequests(nodes, 1)).toEqual(new Array(3).fill({ to: 3, names: 2 }))
  })

  it("triggers requests to each member in turn if it is this node's own", () => {
    const nodes = makeGroup()
    const a = signedBy(4, 0, "a")
    receiveAll(nodes, 3, a)
    const message = { slot: 1, round: 0, text: "b", refs: [digestMessage(a)] }
    nodes.call(1, makeRequest("graph", "say", message))
    advanceTicks(nodes, 3)
    expect(texts(nodes, 1)).toEqual(["a", "b"])
  })

  it("P14: gets the parents of a Byzantine ancestor, whose author does not respond", () => {
    const nodes = makeGroup({}, 4)
    const chain = [signedBy(3, 0, "0")]
    for (const round of [1, 2, 3]) chain.push(signedBy(4, round, `${round}`, chain.at(-1)!))
    receiveAll(nodes, 2, ...chain)
    receiveAll(nodes, 1, ...chain.slice(1), signedBy(2, 0, "last", chain.at(-1)!))
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["0", "1", "2", "3", "last"])
  })

  it("resolves a long chain in one tick by reusing the member that responded", () => {
    const nodes = makeGroup({}, 4)
    const chain = [signedBy(4, 0, "0")]
    for (const round of [1, 2, 3, 4, 5]) chain.push(signedBy(4, round, `${round}`, chain.at(-1)!))
    receiveAll(nodes, 2, ...chain)
    receiveAll(nodes, 1, signedBy(2, 0, "last", chain.at(-1)!))
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["0", "1", "2", "3", "4", "5", "last"])
  })

  it("P14: is not delayed by a silent author's messages that name the same ancestors", () => {
    const nodes = makeGroup({}, 2)
    const chain = [signedBy(4, 0, "0")]
    for (const round of [1, 2, 3, 4, 5]) chain.push(signedBy(4, round, `${round}`, chain.at(-1)!))
    nodes.link(1, 2)
    receiveAll(nodes, 3, ...chain)
    receiveAll(nodes, 1, signedBy(3, 0, "last", chain.at(-1)!))
    for (const round of [0, 1]) {
      receiveAll(nodes, 1, signedBy(2, round, "decoy", ...chain))
      advanceTicks(nodes)
    }
    expect(texts(nodes, 1)).toContain("last")
  })

  it.each([
    ["two ticks if a silent author names", 1, 3],
    ["16 ticks if two silent authors name", 2, 17]
  ])("P14: is delayed by at most %s the same parent", (_, silentCount, ticks) => {
    for (const correct of [1, 2, 3])
      for (let turn = 0; turn < 16; turn++) {
        const nodes = makeGroup()
        nodes.settle()
        nodes.engines.get(4)!.state.orphans.turn = turn
        const parent = signedBy(3, 0, "parent")
        const silent = [1, 2, 3].filter((id) => id !== correct).slice(0, silentCount)
        receiveAll(nodes, 4, signedBy(correct, 1, "child", parent))
        for (let i = 1; i <= ticks; i++) {
          // A new orphan in each tick avoids the backoff.
          receiveAll(nodes, 4, ...silent.map((id) => signedBy(id, i, "decoy", parent)))
          nodes.atMs += LIMITS.tickMs
          nodes.input(4, { kind: "tick" })
        }
        expect(listDigestRequests(nodes, 4)).toContainEqual({ to: correct, names: 1 })
      }
  })

  it("runs at the next tick if the protocol stores its parent outside of a handler", () => {
    const nodes = makeGroup({}, 1)
    const parent = signedBy(4, 0, "parent")
    receiveAll(nodes, 1, signedBy(2, 0, "child", parent))
    store(nodes, parent)
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["parent", "child"])
  })

  it("is received again after a restart discards the waiting messages", () => {
    const nodes = makeGroup({}, 4)
    const a = signedBy(4, 0, "a")
    receiveAll(nodes, 2, a)
    nodes.call(
      2,
      makeRequest("graph", "say", { slot: 1, round: 0, text: "b", refs: [digestMessage(a)] })
    )
    nodes.settle()
    expect([texts(nodes, 1), waiting(nodes, 1)]).toEqual([[], 1])
    nodes.boot(1)
    for (const id of [2, 3]) nodes.link(1, id)
    advanceTicks(nodes, 2)
    expect(texts(nodes, 1)).toEqual(["a", "b"])
    nodes.boot(1)
    expect(texts(nodes, 1)).toEqual(["a", "b"])
  })

  it("requests a parent only while the protocol's `shouldFetch` allows it", () => {
    const spec = graph()
    const shouldFetch = vi.fn(() => false)
    const stateful = { ...spec.stateful, shouldFetch }
    const nodes = new SteppedGroup({ ...spec, stateful }, 4, "byzantine")
    const a = signedBy(4, 0, "a")
    receiveAll(nodes, 2, a)
    receiveAll(nodes, 1, signedBy(2, 0, "b", a))
    advanceTicks(nodes, 16)
    expect([texts(nodes, 1), listDigestRequests(nodes, 1)]).toEqual([[], []])
    shouldFetch.mockReturnValue(true)
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["a", "b"])
  })

  it("P14: blocks only its descendants and backs off requests if a parent does not exist", () => {
    const nodes = makeGroup()
    const lie = signedBy(4, 0, "lie", signedBy(4, 7, "no message"))
    receiveAll(nodes, 1, lie, signedBy(2, 0, "a"), signedBy(3, 0, "b", lie))
    advanceTicks(nodes, 64)
    expect([texts(nodes, 1), waiting(nodes, 1)]).toEqual([["a"], 2])
    for (const author of [3, 4])
      expect(listDigestRequests(nodes, 1).filter(({ to }) => to === author).length).toBeLessThan(12)
  })
})

describe("a message with parents at earlier indexes", () => {
  const refer = (parent: AuthoredMessage) => ({
    index: parent.index,
    digest: digestMessage(parent)
  })
  const block = (author: number, slot: number, refs: ReadonlyArray<object> = [], round = 0) => ({
    ...signedBy(author, round, ""),
    sequence: slot + round,
    index: slot,
    body: jsonCodec.encode({ slot, round, text: `${author}@${slot}`, refs })
  })
  const finishBelow = (nodes: SteppedGroup, below: number) =>
    nodes.call(1, makeRequest("graph", "finish", { below }, { index: below }))

  it("fetches them, and does so again after a restart", () => {
    const nodes = makeGroup({}, 4)
    const parent = block(4, 1)
    receiveAll(nodes, 2, parent)
    const child = { slot: 3, round: 0, text: "child", refs: [refer(parent)] }
    nodes.call(2, makeRequest("graph", "say", child))
    nodes.settle()
    expect([texts(nodes, 3), waiting(nodes, 1)]).toEqual([[], 1])
    nodes.boot(1)
    for (const id of [2, 3]) nodes.link(1, id)
    advanceTicks(nodes, 2)
    for (const id of [1, 3]) expect(texts(nodes, id)).toEqual(["4@1", "child"])
  })

  it("runs once the low watermark passes its missing parents", () => {
    const nodes = makeGroup()
    const child = block(2, 3, [refer(block(4, 1)), refer(block(4, 2))])
    receiveAll(nodes, 1, block(3, 4, [refer(child)]), child)
    finishBelow(nodes, 2)
    expect([texts(nodes, 1), waiting(nodes, 1)]).toEqual([[], 2])
    finishBelow(nodes, 3)
    expect([texts(nodes, 1), waiting(nodes, 1)]).toEqual([["2@3", "3@4"], 0])
    receiveAll(nodes, 1, block(4, 3, [refer(block(4, 2))]))
    expect(texts(nodes, 1)).toContain("4@3")
  })

  it.each([3, 1.5, -1])("is malformed at index 2 if a parent has the index %d", (index) => {
    const nodes = makeGroup()
    receiveAll(nodes, 1, block(2, 2, [{ index, digest: new Uint8Array(32) }]))
    expect([nodes.engines.get(1)!.status.counters["malformed"], waiting(nodes, 1)]).toEqual([1, 0])
  })

  it("stays an orphan if it states a false index, and does not delay other requests", () => {
    const nodes = makeGroup({}, 4)
    const parent = block(4, 1)
    receiveAll(nodes, 3, parent)
    const liar = block(2, 3, [{ ...refer(parent), index: 2 }])
    receiveAll(nodes, 1, liar, block(3, 3, [refer(parent)]))
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["4@1", "3@3"])
    receiveAll(nodes, 1, block(2, 4, [{ ...refer(parent), index: 2 }]))
    expect(waiting(nodes, 1)).toBe(2)
  })

  it("fetches a silent author's blocks for 100 rounds in 2 ticks", () => {
    const nodes = makeGroup({}, 4)
    let refs: ReadonlyArray<object> = []
    for (let slot = 1; slot <= 100; slot++) {
      const blocks = [block(3, slot, refs), block(4, slot, refs.slice(1))] as const
      receiveAll(nodes, 3, blocks[1])
      receiveAll(nodes, 1, blocks[0])
      refs = blocks.map(refer)
    }
    advanceTicks(nodes, 2)
    expect([texts(nodes, 1).length, waiting(nodes, 1)]).toEqual([199, 0])
  })

  it("fetches a second value at an earlier index", () => {
    const nodes = makeGroup({}, 4)
    const second = signedBy(4, 0, "second")
    receiveAll(nodes, 2, second)
    receiveAll(nodes, 1, signedBy(4, 0, "first"), block(2, 2, [refer(second)]))
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["first", "second", "2@2"])
  })

  it.each([4, 1])("fetches a parent that node %d has superseded in a later round", (author) => {
    const nodes = new SteppedGroup(graph(tell, "latest"), 4, "byzantine")
    const parent = block(author, 1)
    receiveAll(nodes, 2, parent)
    receiveAll(nodes, 1, block(4, 1, [], 5))
    receive(nodes, 1, 2, { ...parent, sequence: 0 })
    expect(texts(nodes, 1)).toEqual(["4@1"])
    receiveAll(nodes, 1, block(2, 2, [refer(parent)]))
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["4@1", `${author}@1`, "2@2"])
  })

  it.each([4, 1])("P1: does not handle node %d's counted vote again when fetched", (author) => {
    const each = vi.fn(tell.each as (context: { author: number }) => never)
    const nodes = new SteppedGroup(graph({ ...tell, each }), 4, "byzantine")
    // The handler ignores this message, so `lookup` never finds it.
    const parent = signedBy(author, 0, "wrong")
    if (author === 1) nodes.call(1, makeRequest("graph", "say", jsonCodec.decode(parent.body)))
    else receiveAll(nodes, 1, parent)
    receiveAll(nodes, 1, block(2, 2, [refer(parent)]))
    receive(nodes, 1, 2, { ...parent, sequence: 0 })
    expect(each.mock.calls.map(([context]) => context.author)).toEqual([author])
  })

  it("runs no quorum function for a superseded parent, which is not a vote", () => {
    const agreed = vi.fn(({ wait }) => wait)
    const spec = graph({ ...tell, agreed: { oneCorrect: agreed } }, "latest")
    const nodes = new SteppedGroup(spec, 4, "crash")
    const parent = block(4, 1)
    receiveAll(nodes, 1, block(4, 1, [], 5), block(2, 2, [refer(parent)]))
    receive(nodes, 1, 2, { ...parent, sequence: 0 })
    expect(texts(nodes, 1)).toEqual(["4@1", "4@1", "2@2"])
    expect(agreed.mock.calls.map(([{ index, round }]) => [index, round])).toEqual([
      [1, 5],
      [2, 0]
    ])
  })

  it("P8: is discarded when its author supersedes it", () => {
    const nodes = new SteppedGroup(graph(tell, "latest"), 4, "byzantine")
    for (let round = 0; round < 20; round++)
      receiveAll(nodes, 1, block(4, 2, [refer(block(3, 1))], round))
    expect(waiting(nodes, 1)).toBe(1)
  })
})

describe("a parent in an unsigned phase with a digest function", () => {
  type Block = { slot: number; text: string; refs: ReadonlyArray<object> }
  const digest = (block: Block) => sha256(jsonCodec.encode(block))
  const handler: PhaseSpec = {
    lane: "slots",
    index: (m) => m.slot,
    isValid: ({ author }) => author === 4,
    parents: (m) => m.refs,
    digest,
    each: ({ message, persist }) => persist({ block: message, by: "each" }),
    fetched: ({ message, persist }) => persist({ block: message, by: "fetched" })
  }
  const chain = (tell = handler) =>
    makeProtocol(
      "graph",
      { tell: ["phase", tell] },
      {
        lanes: { slots: { window: 8 } },
        state: () => new Map(),
        record: jsonCodec,
        evolve: (stored, record) => void stored.set(decodeLane(digest(record.block)), record),
        lookup: ({ state, name }) => {
          const content = state.get(decodeLane(name))?.block
          return content && { content }
        }
      }
    )
  const extend = (parent: Block, text: string): Block => ({
    slot: parent.slot + 1,
    text,
    refs: [{ index: parent.slot, digest: digest(parent) }]
  })
  const toMessage = (block: Block, sequence = block.slot): PhaseMessage => {
    const { author: _author, signature: _signature, ...message } = signedBy(4, 0, "")
    return { ...message, sequence, index: block.slot, body: jsonCodec.encode(block) }
  }
  const handled = (nodes: SteppedGroup) => {
    const [protocol] = nodes.engines.get(1)!.state.handlers.protocols.values()
    const stored = protocol!.state as Map<string, { block: Block; by: string }>
    return [...stored.values()].map(({ block, by }) => `${by} ${block.text}`)
  }
  const a: Block = { slot: 1, text: "a", refs: [] }
  const b = extend(a, "b")

  it("is fetched with its ancestors from any member, and runs only `fetched`", () => {
    const nodes = new SteppedGroup(chain(), 4, "byzantine")
    for (const block of [a, b]) receive(nodes, 2, 4, toMessage(block))
    for (const block of [{ ...a, text: "other" }, extend(b, "c")])
      receive(nodes, 1, 4, toMessage(block))
    advanceTicks(nodes, 2)
    expect(handled(nodes)).toEqual(["each other", "fetched a", "fetched b", "each c"])
  })

  it("is dropped unless an orphan references its digest", () => {
    const nodes = new SteppedGroup(chain(), 4, "byzantine")
    receive(nodes, 1, 2, toMessage(a, 0))
    receive(nodes, 1, 4, toMessage(b))
    receive(nodes, 1, 2, toMessage({ ...a, text: "forged" }, 0))
    expect([handled(nodes), nodes.engines.get(1)!.status.counters["relayed_dropped"]]).toEqual([
      [],
      2
    ])
  })

  it("does not hang the node if the digest function lets a message be its own parent", () => {
    const nodes = new SteppedGroup(chain({ ...handler, digest: () => digest(a) }), 4, "byzantine")
    receive(nodes, 1, 4, toMessage({ ...b, slot: 1 }))
    advanceTicks(nodes, 2)
    expect(waiting(nodes, 1)).toBe(1)
  })

  it("requires a `fetched` handler and an unsigned phase", () => {
    const { fetched: _, ...incomplete } = handler
    expect(() => new SteppedGroup(chain(incomplete), 1, "crash")).toThrow(
      'graph/tell must set "digest" and "fetched" together'
    )
    expect(() => new SteppedGroup(graph(handler), 1, "crash")).toThrow("only one unsigned phase")
  })
})

describe("an equivocation among parents", () => {
  const [first, second, third] = [
    signedBy(4, 0, "first"),
    signedBy(4, 0, "second"),
    signedBy(4, 0, "third")
  ] as const

  it("has its second value handled if and only if another message references it", () => {
    const nodes = makeGroup({}, 4)
    receiveAll(nodes, 2, second)
    receiveAll(nodes, 1, first, second, third)
    expect(texts(nodes, 1)).toEqual(["first"])
    receiveAll(nodes, 1, signedBy(2, 1, "a", second))
    advanceTicks(nodes)
    expect(texts(nodes, 1)).toEqual(["first", "second", "a"])
    // No message is waiting for these values now.
    receiveAll(nodes, 1, second, third)
    expect(texts(nodes, 1)).toEqual(["first", "second", "a"])
    expect(nodes.engines.get(1)!.state.equivocations.all).toHaveLength(1)
  })

  it("P1: has no second value handled that the protocol has stored in the meantime", () => {
    const each = vi.fn(({ proof, persist }) => persist(proof))
    const nodes = new SteppedGroup(graph({ ...tell, each }), 4, "byzantine")
    const second = signedBy(4, 0, "second")
    receiveAll(nodes, 1, signedBy(4, 0, "first"), signedBy(2, 0, "child", second))
    store(nodes, second)
    receive(nodes, 1, 2, { ...second, sequence: 0 })
    expect(each).toHaveBeenCalledTimes(1)
  })

  it("P8: has no second value handled that only its own author references", () => {
    const nodes = makeGroup({}, 4)
    const inner = signedBy(4, 1, "inner", second)
    const outer = signedBy(4, 2, "outer", inner)
    receiveAll(nodes, 2, second, inner, outer)
    receiveAll(nodes, 1, first, inner, outer, second)
    advanceTicks(nodes, 4)
    expect(texts(nodes, 1)).toEqual(["first"])
    receiveAll(nodes, 1, signedBy(2, 0, "a", outer))
    advanceTicks(nodes, 32)
    expect(texts(nodes, 1)).toEqual(["first", "second", "inner", "outer", "a"])
  })

  it("P8: buffers second values within a quota and refetches those that it drops", () => {
    const nodes = makeGroup({ unresolvedMessagesMax: 2 }, 4)
    const rounds = [0, 1, 2, 3, 4, 5, 6, 7]
    const chain: Array<AuthoredMessage> = []
    for (const round of rounds) chain.push(signedBy(4, round, `${round}`, ...chain.slice(-1)))
    receiveAll(nodes, 1, ...rounds.map((round) => signedBy(4, round, "other")))
    receiveAll(nodes, 2, ...chain)
    receiveAll(nodes, 1, signedBy(2, 0, "last", chain.at(-1)!))
    advanceTicks(nodes)
    const { counters } = nodes.engines.get(1)!.status
    expect([waiting(nodes, 1), counters["second_value_dropped"]]).toEqual([1, 5])
    advanceTicks(nodes, 32)
    expect(texts(nodes, 1).slice(8)).toEqual([...rounds.map(String), "last"])
  })
})

describe("a request for messages by digest", () => {
  const wanted = (body: Uint8Array, index = 1, lane = "slots") =>
    ({ kind: "retransmitByDigest", lane, index, body }) as const
  const answers = (nodes: SteppedGroup) =>
    nodes.queues.get("2>1")!.flatMap((it) => (it.kind === "phase" ? [it] : []))

  it("returns the original signed messages within the peer's in-flight limit", () => {
    const nodes = makeGroup({ peerInFlightBytesMax: 100 })
    nodes.settle()
    const [a, b] = [signedBy(4, 0, "a"), signedBy(4, 1, "b")]
    receiveAll(nodes, 2, a, b)
    receive(nodes, 2, 1, wanted(concatBytes(digestMessage(a), digestMessage(b))))
    nodes.input(2, { kind: "turnEnd" })
    const [first, second] = [a, b].map((message) => ({ ...message, sequence: 0 }))
    expect(answers(nodes)).toEqual([first])
    const message = { kind: "progress", received: 0, finished: 0 } as const
    nodes.input(2, { kind: "message", from: 1, message, queuedBytes: 100 })
    nodes.input(2, { kind: "turnEnd" })
    expect(answers(nodes), "while the first is queued").toEqual([first])
    receive(nodes, 2, 1, message)
    nodes.input(2, { kind: "turnEnd" })
    expect(answers(nodes)).toEqual([first, second])
  })

  it("does not starve new messages, even if it is repeated forever", () => {
    const nodes = makeGroup({ peerInFlightBytesMax: 100 })
    nodes.settle()
    const a = signedBy(4, 0, "a")
    receiveAll(nodes, 2, a)
    receive(nodes, 2, 1, wanted(concatBytes(digestMessage(a), digestMessage(a))))
    nodes.call(2, makeRequest("graph", "say", { slot: 1, round: 0, text: "new", refs: [] }))
    nodes.input(2, { kind: "turnEnd" })
    expect(answers(nodes).map(({ sequence }) => sequence)).toEqual([0, 1])
  })

  it("causes no lookup while the peer's in-flight limit is reached", () => {
    const spec = graph()
    const lookup = vi.fn(spec.stateful!.lookup!)
    const counted = { ...spec, stateful: { ...spec.stateful, lookup } }
    const nodes = new SteppedGroup(counted, 4, "byzantine", { peerInFlightBytesMax: 100 })
    nodes.settle()
    const a = signedBy(4, 0, "a")
    receiveAll(nodes, 2, a)
    receive(nodes, 2, 1, wanted(concatBytes(digestMessage(a), digestMessage(a))))
    for (let turn = 0; turn < 5; turn++) nodes.input(2, { kind: "turnEnd" })
    expect(lookup).toHaveBeenCalledTimes(1)
  })

  it("is ignored if the digests are unknown or malformed, or the lane is unknown", () => {
    const nodes = makeGroup()
    nodes.settle()
    const a = signedBy(4, 0, "a")
    receiveAll(nodes, 2, a)
    const name = digestMessage(a)
    for (const body of [new Uint8Array(0), name.subarray(1), new Uint8Array(32 * 100)])
      receive(nodes, 2, 1, wanted(body))
    receive(nodes, 2, 1, wanted(name, 1, "nowhere"))
    nodes.input(2, { kind: "turnEnd" })
    expect(answers(nodes)).toEqual([])
  })
})

describe("invalid use of parents", () => {
  const { lane: _, ...elsewhere } = tell
  it.each([
    ["requires a lane", graph(elsewhere)],
    ['requires an "each" handler', graph({ ...tell, each: [], agreed: ({ wait }) => wait })],
    ['requires a "lookup" function in the protocol', graph(tell, 8, false)]
  ])("%s", (why, spec) => {
    expect(() => new SteppedGroup(spec, 1, "crash")).toThrow(
      `graph/tell sets "parents", which ${why}`
    )
  })

  it("counts an exception from `lookup` and treats the parent as missing", () => {
    const spec = graph()
    const lookup = () => {
      throw new Error("no state")
    }
    const nodes = new SteppedGroup(
      { ...spec, stateful: { ...spec.stateful, lookup } },
      4,
      "byzantine"
    )
    receiveAll(nodes, 1, signedBy(3, 0, "b", signedBy(2, 0, "a")))
    expect([waiting(nodes, 1), nodes.engines.get(1)!.status.counters["handler_threw"]]).toEqual([
      1, 1
    ])
  })

  it("rejects a message as malformed if a parent digest has the wrong length", () => {
    const nodes = makeGroup()
    const body = jsonCodec.encode({ slot: 1, round: 0, text: "a", refs: [new Uint8Array(31)] })
    receive(nodes, 1, 2, { ...signedBy(2, 0, "a"), body })
    expect(nodes.engines.get(1)!.status.counters["malformed"]).toBe(1)
  })
})
