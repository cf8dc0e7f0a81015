/** Restarting from a checkpoint must be equivalent to replaying the whole WAL. */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../../test/support/protocols/counter.ts"
import {
  bracha,
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import { toHex } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import { Prng } from "../../base/prng.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import { getMethodId } from "../../wire/messages/message.ts"
import { decodeRecord, encodeRecord } from "../wal/recordCodec.ts"
import { announceAbandoned } from "./calls/abandonment.ts"
import { Engine } from "./engine.ts"
import { buildCheckpoint } from "./restart.ts"
import type { ProtocolSpec } from "./types/protocol.ts"
import { ProtocolDefinitionError } from "./types/protocol.ts"
import type { WalEntry, WalRecord } from "./types/walRecord.ts"

/**
 * A quorum decides each slot. Every decision persists a record, and every call updates volatile
 * state.
 */
const counting = makeProtocol(
  "count",
  {
    add: [
      "multiparty",
      ({ message, call, state, lanes, forward, update, refuse, system, self }: any) =>
        lanes.slots.last >= message.slot
          ? [update.noted(state.noted + 1), forward.propose({ ...message, call: { ...call } })]
          : refuse.redirect(system.members.find((node: number) => node !== self))
    ],
    propose: [
      "phase",
      {
        lane: "slots",
        index: (m) => m.slot,
        agreeOn: (m) => JSON.stringify(m),
        each: ({ votes, system, apply, persist, forward, wait }: any) => {
          if (votes.agreed(system.quorum))
            return [persist({ stored: 1 }), apply({ by: votes.value })]
          return votes.includesSelf === undefined ? forward.propose(JSON.parse(votes.value)) : wait
        }
      }
    ]
  },
  {
    state: () => ({ stored: 0, order: new Map([["stored", 0]]) }),
    volatile: () => ({ noted: 0 }),
    record: jsonCodec,
    evolve: (state, { stored }) => {
      state.stored += stored
      state.order.set("stored", state.stored + 1)
    },
    lanes: { slots: { window: 8 } },
    stateMachine: {
      command: jsonCodec,
      initial: () => ({ applied: [] as Array<string> }),
      apply: (state, command) => {
        state.applied.push(String(command.by).slice(0, 40))
        return undefined
      }
    }
  }
)

const bootFrom = (records: ReadonlyArray<WalRecord>, protocol: ProtocolSpec, n: number): Engine => {
  const members = Array.from({ length: n }, (_, i) => i + 1)
  const system = makeQuorumSystem(members, "crash")
  const options = { self: 1, system, protocols: [protocol], limits: LIMITS }
  const engine = new Engine({ ...options, isEffect: () => false })
  for (const record of records) engine.step({ kind: "replay", record })
  engine.step({ kind: "started", atMs: 2_000, expiryWatermarkMs: 0 })
  return engine
}
/** Encodes and decodes a record, to obtain it as a restart would read it. */
const roundTrip = (record: WalRecord): WalRecord => {
  const entries = decodeRecord(encodeRecord(record))!.entries
  return { entries: entries.map((entry) => ({ ...entry })) }
}
/** Returns the sorted entries without peer progress, which only checkpoints record. */
const filterEntries = (record: WalRecord): ReadonlyArray<WalEntry> =>
  roundTrip(record)
    .entries.filter(({ kind }) => !/^(member|heard.*|checkpoint)$/.test(kind))
    .map((entry) => {
      const { wire: _, ...rest } = entry as WalEntry & { readonly wire?: unknown }
      return rest as WalEntry
    })
    .sort((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)))

/** Fields that are rebuilt on demand, and so are excluded from comparisons. */
const CACHES = new Set(["wire", "cachedSnapshot", "cachedAccount"])
/**
 * Collects every value in an object by its path. Comparing two checkpoints would miss any field
 * that checkpoints omit, whereas comparing these values detects it.
 */
const collectFacts = (root: object): ReadonlyMap<string, unknown> => {
  const facts = new Map<string, unknown>()
  const seen = new Set<unknown>()
  const visit = (value: unknown, path: string): void => {
    if (typeof value === "function" || seen.has(value)) return
    if (typeof value !== "object" || value === null) {
      facts.set(path, value)
      return
    }
    if (value instanceof Uint8Array) {
      facts.set(path, toHex(value))
      return
    }
    seen.add(value)
    const isMap = value instanceof Map || value instanceof Set
    for (const [key, it] of isMap ? value.entries() : Object.entries(value))
      if (!CACHES.has(key)) visit(it, `${path}.${key}`)
    // Two tables may share a reply object or hold separate copies, so visit it each time.
    if (Object.hasOwn(value, "body")) seen.delete(value)
  }
  visit(root, "")
  return facts
}

