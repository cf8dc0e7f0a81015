/** Tests state transfer, which offers, fetches and installs snapshots. */
import { describe, expect, it } from "vitest"
import { ask, makeLedger, put, readable } from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { parseChunkEnds } from "../../../state/blob.ts"
import { decodeState, encodeState } from "../../../state/stateCodec.ts"
import { Table } from "../../../state/Table.ts"
import type { Output } from "../types/output.ts"
import type { Snapshot } from "../types/snapshot.ts"

const hookCalls: Array<unknown> = []
let fetching = 0
/** Decides each value in its slot. Node 3 fetches any snapshot that another node offers. */
const script = (context: any) => {
  const { message, apply, offer, fetch, read, recentSnapshot, forward, wait, self } = context
  if (self === 3) fetching = context.lanes.slots.fetching
  if (message.prefix !== undefined) return read(message)
  if (message.digest !== undefined) {
    return self === 3 ? fetch({ ...message, from: context.author, ...message.instead }) : wait
  }
  if (message.offers === self) {
    const state: Snapshot = recentSnapshot(context.lanes.slots.applied)
    const { index, digest, length } = state
    const { slot, instead } = message
    const round = message.round + 1
    return [offer(state), forward.slot({ slot, index, digest, length, round, instead })]
  }
  return message.value === undefined ? wait : apply({ value: message.value })
}
const spec = makeLedger(script, readable, {
  onSnapshotInstalled: ({ lane, index, wait }: any) => {
    hookCalls.push(["installed", lane, index])
    return wait
  },
  onLagging: ({ lane, lowWatermark, wait }: any) => {
    hookCalls.push(["lagging", lane, lowWatermark])
    return wait
  }
})

/** Builds a group in which nodes 1 and 2 have decided three slots and node 3 has decided none. */
const group = (limits = {}, protocol = spec): SteppedGroup => {
  hookCalls.length = 0
  const nodes = new SteppedGroup(protocol, 3, "crash", limits)
  for (const id of [1, 2]) nodes.cut(id, 3)
  for (let slot = 1; slot <= 3; slot++) {
    nodes.call(1, put(slot, { slot, value: String.fromCharCode(96 + slot) }))
    nodes.settle()
  }
  nodes.outputs.length = 0
  return nodes
}
/** Makes node `by` offer its snapshot, and delivers the announcement to node 3. */
const offers = (nodes: SteppedGroup, by: number, message: object = {}): void => {
  const index = 10 + (nodes.atMs++ % 1000)
  nodes.call(by, put(index, { slot: 4, offers: by, round: 0, ...message }))
  const entries = nodes.logs.get(by)!.flatMap(({ entries }) => entries)
  const envelope = entries.findLast((entry) => entry.kind === "phase")!
  nodes.input(3, { kind: "peerUp", peer: by, storeId: `s${by}` })
  nodes.input(3, { kind: "message", from: by, message: { ...envelope, sequence: 1 } as any })
}
type Of<K> = Extract<Output, { kind: K }>
const outputs = <K extends Output["kind"]>(nodes: SteppedGroup, id: number, kind: K) =>
  nodes.outputs.flatMap(({ from, output }) =>
    from === id && output.kind === kind ? [output as Of<K>] : []
  )
const state = (nodes: SteppedGroup): string | undefined => {
  nodes.replies.length = 0
  nodes.call(3, ask(nodes.atMs++ % 1000, { prefix: "" }))
  return nodes.answers().at(-1)
}
const counters = (nodes: SteppedGroup) => nodes.engines.get(3)!.status.counters

