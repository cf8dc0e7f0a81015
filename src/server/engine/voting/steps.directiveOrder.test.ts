/**
 * The order of the directives in a list must not matter, unless that order is part of their
 * meaning. In particular, no order may silently lose a message, a reply or a record.
 */

import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import { EngineStatus } from "../status.ts"

const call = { session: encodeLane(makeSession(1)), index: 1, method: "ask" }
const other = { ...call, index: 2 }
const signed = {
  lane: encodeLane("slots"),
  index: 5,
  method: getMethodId("all/vote"),
  round: 0,
  author: 2,
  body: jsonCodec.encode({ slot: 5 }),
  signature: new Uint8Array(64)
}
const echoed = { slot: 1, text: "echo" }

type Make = (say: any) => object
/**
 * Directives that are valid in any instance: in a session, the state machine's lane or another
 * lane.
 */
const COMMON: { readonly [name: string]: Make } = {
  forward: ({ forward }) => forward.echo(echoed, { to: "others" }),
  "forward to itself": ({ forward }) => forward.vote({ slot: 2 }),
  reply: ({ reply }) => reply({ ok: 1 }, { call }),
  "reply to another call": ({ reply }) => reply({ ok: 2 }, { call: other }),
  tentative: ({ reply }) => reply.tentative({ ok: 0 }, { call }),
  store: ({ persist }) => persist({ stored: 1 }),
  set: ({ update }) => update.noted(1),
  count: ({ countVotes }) => countVotes(signed),
  read: ({ read }) => read("r", { call: other, index: 1 }),
  arm: ({ setTimer }) => setTimer("retry", 50),
  mark: ({ setLowWatermark }) => setLowWatermark("marked", 3),
  "forward below the mark": ({ forward }) => forward.mark({ slot: 2 }, { to: "others" })
}
const IN: { readonly [method: string]: { readonly [name: string]: Make } } = {
  inSession: {
    reply: ({ reply }) => reply({ ok: 1 }),
    "forward in the session": ({ forward }) => forward.next({ text: "n" }, { to: "others" }),
    fail: ({ fail }) => fail("invalid_argument", "no")
  },
  inSlot: {
    apply: ({ apply }) => apply({ add: 1 }),
    "apply for a call": ({ apply }) => apply({ add: 1 }, { call })
  },
  inNote: {
    "forward in the lane": ({ forward }) => forward.noted({ slot: 1, text: "n" }, { to: "others" })
  }
}

/** Pairs whose order matters by design: of two explicit replies to one call, the first wins. */
const ORDER_DEPENDENT = ["reply, apply for a call"]

/** Executes the directives and returns their observable effects, sorted to ignore ordering. */
const collectEffects = (method: string, makes: ReadonlyArray<Make>) => {
  const at = (lane: string) => ({ lane, index: (m: any) => m.slot })
  const run = (say: any) => makes.map((make) => make(say))
  const spec = makeProtocol(
    "all",
    {
      ask: [
        "multiparty",
        ({ message, forward, wait }) => (message.first ? forward[method]({ slot: 1 }) : wait)
      ],
      inSession: ["phase", run],
      next: ["phase", ({ wait }) => wait],
      inSlot: ["phase", { ...at("slots"), each: run }],
      vote: [
        "phase",
        { ...at("slots"), each: ({ message, update }) => update.voted(message.slot) }
      ],
      echo: ["phase", { ...at("slots"), each: ({ wait }) => wait }],
      inNote: ["phase", { ...at("notes"), each: run }],
      noted: ["phase", { ...at("notes"), each: ({ wait }) => wait }],
      mark: ["phase", { ...at("marked"), each: ({ wait }) => wait }]
    },
    {
      state: () => ({ stored: 0 }),
      volatile: () => ({ noted: 0, voted: 0 }),
      record: jsonCodec,
      evolve: (state, record) => void Object.assign(state, record),
      lanes: {
        slots: { window: 4 },
        notes: { window: 4 },
        marked: { window: 4, manualWatermark: true }
      },
      timers: { retry: ({ wait }) => wait },
      stateMachine: {
        command: jsonCodec,
        initial: () => ({ sum: 0 }),
        apply: (state, { add }) => ({ sum: (state.sum += add) }),
        read: ({ sum }) => ({ sum })
      }
    }
  )
  const methods = spec.methods.map((one) => ({ ...one, signed: one.name === "vote" }))
  const nodes = new SteppedGroup({ ...spec, methods }, 2, "crash")
  nodes.call(1, makeRequest("all", "ask", {}, { index: 2 }))
  nodes.outputs.length = 0
  nodes.call(1, makeRequest("all", "ask", { first: true }))
  const { state } = nodes.engines.get(1)!
  const told = nodes.outputs.some(({ output: { kind } }) => kind === "report" || kind === "halt")
  const effects = nodes.outputs.flatMap(
    ({ output }): ReadonlyArray<object> =>
      output.kind === "store"
        ? output.record.entries.map((entry) => ({ ...entry, sequence: 0 }))
        : [output]
  )
  const size = { ...new EngineStatus(state).size(), sentBytes: 0 }
  const [protocol] = state.handlers.protocols.values()
  const all = [...effects, ...Object.entries(protocol!.state as object), size, state.timers.dueMs]
  return { told, effects: all.map((one) => JSON.stringify(one)).sort() }
}

describe("any two directives either commute or report an error in both orders", () => {
  for (const [method, own] of Object.entries(IN)) {
    const makes = Object.entries({ ...COMMON, ...own })
    const pairs = makes.flatMap(([a, first], i) =>
      makes.slice(i + 1).map(([b, second]) => [a, b, first, second] as const)
    )
    it(method, () => {
      const differ = pairs.filter(([, , first, second]) => {
        const [one, two] = [
          collectEffects(method, [first, second]),
          collectEffects(method, [second, first])
        ]
        return !(one.told && two.told) && String(one.effects) !== String(two.effects)
      })
      const names = differ.map(([a, b]) => `${a}, ${b}`)
      expect(names.filter((name) => !ORDER_DEPENDENT.includes(name))).toEqual([])
    })
  }
})
