/** A candidate prefetches the state from members, of which some may be faulty. */
import { describe, expect, it } from "vitest"
import { LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { Prng } from "../../base/prng.ts"
import { sha256 } from "../../base/sha256.ts"
import { type Blob, makeBlob } from "../../state/blob.ts"
import { makeStateInfo } from "../../wire/membershipStatus.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import { Offers } from "../transfer/offers.ts"
import { Handover } from "./handover.ts"

const [PROTOCOL, CANDIDATE] = [7, 9]
const addresses: EpochPlan["addresses"] = new Map([[1, "one:1"]])
const plan = { addresses } as EpochPlan

/** Creates one member per blob, and a candidate that downloads from them. */
const among = (...blobs: ReadonlyArray<Blob>) => {
  let nowMs = 0
  const members = blobs.map(() => new Offers(LIMITS))
  const offer = (id: NodeId, blob: Blob, protocol = PROTOCOL) =>
    members[id - 1]!.offer(protocol, blob, nowMs)
  for (const [at, blob] of blobs.entries()) offer(at + 1, blob)
  /** Members that advertise their blob but never send it. */
  const silent = new Set<NodeId>()
  const replies: Array<() => void> = []
  const warnings: Array<string> = []
  const candidate = new Handover([PROTOCOL], LIMITS, {
    clock: { nowMs: () => nowMs },
    report: (warning) => void warnings.push(warning),
    requestRange: ({ id }, range, done) => {
      if (silent.has(id) && range.digest.length > 0) return
      replies.push(() => done(members[id - 1]!.serve(CANDIDATE, range, nowMs)))
    }
  })
  const deliver = (): void => {
    while (replies.length > 0) replies.shift()!()
  }
  const ask = () => candidate.prefetch(blobs.map((_, at) => ({ plan, id: at + 1 })))
  const poll = (times = blobs.length): void => {
    for (let i = 0; i < times; i++, deliver()) {
      nowMs += 1_000
      ask()
      candidate.tick()
    }
  }
  /** Downloads a final state from member 1, and returns it with the number of bytes sent. */
  const finish = (blob: Blob) => {
    const { digest, length } = blob
    const states = [makeStateInfo({ protocol: PROTOCOL, digest, length })]
    const fetch = () => candidate.fetch([{ peer: { plan, id: 1 }, states }])
    const before = members[0]!.counters.servedBytes
    offer(1, blob)
    fetch()
    deliver()
    return { bytes: fetch()![0]!.blob.bytes, sent: members[0]!.counters.servedBytes - before }
  }
  /** Tries to download a final state that member 1 has on a corrupt disk, and returns warnings. */
  const failFor = (seconds: number, { digest, length, ...rest }: Blob) => {
    const states = [makeStateInfo({ protocol: PROTOCOL, digest, length })]
    offer(1, { ...rest, digest, length, slice: (_, size) => new Uint8Array(size).fill(1) })
    for (let i = 0; i < seconds; i++, nowMs += 1_000, deliver())
      candidate.fetch([{ peer: { plan, id: 1 }, states }])
    return warnings
  }
  const listFetched = () => members.map((it) => it.hasFetched(CANDIDATE))
  return { members, offer, silent, ask, poll, finish, failFor, listFetched }
}
const makeJunk = (seed: number) => makeBlob(new Prng(seed).bytes(200_000), 32_768)
const large = (last: number) =>
  makeBlob(new Uint8Array(100_000).map((_, i) => (i * i) >>> 8).fill(last, -9), 32_768)

describe("a candidate", () => {
  it("tells each member in turn that it has the state", () => {
    const { poll, listFetched } = among(large(1), large(2))
    poll(1)
    expect(listFetched()).toEqual([true, false])
    poll(1)
    expect(listFetched()).toEqual([true, true])
  })

  it("fetches only the changes once the state is final, however long it has waited", () => {
    const { poll, finish } = among(large(1))
    poll(100)
    const { bytes, sent } = finish(large(3))
    expect(bytes).toEqual(large(3).bytes)
    expect(sent).toBeLessThan(large(3).length / 2)
  })

  it("ignores a late reply to a prefetch once it is fetching the final state", () => {
    const { ask, finish } = among(makeJunk(1))
    ask()
    expect(finish(large(1)).bytes).toEqual(large(1).bytes)
  })

  it("moves on from a member that offers a snapshot but never sends it", () => {
    const { poll, silent, listFetched } = among(large(1), large(2))
    silent.add(1)
    poll(9)
    expect(listFetched()).toEqual([false, false])
    poll(2)
    expect(listFetched()).toEqual([false, true])
  })

  it.each([1, 2, 3])("keeps a genuine snapshot although member %i offers others", (faulty) => {
    const blobs = [1, 2, 3].map((id) => (id === faulty ? makeJunk(0) : large(id)))
    const { members, offer, poll, finish } = among(...blobs)
    for (let seed = 1; seed <= 10; seed++) {
      poll()
      offer(faulty, makeJunk(seed))
    }
    expect(Math.max(...members.map((it) => it.counters.servedBytes))).toBeLessThan(2 * 200_000)
    expect(finish(large(4)).sent).toBeLessThan(large(4).length / 2)
  })

  it("downloads once from each of two members, however often their offers change", () => {
    const { members, offer, poll } = among(large(1), large(2))
    for (let seed = 1; seed <= 10; seed++) {
      poll()
      offer(2, makeJunk(seed))
    }
    expect(members[1]!.counters.servedBytes).toBeLessThan(200_000)
  })

  it.each([1, 40_000])("P15: reuses no chunk that a manifest lists with length %i", (length) => {
    const genuine = large(1)
    // The manifest lists only the first chunk, with its true digest.
    const manifest = genuine.manifest.slice(0, 60)
    new DataView(manifest.buffer).setBigUint64(16, BigInt(length))
    new DataView(manifest.buffer).setUint32(24, length)
    const forged = { ...makeBlob(new Uint8Array(length), 64), manifest, digest: sha256(manifest) }
    const { poll, finish } = among(genuine, forged)
    poll()
    expect(finish(genuine).bytes).toEqual(genuine.bytes)
  })

  it("warns every ten seconds while no member can supply the initial state", () => {
    const warning = expect.stringMatching(/node 1 \(one:1\) sent data .* replace this member$/)
    expect(among(large(1)).failFor(25, large(2))).toEqual([warning, warning])
  })

  it("does not fetch the snapshot of a protocol that it does not run", () => {
    const { members, offer, poll } = among(large(1))
    offer(1, makeJunk(1), PROTOCOL + 1)
    poll()
    expect(members[0]!.counters.servedBytes).toBeLessThan(200_000)
  })
})
