/**
 * An exception between the updates of two related fields must never leave the state half-written.
 * Handlers cannot cause that, because they only return records for `evolve` to apply. If `evolve`
 * itself throws, the node halts.
 */
import { describe, expect, it } from "vitest"
import { withMutationCheck } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec, StatefulSpec } from "../../../src/server/engine/types/protocol.ts"
import type { WalRecord } from "../../../src/server/engine/types/walRecord.ts"
import { decodeState } from "../../../src/state/stateCodec.ts"
import {
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"
import { WalGroup } from "../../support/stepped/walGroup.ts"

interface Pair {
  left: number
  right: number
}
/** Writes both fields. If `how` is set, the write fails partway through in that manner. */
const writeBoth = (context: any, { to, how }: { to: number; how?: string }): unknown => {
  if (how === "write") context.state.left = to
  const left = how === "set" ? context.update.touched(true) : context.persist({ left: to })
  if (how === "throw" || how === "set") throw new Error("between the two")
  if (how === "mistake") return [left, { kind: "persist" }, context.forward.nobody?.() ?? null]
  if (how === "effect") return { effect: () => ({ failure: "between the two" }) }
  return [left, context.persist({ right: to })]
}

const stateful: StatefulSpec = {
  state: (): Pair => ({ left: 0, right: 0 }),
  record: jsonCodec,
  evolve: (state: Pair, { left, right, bad }) => {
    if (left !== undefined) state.left = left
    if (bad === true) throw new Error("between the two")
    if (right !== undefined) state.right = right
  },
  lanes: { slots: { window: 64 } },
  timers: { late: (it: any) => writeBoth(it, { to: 7, how: "throw" }) as never }
}

const application = (throws: boolean) => ({
  lane: "slots",
  command: jsonCodec,
  initial: (): Pair => ({ left: 0, right: 0 }),
  apply: (state: Pair, { to }: { to: number }) => {
    state.left += to
    if (throws) throw new Error("between the two")
    state.right += to
  }
})

/** Returns a protocol in which every kind of handler writes both fields as its message says. */
const pairs = (more: StatefulSpec = {}): ProtocolSpec =>
  makeProtocol(
    "p",
    {
      entry: ["multiparty", (it) => writeBoth(it, it.message) as never],
      run: ["multiparty", ({ message, forward }) => forward[message.phase](message)],
      arm: ["multiparty", ({ setTimer }) => setTimer("late", 5)],
      each: [
        "phase",
        { lane: "slots", index: (m) => m.slot, each: (it) => writeBoth(it, it.message) as never }
      ],
      quorum: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          each: (it) => writeBoth(it, it.votes.value) as never
        }
      ],
      decide: [
        "phase",
        { lane: "slots", index: (m) => m.slot, each: ({ message, apply }) => apply(message) }
      ],
      raw: ["rpc", ({ message, persist }) => persist(message.record)],
      read: ["rpc", ({ state, reply }) => reply({ left: state.left, right: state.right })]
    },
    { ...stateful, ...more }
  )

class SingleNode extends SteppedGroup {
  private calls = 0

  constructor(spec = pairs({ volatile: () => ({ touched: false }) })) {
    super(spec, 1, "crash")
  }
  ask(method: string, message: object): void {
    this.call(1, method, message, { index: ++this.calls })
  }
  /** Returns the state that handlers see, and the state that a restart would recover. */
  states(): ReadonlyArray<unknown> {
    this.ask("read", {})
    return [jsonCodec.decode(this.takeReplies().at(-1)!.reply.body), this.state(1)]
  }
}

const AS_IT_WAS = [
  { left: 1, right: 1 },
  { left: 1, right: 1 }
]