/** Returns the client acknowledgments and peer progress, which ordinary WAL records omit. */
const unlogged = ({ state: { sessions, peers } }: Engine) => ({
  acknowledged: [...sessions.table.values()].map(({ key, ackedBelow }) => [key, ackedBelow]),
  peers: peers.map((peer) => [peer.storeId, peer.outbound.finished, peer.inbound.heard])
})

const run = (
  protocol: ProtocolSpec,
  seed: number,
  act: (nodes: SteppedGroup, random: Prng) => void
) => {
  const nodes = new SteppedGroup(protocol, 3, "crash", { sessionsMax: 3, sessionEvictAgeMs: 0 })
  const random = new Prng(seed)
  for (let i = 0; i < 40; i++) {
    act(nodes, random)
    nodes.settle(() => !random.chance(30))
  }
  const status = { kind: "epoch", state: "closing", chain: new Uint8Array(1) } as const
  if (seed % 2 === 0) nodes.input(1, { kind: "epoch", status })
  return nodes
}
const broadcasts = (nodes: SteppedGroup, random: Prng): void => {
  const index = 1 + random.below(12)
  const more = { session: makeSession(1 + random.below(2)), index }
  nodes.call(1 + random.below(3), makeRequest("rb", "broadcast", { text: `t${index}` }, more))
}
const acknowledged = (nodes: SteppedGroup, random: Prng): void => {
  const index = 1 + random.below(12)
  const ackedBelow = 1 + random.below(index)
  const n = 1 + random.below(5)
  const more = { session: makeSession(n, 1_000 + n), index, ackedBelow }
  nodes.call(1 + random.below(3), makeRequest("rb", "broadcast", { text: `t${index}` }, more))
}
const sums = (nodes: SteppedGroup, random: Prng): void => {
  const index = 1 + random.below(30)
  nodes.call(1, makeRequest("ctr", "add", { by: index }, { index }))
}
const additions = (nodes: SteppedGroup, random: Prng): void => {
  const slot = 1 + random.below(20)
  const more = { session: makeSession(1), index: slot }
  nodes.call(1 + random.below(3), makeRequest("count", "add", { slot }, more))
}

