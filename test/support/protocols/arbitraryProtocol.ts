/**
 * A protocol for fuzzing the engine. Each message selects its handler's result, so random messages
 * exercise the directives as well as invalid return values.
 */

import { ReplyCache } from "../../../src/server/engine/replication/replyCache.ts"
import type { Codec, ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { Table } from "../../../src/state/Table.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import {
  bracha,
  jsonCodec,
  latin1Bytes,
  makeProtocol,
  makeSession
} from "../stepped/jsonProtocol.ts"

/** Returns directives, an invalid value or an Effect, or throws, depending on the message. */
const anything = (c: any): unknown => {
  const message = c.message ?? c.votes?.message
  switch (message.text) {
    case "throw":
      throw new Error("thrown")
    case "effect":
      return { effect: true }
    case "junk":
      return message.junk
    case "reply":
      return { kind: "reply", message: { text: "r" } }
    case "replyTo":
      return { kind: "reply", message: { text: "r" }, call: message.call }
    case "refuse":
      return { kind: "refuse", code: "resource_exhausted" }
    case "fail":
      return { kind: "fail", code: "invalid_argument", detail: message.junk }
    case "apply":
      return { kind: "apply", items: makeItems(message.slot) }
    case "tentative":
      return { kind: "apply", items: [{ command: {}, call: message.call }], tentative: true }
    case "applyJunk":
      // An empty item list would be a valid decision, so replace it with an invalid value.
      return { kind: "apply", items: message.junk?.length === 0 ? 1 : message.junk }
    case "fetch":
      return { kind: "fetch", ...makeWanted(message.slot) }
    case "read":
      return { kind: "read", query: 1, call: message.call, index: message.junk }
    case "replyAndForward":
      return [{ kind: "reply", message: {} }, c.forward?.each?.(message) ?? []].flat()
    case "count":
      return { kind: "countVotes", proof: makeProof(message) }
    case "admit":
      return { kind: "admit", request: makeAdmittedRequest(message) }
    case "store":
      return [
        { kind: "persist", record: { n: 1 } },
        { kind: "update", field: "junk", value: message.junk }
      ]
    case "refuseOdd":
      return { kind: "refuse", code: message.junk, node: message.slot }
    case "setLowWatermark":
      return { kind: "setLowWatermark", lane: "high", index: message.slot }
    case "arm":
      return { kind: "setTimer", timer: "t", ms: message.slot }
    default:
      return message.to === undefined
        ? []
        : { kind: "forward", method: message.to, message, to: message.whom ?? "all" }
  }
}
/** Derives a slot's commands from its index, so that all nodes decide the same commands. */
const makeItems = (slot: number): ReadonlyArray<object> => [
  { command: { slot } },
  {
    command: {},
    call: {
      session: latin1Bytes(SESSIONS[slot % 12] ?? "short"),
      index: 1 + (slot % 3),
      method: "multi"
    }
  }
]
const makeWanted = (index: number) => ({ index, digest: new Uint8Array(32), length: 1, from: 2 })
/** The results of state transfers. */
export const STATES = [
  encodeState([0, new ReplyCache().data, {}]),
  encodeState([7, new ReplyCache().data, { a: new Table() }]),
  encodeState([0, "no reply cache", {}]),
  latin1Bytes("no state")
]
const at = (message: any) => ({
  lane: latin1Bytes(message.lane ?? "slots"),
  index: message.slot
})
const makeProof = (message: any): object => {
  const method = getMethodId(`w/${message.to ?? "slot"}`)
  const body = jsonCodec.encode({ ...message, text: "a" })
  const signature = new Uint8Array(64)
  const votes = [2, 3, 3, 9].map((author) => ({ author, signature }))
  return { ...at(message), method, round: message.round, body, votes }
}
const makeAdmittedRequest = (message: any): object => ({
  session: latin1Bytes(SESSIONS[message.round] ?? ""),
  index: message.slot,
  method: getMethodId("w/multi"),
  body: jsonCodec.encode({ ...message, text: "admit" }),
  clientKey: new Uint8Array(32),
  nonce: new Uint8Array(16),
  signature: new Uint8Array(64)
})
/** A codec that throws on some inputs, both when decoding and when encoding. */
const brittle: Codec = {
  encode: (message: any) => {
    if (message.text === "unwritable") throw new Error("unwritable")
    return jsonCodec.encode(message)
  },
  decode: (bytes) => {
    const message = jsonCodec.decode(bytes)
    if (typeof message !== "object" || message === null) throw new Error("no message")
    return message
  }
}
const lane = { lane: "slots", index: (m: any) => m.slot, round: (m: any) => m.round ?? 0 }
const wild: ProtocolSpec = makeProtocol(
  "w",
  {
    multi: ["multiparty", anything],
    rpc: ["rpc", anything],
    quorum: ["quorum", anything],
    uni: ["unicast", anything],
    each: ["phase", anything],
    tally: ["phase", { agreeOn: (m) => m.value.of, agreed: anything }],
    slot: ["phase", { ...lane, each: anything }],
    learn: ["phase", { ...lane, agreed: { oneCorrect: anything }, heard: anything }],
    high: ["phase", { ...lane, lane: "high", each: anything, agreed: anything }],
    view: ["phase", { ...lane, lane: "views", heard: { oneCorrect: anything } }]
  },
  {
    state: () => ({ n: 0 }),
    volatile: () => ({ junk: undefined }),
    record: jsonCodec,
    evolve: (state, record) => (state.n += record.n ?? 0),
    lanes: {
      slots: { window: 3, rounds: 2 },
      high: { window: 3, rounds: "latest", manualWatermark: true },
      views: { rounds: "latest" }
    },
    timers: {
      t: ({ forward, setTimer, lanes }) => [
        forward.high({ slot: lanes.high.own }),
        setTimer("t", 1)
      ]
    },
    onTurnEnd: ({ forward, state }) => forward.view({ slot: 1, round: state.n }),
    onStart: ({ lanes, forward }) => forward.view({ slot: 1, round: lanes.slots.applied }),
    onLagging: ({ lane, own, lanes, state, fetch, setLowWatermark }) =>
      lane === "high"
        ? setLowWatermark(lane, own)
        : fetch(makeWanted(lanes.slots.lowWatermark + state.n)),
    onSnapshotInstalled: ({ index, forward }) => forward.view({ slot: 1, round: index }),
    stateMachine: {
      command: jsonCodec,
      reconfigurable: true,
      tentative: true,
      initial: () => ({}),
      apply: () => ({ text: "applied" }),
      read: () => ({ text: "read" })
    }
  }
)
const SIGNED = ["multi", "slot", "view", "each"]
const withBrittle = (spec: ProtocolSpec): ProtocolSpec => ({
  ...spec,
  methods: spec.methods.map((method) => ({
    ...method,
    input: brittle,
    output: brittle,
    signed: SIGNED.includes(method.name)
  }))
})
export const PROTOCOLS = [bracha, withBrittle(wild)]
export const METHODS = PROTOCOLS.flatMap((p) => p.methods)
/** `SESSIONS` spans three periods of this length, so that the oldest sessions are evicted. */
export const PERIOD_MS = 12_000
export const SESSIONS = [0, 1, 2].flatMap((period) =>
  [1, 2, 3, 4].map((n) => makeSession(n, period * PERIOD_MS + n))
)
export const TEXTS =
  `a throw effect junk reply replyTo refuse refuseOdd fail apply tentative applyJunk
  fetch read replyAndForward count admit store unwritable setLowWatermark arm`.split(/\s+/)
export const PHASES = ["echo", "ready", "each", "tally", "slot", "learn", "high", "view", "nope"]
