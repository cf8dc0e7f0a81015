/** Any way of destructuring a handler context that type-checks must also work at run time. */
import { describe, expect, it } from "vitest"
import { getLogEntries } from "../../../../test/support/stepped/engineHelpers.ts"
import {
  jsonCodec,
  type Methods,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const methods: Methods = {
  ask: ["multiparty", ({ message, ...rest }) => rest.forward.each(message)],
  each: [
    "phase",
    {
      lane: "slots",
      index: () => 1,
      each: ({ message, ...rest }) => [
        rest.persist({ each: rest.author }),
        rest.forward.all(message)
      ]
    }
  ],
  all: [
    "phase",
    {
      lane: "slots",
      index: () => 1,
      each: ({ votes: { agreed, value }, ...rest }) =>
        agreed(rest.system.all) ? rest.persist({ all: value.text, before: rest.state.count }) : []
    }
  ]
}

describe("rest destructuring of a handler context", () => {
  it("preserves the properties of call, phase and hook contexts", () => {
    const nodes = new SteppedGroup(
      makeProtocol("parts", methods, {
        state: () => ({ count: 0 }),
        record: jsonCodec,
        evolve: (state) => void state.count++,
        lanes: { slots: { window: 4 } },
        onStart: ({ self, ...rest }) => rest.persist({ booted: self })
      }),
      3,
      "crash"
    )
    nodes.call(2, makeRequest("parts", "ask", { text: "a" }))
    nodes.settle()
    for (const id of nodes.ids) {
      expect(getLogEntries(nodes, id, "stored").map(({ body }) => jsonCodec.decode(body))).toEqual([
        { booted: id },
        { each: 2 },
        { all: "a", before: 2 }
      ])
    }
  })
})

describe("forwarding one message to members individually", () => {
  const each: Methods = {
    ask: [
      "multiparty",
      ({ message, system, forward }) =>
        (message.to ?? system.members).map((to: number) =>
          forward.each({ text: message.text }, { to })
        )
    ],
    each: [
      "phase",
      {
        lane: "slots",
        index: () => 1,
        each: ({ message, author, persist }) => persist({ author, text: message.text })
      }
    ]
  }
  const spec = makeProtocol("each", each, {
    state: () => ({}),
    record: jsonCodec,
    evolve: () => {},
    lanes: { slots: { window: 4 } }
  })
  const seen = (nodes: SteppedGroup, id: number) =>
    getLogEntries(nodes, id, "stored").map(({ body }) => jsonCodec.decode(body))

  it("delivers the message to each member once", () => {
    const nodes = new SteppedGroup(spec, 3, "crash")
    nodes.call(1, makeRequest("each", "ask", { text: "a" }))
    nodes.settle()
    for (const id of nodes.ids) expect(seen(nodes, id)).toEqual([{ author: 1, text: "a" }])
  })

  it("fails and names the phase if one step forwards two different values", () => {
    const two = makeProtocol("two", {
      ask: ["multiparty", ({ forward }) => ["a", "b"].map((text) => forward.echo({ text }))],
      echo: ["phase", ({ message, reply }) => reply(message)]
    })
    const nodes = new SteppedGroup(two, 1, "crash")
    nodes.call(1, makeRequest("two", "ask", {}))
    expect(nodes.replies[0]!.reply.detail).toBe(
      "two/ask forwarded two different values to echo in the same round; " +
        "forward only once, or use a new round for each value"
    )
  })

  it("adds recipients after a restart but never sends a different value", () => {
    const nodes = new SteppedGroup(spec, 3, "crash")
    for (const [i, message] of [{ to: [2] }, { to: [2, 3] }, { text: "b" }].entries()) {
      nodes.call(1, makeRequest("each", "ask", { text: "a", ...message }, { index: i + 1 }))
      nodes.boot(1)
    }
    for (const id of [2, 3]) nodes.cut(1, id)
    for (const id of [2, 3]) nodes.link(1, id)
    nodes.settle()
    expect(nodes.ids.map((id) => seen(nodes, id).length)).toEqual([0, 1, 1])
    expect(nodes.engines.get(1)!.status.size()["sent"]).toBe(2)
  })
})

describe("the messages that `seen` lists", () => {
  const protocol = makeProtocol("lists", {
    tell: ["multiparty", ({ self, forward }) => forward.first({ odd: self % 2, self })],
    first: [
      "phase",
      { agreeOn: (m) => m.odd, each: ({ self, forward }) => (self === 1 ? forward.second({}) : []) }
    ],
    second: [
      "phase",
      {
        each: ({ self, seen, reply, wait }) => {
          if (self !== 1) return []
          const { all, for: votesFor } = seen("first")
          if (all.length < 3) return wait
          const [odd, none] = [votesFor(1).matching, votesFor(7).matching]
          return reply({ all, odd, none, unused: seen("first", 1).all })
        }
      }
    ]
  })
  const all = [1, 2, 3].map((from) => ({ from, message: { odd: from % 2, self: from } }))
  const expected = { all, odd: [all[0], all[2]], none: [], unused: [] }

  it.each([false, true])("have their authors and are sorted by ID (restart: %s)", (restarts) => {
    const nodes = new SteppedGroup(protocol, 3, "crash")
    for (const id of [3, 1]) nodes.call(id, "tell", {})
    nodes.settle()
    expect(nodes.answers()).toEqual([])
    if (restarts) {
      nodes.restart(1)
      nodes.reconnect(1)
      nodes.call(1, "tell", {})
    }
    nodes.call(2, "tell", {})
    nodes.settle()
    expect(nodes.answers()).toEqual([`1: ${JSON.stringify(expected)}`])
  })
})