describe("a checkpoint", () => {
  it("holds more messages and records than a function can take as arguments", () => {
    const { state } = bootFrom([], bracha, 3)
    const session = state.sessions.add(makeSession(1))
    for (let index = 1; index <= 200_000; index++) {
      session.abstained.set(index, "")
      announceAbandoned(state, { lane: session.key, index })
    }
    expect(buildCheckpoint(state).entries.length).toBeGreaterThan(400_000)
  })

  it.each([
    ["sessions", bracha, broadcasts],
    ["lanes, stores, notes and an application", counting, additions]
  ])("of %s matches a checkpoint taken after a full WAL replay", (_, protocol, act) => {
    // The WAL does not record client acknowledgments or peer progress.
    const logged = (record: WalRecord): ReadonlyArray<WalEntry> =>
      filterEntries(record).filter(({ kind }) => kind !== "phase" && kind !== "session")
    for (let seed = 1; seed <= 12; seed++) {
      const nodes = run(protocol, seed, act)
      const live = nodes.engines.get(1)!.checkpoint()
      const whole = bootFrom(nodes.logs.get(1)!.map(roundTrip), protocol, 3)
      const count = ({ entries }: WalRecord) =>
        entries.filter(({ kind }) => kind === "phase").length
      const fromLog = whole.checkpoint()
      expect(count(fromLog)).toBeGreaterThanOrEqual(count(live))
      expect(logged(fromLog), `seed ${seed}`).toEqual(logged(live))
    }
  })

  it.each([
    ["sessions", bracha, acknowledged],
    ["lanes, stores, notes and an application", counting, additions],
    ["calls that an application has executed", makeCounter(2), sums]
  ])("of %s restores both logged and unlogged state", (_, protocol, act) => {
    for (let seed = 1; seed <= 6; seed++) {
      const nodes = run(protocol, seed, act)
      const whole = bootFrom(nodes.logs.get(1)!.map(roundTrip), protocol, 3)
      const fromLog = bootFrom([roundTrip(whole.checkpoint())], protocol, 3)
      expect(collectFacts(fromLog.state), `seed ${seed}`).toEqual(collectFacts(whole.state))
      const live = nodes.engines.get(1)!
      const again = bootFrom([roundTrip(live.checkpoint())], protocol, 3)
      expect(unlogged(again), `seed ${seed}`).toEqual(unlogged(live))
    }
  })

  it("contains the durable state but not the volatile state", () => {
    const nodes = run(counting, 7, additions)
    const again = bootFrom([roundTrip(nodes.engines.get(1)!.checkpoint())], counting, 3)
    const state = again.checkpoint().entries.find(({ kind }) => kind === "state")
    expect(state).toEqual(
      nodes.engines
        .get(1)!
        .checkpoint()
        .entries.find(({ kind }) => kind === "state")
    )
    const whole = bootFrom(nodes.logs.get(1)!, counting, 3)
    expect(whole.checkpoint().entries.find(({ kind }) => kind === "state")).toEqual(state)
  })

  it("contains an unfinished instance's messages, even if all peers have finished it", () => {
    const nodes = new SteppedGroup(bracha, 3, "crash")
    nodes.settle()
    for (const id of nodes.ids) nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }))
    // No phase message reaches node 1. The other two nodes finish and report their progress.
    nodes.settle((_, to) => to !== 1)
    for (const pair of ["2>1", "3>1"]) {
      const left = nodes.queues.get(pair)!.filter(({ kind }) => kind !== "phase")
      nodes.queues.set(pair, left)
    }
    nodes.settle()
    const engine = nodes.engines.get(1)!
    const record = roundTrip(engine.checkpoint())
    const messages = record.entries.filter(({ kind }) => kind === "phase")
    expect(record.entries[0]).toMatchObject({ kind: "checkpoint", firstSent: 2, lastSent: 1 })
    expect(messages).toMatchObject([{ sequence: 1, lane: makeSession(1) }])
    const again = bootFrom([record], bracha, 3)
    const step = again.step({
      kind: "request",
      atMs: 3_000,
      route: 1,
      request: makeRequest("rb", "broadcast", { text: "b" })
    })
    expect(step.filter(({ kind }) => kind === "store")).toEqual([])
    expect(again.status.counters["other_value"]).toBe(1)
  })

  it("preserves the next sequence number, even if the sent log is empty", () => {
    const again = bootFrom(
      [{ entries: [{ kind: "checkpoint", firstSent: 8, lastSent: 7 }] }],
      bracha,
      3
    )
    const [store] = again.step({
      kind: "request",
      atMs: 3_000,
      route: 1,
      request: makeRequest("rb", "broadcast", { text: "b" })
    })
    expect(store).toMatchObject({
      record: { entries: [{ kind: "phase", sequence: 8 }, { kind: "voted" }] }
    })
  })

  it("requires serializable state, so the node refuses to start otherwise", () => {
    const state = () => ({ slots: [{ run: () => 0 }] })
    const wrong = { ...bracha, stateful: { state } }
    expect(() => bootFrom([], wrong, 3)).toThrow(ProtocolDefinitionError)
    expect(() => bootFrom([], wrong, 3)).toThrow(
      "the state of rb is not serializable: $.slots[0].run is a function"
    )
  })
})

/**
 * This happens when a member crashes in a new epoch after its peers have deleted the previous epoch
 * and its state. The member's lane starts at index 1 again, far below its own logged votes.
 */
it("a restarted node resumes a logged instance that is now above the window", () => {
  const slots = { lane: "slots", index: (m: { slot: number }) => m.slot }
  const votes = makeProtocol(
    "votes",
    {
      first: ["phase", { ...slots, each: ({ message, forward }) => forward.second(message) }],
      second: ["phase", { ...slots, each: ({ wait }) => wait }]
    },
    { lanes: { slots: { window: 2, manualWatermark: true } } }
  )
  const [lane, index] = ["slots", 9]
  const body = jsonCodec.encode({ slot: index })
  const sent = { kind: "phase", lane, index, round: 0, ackedBelow: 1, body } as const
  const entry: WalEntry = { ...sent, sequence: 1, method: getMethodId("votes/first") }
  const engine = bootFrom([{ entries: [entry] }], votes, 3)
  engine.step({ kind: "turnEnd", atMs: 2_000 })
  const sentNow = engine.checkpoint().entries.filter(({ kind }) => kind === "phase")
  expect(sentNow).toMatchObject([{ method: entry.method }, { method: getMethodId("votes/second") }])
})
