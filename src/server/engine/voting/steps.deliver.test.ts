import { describe, expect, it } from "vitest"
import { scaleSeeds } from "../../../../test/support/seeds.ts"
import {
  bracha,
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { simulate } from "../../../testing/internal.ts"
import type { Delivery, ProtocolSpec } from "../types/protocol.ts"

type To = (message: { readonly text: string }, delivery: Delivery) => void

/** Builds a reliable broadcast that delivers on each node instead of replying explicitly. */
const broadcast = (to: To = () => {}): ProtocolSpec => ({
  ...bracha,
  methods: bracha.methods.map((method) =>
    method.name !== "ready"
      ? method
      : {
          ...method,
          handler: {
            agreeOn: (m) => m.text,
            agreed: {
              oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
              quorum: ({ votes, forward, deliver }) => [
                deliver({ text: votes.value }),
                forward.ready({ text: votes.value })
              ]
            }
          }
        }
  ),
  stateful: { deliver: { message: jsonCodec, to } }
})

/** Builds a protocol with a lane of notices. A node delivers each notice once its votes agree. */
const notices = (to: To = () => {}, more: ProtocolSpec["stateful"] = {}): ProtocolSpec =>
  makeProtocol(
    "ntc",
    {
      post: ["multiparty", ({ message, forward }) => forward.notify(message)],
      notify: [
        "phase",
        {
          lane: "notes",
          index: (m) => m.note,
          agreed: ({ votes, deliver, reply, apply, call }) =>
            votes.value.text === "apply"
              ? apply(votes.value)
              : votes.value.text === "twice"
                ? [deliver(votes.value), deliver(votes.value)]
                : votes.value.text === "call"
                  ? reply({ ok: call === undefined }, { call: votes.value.call })
                  : deliver(votes.value)
        }
      ]
    },
    { lanes: { notes: { window: 4 } }, deliver: { message: jsonCodec, to }, ...more }
  )
const post = (note: number, text = `n${note}`) =>
  makeRequest("ntc", "post", { note, text }, { index: note })
const delivered = (nodes: SteppedGroup, id: number) =>
  nodes.outputs.flatMap(({ from, output }) =>
    from === id && output.kind === "deliver"
      ? [`${output.delivered.index} ${(jsonCodec.decode(output.delivered.body) as any).text}`]
      : []
  )
const poisoned = (nodes: SteppedGroup) =>
  nodes.outputs.flatMap(({ output }) => (output.kind === "report" ? [output.detail] : []))

describe("deliver in a session", () => {
  it("is logged once, after the other directives, and ends the call with an empty reply", () => {
    const nodes = new SteppedGroup(broadcast(), 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }))
    nodes.settle()
    expect(nodes.answers()).toEqual(nodes.ids.map((id) => `${id}: `))
    for (const id of nodes.ids) {
      expect(delivered(nodes, id)).toEqual(["1 a"])
      expect(nodes.logged(id)).toEqual(["phase", "phase", "delivered", "final"])
    }
    expect(nodes.engines.get(1)!.status.size()["instances"]).toBe(0)
  })

  it("uses a reply from the same step as the call's result", () => {
    const spec = makeProtocol(
      "both",
      {
        ask: ["multiparty", ({ message, forward }) => forward.notify(message)],
        notify: ["phase", ({ message, deliver, reply }) => [reply({ ok: 1 }), deliver(message)]]
      },
      { deliver: { message: jsonCodec, to: () => {} } }
    )
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, makeRequest("both", "ask", { text: "a" }))
    expect(nodes.answers()).toEqual(['1: {"ok":1}'])
    expect(delivered(nodes, 1)).toEqual(["1 a"])
  })

  it("identifies its call and is redelivered identically after a restart", () => {
    const nodes = new SteppedGroup(broadcast(), 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }))
    nodes.settle()
    const before = nodes.outputs.filter(
      ({ from, output }) => from === 1 && output.kind === "deliver"
    )
    nodes.outputs.length = 0
    nodes.boot(1)
    const after = nodes.outputs.filter(({ output }) => output.kind === "deliver")
    expect(after).toEqual(before)
    expect(after).toMatchObject([
      { output: { delivered: { lane: makeSession(1), index: 1, call: "broadcast" } } }
    ])
  })
})