describe("state transfer", () => {
  it("fetches an offered snapshot and installs it durably", () => {
    const nodes = group({ fetchChunkBytes: 4 })
    offers(nodes, 1)
    const [offered] = outputs(nodes, 1, "offer")
    const [fetch] = outputs(nodes, 3, "fetch")
    const { bytes, digest, manifest } = offered!.blob
    expect(parseChunkEnds(manifest, bytes.length, 4)).toBeDefined()
    expect(fetch).toMatchObject({ digest, length: bytes.length, from: [1] })
    expect(state(nodes)).toBe('3: {"all":""}')
    expect(fetching).toBe(3)
    expect(nodes.engines.get(3)!.status.isLagging).toBe(true)
    nodes.input(3, { kind: "fetched", protocol: fetch!.protocol, digest, result: bytes })
    expect(hookCalls).toEqual([["installed", "slots", 3]])
    expect(nodes.engines.get(3)!.status.isLagging).toBe(false)
    expect(state(nodes)).toBe('3: {"all":"abc"}')
    nodes.boot(3)
    expect(state(nodes)).toBe('3: {"all":"abc"}')
  })

  it("adds each member that offers the same snapshot and postpones a different snapshot", () => {
    const nodes = group()
    offers(nodes, 1)
    offers(nodes, 2)
    const [first, second] = outputs(nodes, 3, "fetch")
    expect(second).toEqual({ ...first, from: [2] })
    offers(nodes, 1, { slot: 5, instead: { digest: new Uint8Array(32) } })
    expect(outputs(nodes, 3, "fetch")).toHaveLength(2)
    expect(outputs(nodes, 3, "fetchWaiting")).toHaveLength(1)
    expect(counters(nodes)).toMatchObject({ fetch_busy: 1 })
  })

  it("runs onLagging and allows a new fetch if no peer provides the snapshot", () => {
    const nodes = group()
    offers(nodes, 1)
    const [{ protocol, digest } = {} as Of<"fetch">] = outputs(nodes, 3, "fetch")
    nodes.input(3, {
      kind: "fetched",
      protocol,
      digest,
      result: "no peer can provide the snapshot"
    })
    expect(hookCalls).toEqual([["lagging", "slots", 4]])
    expect(outputs(nodes, 3, "report")).toEqual([
      { kind: "report", type: "fetch_failed", detail: "slots/3: no peer can provide the snapshot" }
    ])
    offers(nodes, 2)
    expect(outputs(nodes, 3, "fetch")).toHaveLength(2)
  })

  it("runs onLagging if the snapshot cannot be decoded", () => {
    const nodes = group()
    offers(nodes, 1)
    const [{ protocol, digest } = {} as Of<"fetch">] = outputs(nodes, 3, "fetch")
    nodes.input(3, { kind: "fetched", protocol, digest, result: new Uint8Array(9) })
    expect(hookCalls).toEqual([["lagging", "slots", 4]])
    expect(state(nodes)).toBe('3: {"all":""}')
  })

  /** Builds a group in which node 3 has begun to decode a snapshot that takes several ticks. */
  const decoding = () => {
    const nodes = group({ logPartBytes: 1_000 })
    offers(nodes, 1)
    const [{ protocol, digest } = {} as Of<"fetch">] = outputs(nodes, 3, "fetch")
    const parts = decodeState(outputs(nodes, 1, "offer")[0]!.blob.bytes) as Array<unknown>
    const large = new Table<string>()
    for (let at = 0; at < 10_000; at++) large.set(String(at).padStart(6, "0"), "x")
    nodes.input(3, { kind: "fetched", protocol, digest, result: encodeState(parts.with(2, large)) })
    return { nodes, protocol, digest }
  }

  it("installs a snapshot even if a second download of it fails during decoding", () => {
    const { nodes, protocol, digest } = decoding()
    nodes.input(3, { kind: "fetched", protocol, digest, result: "state transfer timed out" })
    for (let ticks = 0; ticks < 100; ticks++) nodes.input(3, { kind: "tick" })
    expect(hookCalls).toEqual([["installed", "slots", 3]])
  })

  it("decodes a large snapshot incrementally and serves reads between steps", () => {
    const { nodes } = decoding()
    offers(nodes, 2)
    expect(counters(nodes)).toMatchObject({ fetch_busy: 1 })
    let ticks = 0
    for (; hookCalls.length === 0; ticks++) {
      expect(state(nodes)).toBe('3: {"all":""}')
      nodes.input(3, { kind: "tick" })
    }
    expect(hookCalls).toEqual([["installed", "slots", 3]])
    expect(ticks).toBeGreaterThan(5)
    expect(state(nodes)).toBe(`3: {"all":"${"x".repeat(10_000)}"}`)
    nodes.boot(3)
    expect(state(nodes)).toHaveLength(10_013)
  })

  it("discards the snapshot if the node has caught up in the meantime", () => {
    const nodes = group()
    offers(nodes, 1)
    const [{ protocol, digest } = {} as Of<"fetch">] = outputs(nodes, 3, "fetch")
    const blob = outputs(nodes, 1, "offer")[0]!.blob
    for (const [at, value] of [..."abc"].entries())
      nodes.call(3, put(7 + at, { slot: 1 + at, value }))
    expect(state(nodes)).toBe('3: {"all":"abc"}')
    nodes.input(3, { kind: "fetched", protocol, digest, result: blob.bytes })
    nodes.input(3, { kind: "fetched", protocol, digest, result: blob.bytes })
    expect(hookCalls).toEqual([])
    offers(nodes, 1, { slot: 5 })
    expect(counters(nodes)).toMatchObject({ install_old: 2 })
  })

  it("makes clients retry open calls, because the snapshot may include them", () => {
    const nodes = group()
    nodes.call(3, put(30, { slot: 7 }))
    expect(nodes.answers()).not.toContain("3: not_ready")
    offers(nodes, 1)
    const [{ protocol, digest } = {} as Of<"fetch">] = outputs(nodes, 3, "fetch")
    const result = outputs(nodes, 1, "offer")[0]!.blob.bytes
    nodes.input(3, { kind: "fetched", protocol, digest, result })
    expect(nodes.answers()).toContain("3: not_ready")
  })

  it("drops a snapshot whose fetch began before a restart", () => {
    const nodes = group()
    offers(nodes, 1)
    const [{ protocol, digest } = {} as Of<"fetch">] = outputs(nodes, 3, "fetch")
    nodes.boot(3)
    const { bytes } = outputs(nodes, 1, "offer")[0]!.blob
    nodes.input(3, { kind: "fetched", protocol, digest, result: bytes })
    expect(hookCalls).toEqual([])
  })
})

