import { describe, expect, it } from "vitest"
import { LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { Prng } from "../../base/prng.ts"
import { sha256 } from "../../base/sha256.ts"
import { type Blob, makeBlob } from "../../state/blob.ts"
import type { Input } from "../engine/types/input.ts"
import type { PeerFetch } from "./download.ts"
import { StateTransfer } from "./stateTransfer.ts"

const blob = makeBlob(new Uint8Array(9), LIMITS.fetchChunkBytes)
const wanted = { kind: "fetch", protocol: 7, digest: blob.digest, length: 9, from: [2] } as const

const make = (request?: (ask: PeerFetch) => void) => {
  const inputs: Array<Input> = []
  const time = { atMs: 0 }
  const transfer = new StateTransfer({
    protocols: [7],
    limits: LIMITS,
    clock: { nowMs: () => time.atMs },
    request,
    deliver: (input) => inputs.push(input)
  })
  return { fetches: transfer, inputs, time }
}

it("StateTransfer retries a request after fetchTimeoutMs", () => {
  const asks: Array<PeerFetch> = []
  const { fetches: transfer, inputs, time } = make((ask) => asks.push(ask))
  transfer.start(wanted)
  expect(asks).toHaveLength(1)
  time.atMs += LIMITS.fetchTimeoutMs
  transfer.tick()
  expect(asks).toHaveLength(2)
  transfer.handleResult(asks[1]!.id, { kind: "ok", bytes: blob.manifest })
  transfer.handleResult(asks[2]!.id, { kind: "ok", bytes: blob.bytes })
  const { protocol, digest } = wanted
  const { atMs } = time
  expect(inputs).toEqual([{ kind: "fetched", atMs, protocol, digest, result: blob.bytes }])
})

it.each([
  ["the chunk list", false, [500, 1_000, 1_000]],
  ["a range", true, [500, 1_000, 2_000, 4_000, 5_000, 5_000]]
])("StateTransfer.failIfStuck backs off for %s until a fetch completes", (_, hasList, waitsMs) => {
  const asks: Array<PeerFetch> = []
  const { fetches: transfer, inputs, time } = make((ask) => asks.push(ask))
  const respond = (bytes: Uint8Array) =>
    transfer.handleResult(asks.at(-1)!.id, { kind: "ok", bytes })
  const expectFailureAfter = (ms: number): void => {
    const other = makeBlob(new Uint8Array(time.atMs + 10).fill(1), LIMITS.fetchChunkBytes)
    transfer.start({ ...wanted, digest: other.digest, length: other.length })
    if (hasList) respond(other.manifest)
    time.atMs += ms - 1
    transfer.failIfStuck(wanted.protocol)
    expect(inputs).toEqual([])
    time.atMs += 1
    transfer.failIfStuck(wanted.protocol)
    expect(inputs.splice(0)).toMatchObject([
      { result: "state transfer timed out: node 2 has not finished responding" }
    ])
  }
  for (const ms of waitsMs) expectFailureAfter(ms)
  transfer.start(wanted)
  respond(blob.manifest)
  respond(blob.bytes)
  expect(inputs.splice(0)).toMatchObject([{ result: blob.bytes }])
  expectFailureAfter(500)
})

it("StateTransfer expires an idle offer only when a newer offer exists", () => {
  const { fetches: transfer, time } = make()
  transfer.offer(1, blob)
  expect(transfer.size).toEqual({ offers: 1, offered: 9, fetched: 0 })
  time.atMs += LIMITS.fetchIdleMs
  transfer.tick()
  expect(transfer.size.offers).toBe(1)
  transfer.offer(1, makeBlob(new Uint8Array(3), LIMITS.fetchChunkBytes))
  time.atMs += LIMITS.fetchIdleMs
  transfer.tick()
  expect(transfer.size).toEqual({ offers: 1, offered: 3, fetched: 0 })
})

describe("StateTransfer prefetch by a new member", () => {
  /** Creates one existing member per blob, and a new member that prefetches from them. */
  const among = (...blobs: ReadonlyArray<Blob>) => {
    const others = blobs.map((one) => {
      const { fetches } = make()
      fetches.offer(7, one)
      return fetches
    })
    const asks: Array<PeerFetch> = []
    /** Members that advertise their blob but never send it. */
    const silent = new Set<NodeId>()
    const joining = make((ask) => asks.push(ask))
    const poll = (times = blobs.length): void => {
      for (let i = 0; i < times; i++) {
        joining.time.atMs += 1_000
        joining.fetches.prefetch(blobs.map((_, rank) => rank + 1))
        for (let ask = asks.shift(); ask !== undefined; ask = asks.shift()) {
          if (silent.has(ask.peer) && ask.digest.length > 0) continue
          joining.fetches.handleResult(ask.id, others[ask.peer - 1]!.serve(9, ask))
        }
      }
    }
    return { ...joining, others, look: poll, silent }
  }
  const makeJunk = (seed: number) => makeBlob(new Prng(seed).bytes(200_000), 32_768)
  const large = (last: number) =>
    makeBlob(new Uint8Array(100_000).map((_, i) => (i * i) >>> 8).fill(last, -9), 32_768)

  it("fetches each member's snapshot before the epoch begins and reports completion", () => {
    const { fetches, others, look, inputs } = among(large(1), large(2))
    const fetched = () => others.map((it) => it.hasFetched(9))
    expect(fetched()).toEqual([undefined, undefined])
    look(1)
    expect(fetched()).toEqual([true, undefined])
    look(1)
    expect(fetched()).toEqual([true, true])
    // The second snapshot shares most of its chunks with the first.
    expect(fetches.counters.reused).toBeGreaterThan(0)
    expect(inputs).toEqual([])
  })

  it("keeps the prefetched snapshot and fetches only the changes when the epoch begins", () => {
    const { fetches, others, look, inputs, time } = among(large(1))
    look()
    // The operator waits a long time before activating the epoch.
    for (let i = 0; i < 100; i++) {
      look()
      fetches.tick()
    }
    const last = large(3)
    others[0]!.offer(7, last)
    const before = others[0]!.counters.servedBytes
    const { digest, length } = last
    fetches.start({ kind: "fetch", protocol: 7, digest, length, from: [1] })
    look()
    expect(inputs).toMatchObject([{ kind: "fetched", atMs: time.atMs, result: last.bytes }])
    expect(others[0]!.counters.servedBytes - before).toBeLessThan(length / 2)
  })

  it("ignores a late prefetch response once it is fetching the decided snapshot", () => {
    const member = make().fetches
    member.offer(7, makeBlob(new Uint8Array(5), LIMITS.fetchChunkBytes))
    const asks: Array<PeerFetch> = []
    const { fetches, inputs } = make((ask) => asks.push(ask))
    fetches.prefetch([1])
    const late = asks.pop()!
    const offered = member.serve(9, late)
    member.offer(7, blob)
    fetches.start({ ...wanted, from: [1] })
    fetches.handleResult(late.id, offered)
    for (let ask = asks.shift(); ask !== undefined; ask = asks.shift())
      fetches.handleResult(ask.id, member.serve(9, ask))
    expect(inputs).toMatchObject([{ digest: blob.digest, result: blob.bytes }])
  })

  it("moves on from a member that offers a snapshot but never sends it", () => {
    const { others, look, silent } = among(large(1), large(2))
    silent.add(1)
    look(9)
    // Member 2 also knows that the new member has not finished yet.
    expect(others.map((it) => it.hasFetched(9))).toEqual([false, false])
    look(2)
    expect(others.map((it) => it.hasFetched(9))).toEqual([false, true])
  })

  it.each([1, 2, 3])("keeps a genuine snapshot although member %i offers others", (faulty) => {
    const blobs = [1, 2, 3].map((id) => (id === faulty ? makeJunk(0) : large(id)))
    const { fetches, others, look } = among(...blobs)
    for (let seed = 1; seed <= 10; seed++) {
      look()
      others[faulty - 1]!.offer(7, makeJunk(seed))
    }
    expect(fetches.size.fetched).toBe(large(1).length)
    const served = others.map(({ counters }) => counters.servedBytes)
    expect(Math.max(...served)).toBeLessThan(2 * 200_000)
    expect(others[faulty % 3]!.hasFetched(9)).toBe(true)
  })

  it("downloads once from each of two members, however often their offers change", () => {
    const { others, look } = among(large(1), large(2))
    for (let seed = 1; seed <= 10; seed++) {
      look()
      others[1]!.offer(7, makeJunk(seed))
    }
    expect(others[1]!.counters.servedBytes).toBeLessThan(200_000)
  })

  it.each([1, 40_000])(
    "P15: reuses no chunk that a manifest lists with the length %i",
    (length) => {
      const genuine = large(1)
      // The manifest lists only the first chunk, with its true digest.
      const manifest = genuine.manifest.slice(0, 60)
      new DataView(manifest.buffer).setBigUint64(16, BigInt(length))
      new DataView(manifest.buffer).setUint32(24, length)
      const forged = { ...makeBlob(new Uint8Array(length), 64), manifest, digest: sha256(manifest) }
      const { fetches, look, inputs } = among(genuine, forged)
      look()
      const { digest } = genuine
      fetches.start({ kind: "fetch", protocol: 7, digest, length: genuine.length, from: [1] })
      look()
      expect(inputs).toMatchObject([{ result: genuine.bytes }])
    }
  )

  it("does not fetch the snapshot of a protocol that it does not run", () => {
    const { fetches, others, look } = among(blob)
    others[0]!.offer(8, large(1))
    look()
    expect(fetches.size.fetched).toBe(blob.length)
  })

  it("stops tracking a new member that has sent no request for fetchStallMs", () => {
    const { fetches, time } = make()
    fetches.offer(7, blob)
    fetches.serve(9, { digest: new Uint8Array(), manifest: true, offset: 0, length: 0 })
    expect(fetches.hasFetched(9)).toBe(false)
    time.atMs += LIMITS.fetchStallMs
    expect(fetches.hasFetched(9)).toBe(undefined)
  })

  it("requires a new completion report after a reconnect, because the data may be lost", () => {
    const { others, look } = among(blob)
    look()
    others[0]!.forget(9)
    expect(others[0]!.hasFetched(9)).toBe(false)
    look()
    expect(others[0]!.hasFetched(9)).toBe(true)
  })
})

it("StateTransfer fails a fetch with a reason if the host cannot send requests", () => {
  const { fetches: transfer, inputs } = make()
  transfer.start(wanted)
  expect(inputs).toMatchObject([
    { kind: "fetched", result: "state transfer is not available on this host" }
  ])
})
