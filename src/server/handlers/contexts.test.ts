/** What compiles works: a handler may take its context apart in every way. */
import { describe, expect, it } from "vitest"
import { logged } from "../../../test/support/engineHelpers.ts"
import { json, type Methods, Nodes, protocolOf, request } from "../../../test/support/engines.ts"

const methods: Methods = {
  ask: ["multiparty", ({ message, ...rest }) => rest.forward.each(message)],
  each: [
    "phase",
    {
      lane: "slots",
      index: () => 1,
      each: ({ message, ...rest }) => [rest.store({ each: rest.author }), rest.forward.all(message)]
    }
  ],
  all: [
    "phase",
    {
      lane: "slots",
      index: () => 1,
      each: ({ votes: { agreed, value }, ...rest }) =>
        agreed(rest.system.all) ? rest.store({ all: value.text, before: rest.state.count }) : []
    }
  ]
}

describe("the rest of a context", () => {
  it("has all that handlers of calls, phases and hooks may use", () => {
    const nodes = new Nodes(
      protocolOf("parts", methods, {
        state: () => ({ count: 0 }),
        record: json,
        evolve: (state) => void state.count++,
        lanes: { slots: { window: 4 } },
        booted: ({ self, ...rest }) => rest.store({ booted: self })
      }),
      3,
      "crash"
    )
    nodes.call(2, request("parts", "ask", { text: "a" }))
    nodes.settle()
    for (const id of nodes.ids) {
      expect(logged(nodes, id, "stored").map(({ body }) => json.decode(body))).toEqual([
        { booted: id },
        { each: 2 },
        { all: "a", before: 2 }
      ])
    }
  })
})

describe("the same message to one member after the other", () => {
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
        each: ({ message, author, store }) => store({ author, text: message.text })
      }
    ]
  }
  const spec = protocolOf("each", each, {
    state: () => ({}),
    record: json,
    evolve: () => {},
    lanes: { slots: { window: 4 } }
  })
  const seen = (nodes: Nodes, id: number) =>
    logged(nodes, id, "stored").map(({ body }) => json.decode(body))

  it("reaches all of them, once", () => {
    const nodes = new Nodes(spec, 3, "crash")
    nodes.call(1, request("each", "ask", { text: "a" }))
    nodes.settle()
    for (const id of nodes.ids) expect(seen(nodes, id)).toEqual([{ author: 1, text: "a" }])
  })

  it("is refused by name where one step has two values for it", () => {
    const two = protocolOf("two", {
      ask: ["multiparty", ({ forward }) => ["a", "b"].map((text) => forward.echo({ text }))],
      echo: ["phase", ({ message, reply }) => reply(message)]
    })
    const nodes = new Nodes(two, 1, "crash")
    nodes.call(1, request("two", "ask", {}))
    expect(nodes.replies[0]!.reply.detail).toBe("two/ask forwards two values to echo in one round")
  })

  it("also after a restart, and never another value", () => {
    const nodes = new Nodes(spec, 3, "crash")
    for (const [i, message] of [{ to: [2] }, { to: [2, 3] }, { text: "b" }].entries()) {
      nodes.call(1, request("each", "ask", { text: "a", ...message }, { index: i + 1 }))
      nodes.boot(1)
    }
    for (const id of [2, 3]) nodes.cut(1, id)
    for (const id of [2, 3]) nodes.link(1, id)
    nodes.settle()
    expect(nodes.ids.map((id) => seen(nodes, id).length)).toEqual([0, 1, 1])
    expect(nodes.engines.get(1)!.size()["sent"]).toBe(2)
  })
})