describe("an invalid snapshot announcement", () => {
  it.each([
    ["a digest of the wrong size", { digest: new Uint8Array(31) }],
    ["a digest that is not a byte array", { digest: 7 }],
    ["a length above the fetch limit", { length: 300 }],
    ["a fractional length", { length: 0.5 }],
    ["no usable source", { from: [3] }]
  ])("is ignored and counted: %s", (_, instead) => {
    const nodes = group({ fetchBytesMax: 200 })
    offers(nodes, 1, { instead })
    expect(outputs(nodes, 3, "fetch")).toEqual([])
    expect(counters(nodes)).toMatchObject({ ignored: 1 })
  })
})

it("a node reports a snapshot that exceeds fetchBytesMax instead of offering it", () => {
  const nodes = group({ fetchBytesMax: 10 })
  nodes.call(1, put(9, { slot: 4, offers: 1, round: 0 }))
  expect(outputs(nodes, 1, "offer")).toEqual([])
  const [{ type, detail } = {} as Of<"report">] = outputs(nodes, 1, "report")
  expect(`${type}: ${detail}`).toMatch(
    /^fetch_failed: snapshot is too large for state transfer: \d+ bytes \(limit: 10\)$/
  )
})

describe("state transfer directives", () => {
  const poisoned = (nodes: SteppedGroup, id: number): string | undefined =>
    outputs(nodes, id, "report").find(({ type }) => type === "handler_threw")?.detail

  it("report a fetch from a non-member as a handler error", () => {
    const nodes = group()
    offers(nodes, 1, { instead: { from: [9] } })
    expect(poisoned(nodes, 3)).toMatch("requested a snapshot from node 9, which is not a member")
  })
  it("report an offer of a value that is not a snapshot as a handler error", () => {
    const wrong = makeLedger(({ offer }) => offer({ index: 1, bytes: new Uint8Array(1) }), readable)
    const nodes = new SteppedGroup(wrong, 1, "crash")
    nodes.call(1, put(1, { slot: 1 }))
    expect(poisoned(nodes, 1)).toMatch("returned offer with a value that is not a snapshot")
  })
})