describe("a handler that fails between two writes", () => {
  const HOW = ["throw", "set", "mistake"]
  it.each([
    ...HOW.map((how) => ["entry", { to: 2, how }] as const),
    ["entry", { to: 2, how: "effect" }] as const,
    ...HOW.map((how) => ["run", { phase: "each", slot: 1, to: 2, how }] as const),
    ...HOW.map((how) => ["run", { phase: "quorum", slot: 1, to: 2, how }] as const)
  ])("leaves the state unchanged: %s %j", (method, message) => {
    const nodes = new SingleNode()
    nodes.ask("entry", { to: 1 })
    nodes.ask(method, message)
    if (message.how === "effect") expect(nodes.endEffect(1)).toBe(true)
    expect(nodes.counts(1)["handler_threw"]).toBe(1)
    expect(nodes.states()).toEqual(AS_IT_WAS)
    nodes.restart(1)
    expect(nodes.states()).toEqual(AS_IT_WAS)
    // The node continues to process calls.
    nodes.ask("run", { phase: "each", slot: 2, to: 3 })
    expect(nodes.states()[0]).toEqual({ left: 3, right: 3 })
  })

  it.each(["entry", "each"])("cannot mutate the state directly: %s", (phase) => {
    const nodes = new SingleNode(withMutationCheck(pairs()))
    nodes.ask("entry", { to: 1 })
    const message = { phase, slot: 1, to: 2, how: "write" }
    nodes.ask(phase === "entry" ? "entry" : "run", message)
    expect(nodes.counts(1)["handler_threw"]).toBe(1)
    expect(nodes.states()).toEqual(AS_IT_WAS)
  })

  it("leaves the state unchanged if it is a timer or a hook", () => {
    const onStart = (it: any) => writeBoth(it, { to: 9, how: "throw" }) as never
    const nodes = new SingleNode(pairs({ onStart, onTurnEnd: onStart }))
    nodes.ask("entry", { to: 1 })
    nodes.ask("arm", {})
    nodes.later(10)
    expect(nodes.counts(1)["handler_threw"]).toBe(3)
    expect(nodes.states()).toEqual(AS_IT_WAS)
  })
})

const decodeEntries = ({ entries }: WalRecord, kind: "state" | "installed"): any =>
  entries.flatMap((e) => (e.kind === kind ? [decodeState(e.body)] : []))[0]

describe("an exception between two writes to the state", () => {
  const SMALL = {
    bodyBytesMax: 1024,
    batchBytesMax: 4096,
    batchBytesTarget: 1024,
    fragmentBytes: 1024,
    peerInFlightBytesMax: 2048,
    logSegmentBytes: 8192
  }
  const pad = "x".repeat(900)
  const mended = pairs({
    evolve: (state: Pair, { left = state.left, right = state.right }) =>
      void Object.assign(state, { left, right }),
    stateMachine: application(false)
  })
  const ask = (nodes: WalGroup, index: number, method: string, message: object): void => {
    nodes.call(1, makeRequest("p", method, message, { index, session: makeSession(1, 99_000) }))
    nodes.settle()
  }
  /** Returns a node with `before` padded records in its WAL, so that a checkpoint is due soon. */
  const filled = (spec: ProtocolSpec, before: number): WalGroup => {
    const nodes = new WalGroup(spec, 1, { limits: SMALL })
    nodes.atMs = 100_000
    ask(nodes, 1, "entry", { to: 1 })
    for (let n = 0; n < before; n++) ask(nodes, 2 + n, "raw", { record: { pad } })
    return nodes
  }
  /** Restarts the halted node with a fixed protocol that no longer throws. */
  const mend = (nodes: WalGroup): WalGroup => {
    expect(nodes.halted).toHaveLength(1)
    nodes.crash(1)
    nodes.protocol = mended
    expect(nodes.open(1)).toBeUndefined()
    expect(nodes.halted).toHaveLength(1)
    return nodes
  }
  const stateOf = (nodes: WalGroup, kind: "state" | "installed"): any =>
    decodeEntries(nodes.engines.get(1)!.checkpoint(), kind)

  it("halts the node with a reason, and stops all replies, if evolve throws", () => {
    const nodes = new WalGroup(pairs(), 1)
    nodes.atMs = 100_000
    ask(nodes, 1, "entry", { to: 1 })
    ask(nodes, 2, "raw", { record: { left: 2, right: 2, bad: true } })
    expect(nodes.halted).toEqual(['1: "evolve" of p threw: Error: between the two'])
    ask(nodes, 3, "read", {})
    expect(nodes.answers()).toEqual([])
    // The record is durable, so a restart fails for the same reason.
    nodes.crash(1)
    expect(nodes.open(1)?.reason).toBe('"evolve" of p threw: Error: between the two')
  })

  it.each(Array.from({ length: 12 }, (_, i) => i))(
    "never checkpoints a partial update from evolve, after %d records",
    (before) => {
      const nodes = filled(pairs(), before)
      ask(nodes, 50, "raw", { record: { left: 2, right: 2, bad: true, pad } })
      expect(stateOf(mend(nodes), "state")).toMatchObject({ left: 2, right: 2 })
    }
  )

  it.each(Array.from({ length: 12 }, (_, i) => i))(
    "never checkpoints a partial update from apply, after %d records",
    (before) => {
      const nodes = filled(pairs({ stateMachine: application(true) }), before)
      ask(nodes, 50, "run", { phase: "decide", slot: 1, to: 2, pad })
      expect(stateOf(mend(nodes), "installed")[2]).toEqual({ left: 2, right: 2 })
    }
  )
})
