import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { bracha, jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import { withMutationCheck } from "../handlers/wrapHandlers.ts"
import type { HandlerFunction, ProtocolSpec, StatefulSpec } from "../types/protocol.ts"
import { isReferable } from "../types/protocol.ts"
import { compose, type SubprotocolSpec } from "./compose.ts"
import { CHILD_SESSION, Embedding } from "./embedding.ts"

/** A parent whose call runs `go`, and which by default replies with the first output. */
const makeParent = (
  child: Omit<SubprotocolSpec, "call">,
  go: HandlerFunction,
  onOutput: HandlerFunction = ({ key, output, reply }) => reply({ ...key, ...output }),
  stateful?: StatefulSpec
): ProtocolSpec =>
  compose(
    makeProtocol("parent", { go: ["multiparty", go] }, stateful),
    { child: { call: child.spec.methods[0]!.name, ...child } },
    { child: onOutput }
  )

const run = (spec: ProtocolSpec, size = 1, message = {}): SteppedGroup => {
  const nodes = new SteppedGroup(spec, size, "crash")
  nodes.callAll("go", message)
  nodes.settle()
  return nodes
}

/** Adds its input to a durable sum and to a volatile count on every timeout, and then replies. */
const ticker = makeProtocol(
  "ticker",
  { tick: ["multiparty", ({ message, setTimer }) => setTimer("add", 100, message.by)] },
  {
    state: () => ({ sum: 0 }),
    volatile: () => ({ count: 0 }),
    record: jsonCodec,
    evolve: (state, { by }) => void (state.sum += by),
    timers: {
      add: ({ argument: by, state, persist, update, setTimer }) => [
        persist({ by }),
        update.count(state.count + 1),
        setTimer("add", 100, by)
      ]
    },
    onTurnEnd: ({ state, calls, reply }) =>
      state.count === 2 ? reply(state, { call: calls.oldest.call }) : []
  }
)
const startTickers: HandlerFunction = ({ start }) =>
  [1, 10].map((by, slot) => start.child({ slot }, { by }))
const replyWithBoth: HandlerFunction = ({ outputs, reply, wait }) => {
  const both = [0, 1].map((slot) => outputs.child({ slot }))
  return both.includes(undefined) ? wait : reply(both)
}

describe("an instance of a subprotocol", () => {
  const tickers = { spec: ticker, key: { slot: 2 } }
  const tick = (nodes: SteppedGroup, times: number) => {
    nodes.later(100 * times + 50)
  }

  it("takes part without an input, and reports its key with its output", () => {
    const go: HandlerFunction = ({ self, start, wait }) =>
      self === 3 ? wait : start.child({ proposer: 2 }, { text: "a" })
    const nodes = run(makeParent({ spec: bracha, key: { proposer: "member" } }, go), 3)
    expect(nodes.answers()).toEqual([1, 2, 3].map((id) => `${id}: {"proposer":2,"text":"a"}`))
  })

  it("keeps its first input, even across a restart", () => {
    let by = 0
    const go: HandlerFunction = ({ start }) => start.child({ slot: 0 }, { by: ++by })
    const nodes = run(makeParent(tickers, go))
    nodes.restart(1)
    nodes.callAll("go", {})
    tick(nodes, 2)
    expect([by, ...nodes.answers()]).toEqual([2, '1: {"slot":0,"sum":2,"count":2}'])
    expect(nodes.reports(1)).toEqual([])
  })

  it.each(["log", "checkpoint"])(
    "has its own state and timers, and restores them from a %s",
    (from) => {
      const nodes = run(makeParent(tickers, startTickers, replyWithBoth))
      tick(nodes, 1)
      if (from === "checkpoint") nodes.compact(1)
      nodes.restart(1)
      nodes.callAll("go", {})
      tick(nodes, 2)
      expect(nodes.answers()).toEqual(['1: [{"sum":3,"count":2},{"sum":30,"count":2}]'])
    }
  )

  it("keeps its volatile state cheap to read under the mutation check", () => {
    const seen = new Set<unknown>()
    const stateful = {
      ...ticker.stateful,
      volatile: () => ({ count: 0, constant: {} }),
      onTurnEnd: ({ state }: any) => {
        seen.add(state.constant)
        return []
      }
    }
    const parent = makeParent({ spec: { ...ticker, stateful }, key: { slot: 2 } }, startTickers)
    tick(run(withMutationCheck(parent)), 20)
    // Views of views would be a new object after each of the 40 updates.
    expect(seen.size).toBeLessThanOrEqual(8)
  })

  it("is discarded with its parent's call", () => {
    const nodes = run(makeParent(tickers, startTickers, replyWithBoth))
    for (let index = 2; index < 10; index++) {
      tick(nodes, 2)
      nodes.callAll("go", {}, { index })
    }
    tick(nodes, 3)
    const engine = nodes.engines.get(1)!
    const [protocol] = engine.state.handlers.protocols.values()
    expect(Object.values(protocol!.state as object).flatMap(({ size }) => size ?? [])).toEqual([
      2, 2
    ])
    expect(engine.state.timers.all.size).toBe(0)
  })

  it("can have children of its own, each with its own state and timers", () => {
    const middle = makeParent(tickers, startTickers, replyWithBoth)
    const nodes = run(makeParent({ spec: middle, key: { slot: 2 } }, startTickers, replyWithBoth))
    expect([...nodes.engines.get(1)!.state.timers.all.keys()]).toContainEqual(
      expect.stringContaining("child.child.add[slot=1, slot=0]")
    )
    tick(nodes, 2)
    const inner = '[{"sum":2,"count":2},{"sum":20,"count":2}]'
    expect(nodes.answers()).toEqual([`1: [${inner},${inner}]`])
  })

  it("runs onStart before its first handler, even without an input", () => {
    const spec = makeProtocol(
      "greeter",
      {
        greet: ["multiparty", ({ forward }) => forward.hello({})],
        hello: ["phase", ({ state, reply }) => reply({ starts: state.starts })]
      },
      {
        volatile: () => ({ starts: 0 }),
        onStart: ({ state, update }) => update.starts(state.starts + 1)
      }
    )
    const go: HandlerFunction = ({ self, start }) => (self === 1 ? start.child({}, {}) : [])
    const nodes = run(makeParent({ spec, key: {} }, go), 2)
    expect(nodes.answers()).toEqual(['1: {"starts":1}', '2: {"starts":1}'])
  })

  it("runs onTurnEnd after a handler that waits", () => {
    let votes = 0
    const count: HandlerFunction = ({ wait }) => {
      votes++
      return wait
    }
    const spec = makeProtocol(
      "patient",
      { ask: ["multiparty", ({ forward }) => forward.vote({})], vote: ["phase", count] },
      { onTurnEnd: ({ calls, reply }) => (votes > 2 ? reply({}, { call: calls.oldest.call }) : []) }
    )
    const nodes = new SteppedGroup(
      makeParent({ spec, key: {} }, ({ start }) => start.child({}, {})),
      2,
      "crash"
    )
    for (const id of [1, 2]) {
      nodes.call(id, "go", {})
      nodes.later(400)
    }
    expect(nodes.answers().toSorted()).toEqual(["1: {}", "2: {}"])
  })

  it("runs its hooks as it does alone, also below another child", () => {
    const record = (depth: number) => {
      const seen: Array<string> = []
      const see = (text: string) => {
        seen.push(text)
        return []
      }
      let spec = makeProtocol(
        "hooked",
        {
          go: ["multiparty", ({ forward }) => [forward.first({}), forward.second({})]],
          first: ["phase", ({ state, update, wait }) => (state.x ? update.y(true) : wait)],
          second: ["phase", ({ update }) => update.x(true)]
        },
        {
          volatile: () => ({ x: false, y: false }),
          onStart: ({ calls }) => see(`start ${calls.count}`),
          onTurnEnd: ({ state, calls }) => (calls.count > 0 ? see(`${state.x} ${state.y}`) : [])
        }
      )
      for (let i = 0; i < depth; i++)
        spec = makeParent({ spec, key: {} }, ({ start }) => start.child({}, {}))
      run(spec).later(1_000)
      return seen
    }
    for (const depth of [0, 1, 2]) expect(record(depth)).toEqual(["start 0", "true true"])
  })

  it("outputs only the reply to its own call, for the first of two inputs in one step", () => {
    const other = { session: new Uint8Array(22).fill(1), index: 1, method: "ask" }
    const ask: HandlerFunction = ({ message, reply }) => [
      reply({}, { call: other }),
      reply(message)
    ]
    const spec = makeProtocol("echo", { ask: ["multiparty", ask] })
    const go: HandlerFunction = ({ start }) => [1, 2].map((n) => start.child({}, { n }))
    expect(run(makeParent({ spec, key: {} }, go)).answers()).toEqual(['1: {"n":1}'])
  })

  it("does not handle its input again after it has replied", () => {
    const ask: HandlerFunction = ({ persist, reply }) => [persist({}), reply({})]
    const stateful = { record: jsonCodec, lanes: { own: { rounds: "latest" } } } as const
    const spec = makeProtocol("once", { ask: ["multiparty", ask] }, stateful)
    const nodes = run(
      makeParent(
        { spec, key: {} },
        ({ start }) => start.child({}, {}),
        () => []
      )
    )
    nodes.restart(1)
    expect(nodes.logEntries(1).filter(({ kind }) => kind === "stored")).toHaveLength(1)
  })

  it("receives its default parameters, its key and its parent's parameters", () => {
    const ask: HandlerFunction = ({ parameters, reply }) => reply(parameters)
    const spec = makeProtocol(
      "p",
      { ask: ["multiparty", ask] },
      { parameters: () => ({ a: 1, b: 1 }) }
    )
    const child = {
      spec,
      key: { slot: 3 },
      parameters: (it: any, parent: any) => ({ b: it.key.slot * parent.c })
    }
    const parent = makeParent(child, ({ start }) => start.child({ slot: 2 }, {}), undefined, {
      parameters: () => ({ c: 5 })
    })
    expect(run(parent).answers()).toEqual(['1: {"slot":2,"a":1,"b":10}'])
  })

  it("draws other random numbers than its parent and its siblings", () => {
    const drawn = new Set<number>()
    const draw: HandlerFunction = ({ random }) => {
      drawn.add(random(0))
      return []
    }
    const spec = makeProtocol("dice", { roll: ["multiparty", draw] })
    const go: HandlerFunction = (context) => [draw(context), startTickers(context)].flat()
    run(makeParent({ spec, key: { slot: 2 } }, go))
    expect(drawn.size).toBe(3)
  })

  it.each([{ slot: 2 }, { slot: -1 }, { slot: 0.5 }, {}])("cannot have the key %j", (key) => {
    const nodes = run(makeParent(tickers, ({ start }) => start.child(key, {})))
    expect(nodes.reports(1).join()).toContain("invalid key for child")
  })

  it.each([
    ["an input", "child.broadcast", 0],
    ["an output", "child", 0],
    ["a key that is not a member's", "child.echo", 3]
  ])("drops a peer's message with %s", (_, phase, round) => {
    const spec = makeParent({ spec: bracha, key: { proposer: "member" } }, ({ wait }) => wait)
    const nodes = run(spec, 3)
    const [lane] = nodes.engines.get(1)!.state.sessions.table.keys()
    const [method, body] = [getMethodId(`parent/${phase}`), jsonCodec.encode({ text: "a" })]
    const at = { lane: lane!, index: 1, round, method }
    const message = { kind: "phase", sequence: 1, ackedBelow: 1, body, ...at } as const
    nodes.input(1, { kind: "message", from: 2, message })
    expect(nodes.counts(1)).toEqual({ malformed: 1 })
  })
})

describe("compose", () => {
  const withChild = (stateful: StatefulSpec, key = {}, parent?: StatefulSpec) =>
    makeParent({ spec: { ...bracha, stateful }, key }, () => [], undefined, parent)

  it.each<[StatefulSpec, SubprotocolSpec["key"], StatefulSpec, string]>([
    [{ lookup: () => undefined }, {}, {}, "declares lookup"],
    [{ lanes: { a: { window: 2, manualWatermark: true } } }, {}, {}, "a sliding lane"],
    [{}, { epoch: { lane: "a" } }, {}, "the protocol declares none"],
    [{}, {}, { lanes: { a: { window: 2 } } }, "must have one field of the form { lane }"],
    [{}, { slot: 0 }, {}, 'field "slot" of its key'],
    [{}, { a: "member", b: "member", c: "member", d: "member" }, {}, "too many keys"],
    [{ requires: { faults: "crash" } }, {}, { requires: { faults: "byzantine" } }, "requires crash"]
  ])("rejects definition %#", (child, key, parent, problem) => {
    expect(() => withChild(child, key, parent)).toThrow(problem)
  })

  it("keeps a child's signed messages from being the parents of its parent's messages", () => {
    const block = { lane: "dag", index: () => 1, parents: () => [], each: () => [] }
    const parent = makeProtocol(
      "parent",
      { block: ["phase", block] },
      { lanes: { dag: { window: 1 } } }
    )
    const spec = makeProtocol("signed", {
      ask: ["multiparty", () => []],
      vote: ["phase", () => []]
    })
    const signed = {
      ...spec,
      methods: spec.methods.map((it) => ({ ...it, signed: it.call === "phase" }))
    }
    const composed = compose(
      parent,
      { child: { spec: signed, call: "ask", key: { at: { lane: "dag" } } } },
      {}
    )
    expect(composed.methods.filter((it) => isReferable(it, composed))).toEqual([])
  })

  it("gives the parent its child's requirements", () => {
    const child = { requires: { nodesMin: (f: number) => 5 * f + 1 }, quorums: { big: () => 3 } }
    const { requires, quorums } = withChild(child, {}, { requires: { nodesMin: () => 7 } })
      .stateful!
    expect([1, 2].map(requires!.nodesMin!)).toEqual([7, 11])
    expect(Object.keys(quorums!)).toEqual(["child.big"])
    const listing = { requires: { listedClients: true } }
    expect(withChild(listing).stateful).toMatchObject(listing)
    expect(withChild({ requires: { listedClients: false } }, {}, listing).stateful).toMatchObject(
      listing
    )
  })
})

describe("Embedding", () => {
  const system = makeQuorumSystem([2, 5, 9], "crash")
  const fields = { epoch: { lane: "epochs" }, proposer: "member", attempt: 3 } as const
  const embedding = new Embedding(makeProtocol("parent", {}), "child", bracha, fields)
  const keys = fc.record({
    epoch: fc.integer({ min: 1, max: 2 }),
    proposer: fc.constantFrom(...system.members),
    attempt: fc.nat(2)
  })
  const own = { lane: encodeLane(CHILD_SESSION), index: 1, method: getMethodId("rb/echo") }

  it("returns a proof only to the instance that made it", async () => {
    const property = fc.property(keys, keys, fc.nat(200), (key, other, round) => {
      const [at, otherAt] = [key, other].map((it) => embedding.find(it, system, undefined))
      const proof = embedding.toParentProof(at!, { ...own, round })
      const isSame = JSON.stringify(key) === JSON.stringify(other)
      expect(embedding.getKey({ ...proof, lane: "epochs" }, system)).toEqual(key)
      expect(embedding.toChildProof(otherAt!, proof)).toEqual(
        isSame ? { ...own, round } : undefined
      )
    })
    await fc.assert(property, { seed: 1, numRuns: 500 })
  })

  it.each([{ index: 2 }, { lane: encodeLane("other") }, { round: 0.5 }, { round: -1 }])(
    "invalidates a proof with %j, which the child could not have made",
    (change) => {
      const at = embedding.find({ epoch: 1, proposer: 5, attempt: 1 }, system, undefined)
      expect(embedding.toParentProof(at, { ...own, round: 0, ...change }).method).toBe(0)
    }
  )
})