describe("deliver in a lane", () => {
  it("finishes indexes in any order and advances the low watermark up to the first gap", () => {
    const nodes = new SteppedGroup(notices(), 1, "crash", { windowCalls: 16 })
    for (const note of [3, 2, 4]) nodes.call(1, post(note))
    expect(delivered(nodes, 1)).toEqual(["3 n3", "2 n2", "4 n4"])
    nodes.call(1, post(5))
    // The window is full, so the client must retry later.
    expect(nodes.replies.at(-1)!.reply).toMatchObject({ index: 5, code: "resource_exhausted" })
    nodes.call(1, post(1))
    nodes.call(1, makeRequest("ntc", "post", { note: 8, text: "n8" }, { index: 6 }))
    expect(delivered(nodes, 1)).toEqual(["3 n3", "2 n2", "4 n4", "1 n1", "8 n8"])
  })

  it("preserves finished indexes and the gaps between them across a restart", () => {
    const nodes = new SteppedGroup(notices(), 1, "crash", { windowCalls: 16 })
    for (const note of [3, 1]) nodes.call(1, post(note))
    nodes.outputs.length = 0
    nodes.boot(1)
    expect(delivered(nodes, 1)).toEqual(["3 n3", "1 n1"])
    nodes.outputs.length = 0
    nodes.call(1, makeRequest("ntc", "post", { note: 3, text: "other" }, { index: 7 }))
    nodes.call(1, makeRequest("ntc", "post", { note: 5, text: "n5" }, { index: 5 }))
    nodes.call(1, makeRequest("ntc", "post", { note: 6, text: "n6" }, { index: 6 }))
    expect(delivered(nodes, 1)).toEqual(["5 n5"])
    expect(nodes.replies.at(-1)!.reply).toMatchObject({ index: 6, code: "resource_exhausted" })
  })

  it("lets a partitioned node catch up on indexes that finished out of order", () => {
    const nodes = new SteppedGroup(notices(), 3, "crash", { windowCalls: 64 })
    for (const id of [1, 2]) nodes.cut(id, 3)
    for (let note = 1; note <= 40; note += 2) {
      for (const id of [1, 2]) nodes.call(id, post(note + 1))
      nodes.settle()
      for (const id of [1, 2]) nodes.call(id, post(note))
      nodes.settle()
    }
    expect(delivered(nodes, 3)).toEqual([])
    for (const id of [1, 2]) nodes.link(id, 3)
    nodes.settle()
    const sorted = (id: number) => [...delivered(nodes, id)].sort()
    expect(sorted(3)).toHaveLength(40)
    expect(sorted(3)).toEqual(sorted(1))
  })

  it("poisons only the affected index when a handler misuses it", () => {
    const stateMachine = {
      command: jsonCodec,
      lane: "slots",
      initial: () => 0,
      apply: () => undefined
    }
    const lanes = { notes: { window: 4 }, slots: { window: 4 } }
    const nodes = new SteppedGroup(
      notices(() => {}, { stateMachine, lanes }),
      1,
      "crash",
      { windowCalls: 16 }
    )
    nodes.call(1, post(1, "twice"))
    nodes.call(1, post(2))
    nodes.call(1, post(3, "apply"))
    expect(poisoned(nodes)).toEqual([
      "ntc/notify finished its instance twice; to apply several commands, pass a list to one apply",
      `ntc/notify returned apply without an index outside the state machine's lane "slots"; ` +
        "pass { index }"
    ])
    expect(delivered(nodes, 1)).toEqual(["2 n2"])
    // A poisoned index counts as finished, even after a restart, so the window moves past it.
    for (const note of [4, 5, 6]) nodes.call(1, post(note))
    expect(delivered(nodes, 1)).toEqual(["2 n2", "4 n4", "5 n5", "6 n6"])
    nodes.boot(1)
    for (const note of [7, 8, 9, 10, 11]) nodes.call(1, post(note))
    expect(delivered(nodes, 1).slice(-5)).toEqual(["7 n7", "8 n8", "9 n9", "10 n10", "11 n11"])
    const none = new SteppedGroup(
      notices(() => {}, { deliver: undefined! }),
      1,
      "crash"
    )
    none.call(1, post(1))
    expect(poisoned(none)).toEqual([
      'ntc/notify returned deliver, but the protocol does not declare "deliver"'
    ])
  })
})

describe("deliver in the simulator", () => {
  const options = (spec: ProtocolSpec, texts: ReadonlyArray<string>) => ({
    spec,
    nodes: 4,
    byzantine: 1,
    model: "byzantine" as const,
    choices: texts.map((text) => ({ method: spec.methods[0]!, body: jsonCodec.encode({ text }) })),
    faults: "all" as const,
    crash: true,
    guarantees: { totality: true, quorums: true }
  })

  it("delivers the same message at least once on every correct node", () => {
    let count = 0
    for (let seed = 1; seed <= scaleSeeds(8); seed++) {
      const deliveries = new Map<string, Map<number, string>>()
      const to: To = ({ text }, { self, lane, index, call }) => {
        const { key } = call as { readonly key: string }
        expect(key).toBe(`${lane}/${index}`)
        const texts = deliveries.get(key) ?? new Map<number, string>()
        deliveries.set(key, texts)
        if (texts.has(self)) expect(texts.get(self)).toBe(text)
        texts.set(self, text)
      }
      const run = simulate({ ...options(broadcast(to), ["a", "b"]), seed })
      expect(run.failure).toBeUndefined()
      for (const texts of deliveries.values()) {
        const correct = run.correct.map((node) => texts.get(node))
        expect(new Set(correct).size).toBe(1)
        count++
      }
    }
    expect(count).toBeGreaterThan(scaleSeeds(100))
  })
})
