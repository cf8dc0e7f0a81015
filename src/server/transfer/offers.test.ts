/** Tests which blobs a node offers for state transfer, and for how long. */
import { describe, expect, it } from "vitest"
import { LIMITS } from "../../base/limits.ts"
import { type Blob, makeBlob } from "../../state/blob.ts"
import { Offers } from "./offers.ts"

const limits = {
  ...LIMITS,
  fetchBytesMax: 1_000,
  fetchChunkBytes: 100,
  fetchRangeBytes: 100,
  fetchOffersMax: 2,
  fetchIdleMs: 1_000,
  fetchTimeoutMs: 100,
  fetchBytesPerSecond: 1_000
}
const blob = (fill: number): Blob => makeBlob(new Uint8Array(250).fill(fill), 100)
const requestRange = (store: Offers, { digest }: Blob, nowMs: number, peer = 2) =>
  store.serve(peer, { digest, manifest: false, offset: 200, length: 100 }, nowMs)
const has = (store: Offers, of: Blob): boolean =>
  store.serve(9, { digest: of.digest, manifest: false, offset: 0, length: 0 }, 0).kind === "ok"

describe("Offers", () => {
  it("serves ranges of an offered blob and of its manifest without copying", () => {
    const store = new Offers(limits)
    const offered = blob(1)
    expect(requestRange(store, offered, 0)).toEqual({ kind: "not_offered" })
    store.offer(1, offered, 0)
    const given = requestRange(store, offered, 0)
    expect(given).toEqual({ kind: "ok", bytes: new Uint8Array(50).fill(1) })
    expect(given.kind === "ok" && given.bytes.buffer).toBe(offered.bytes.buffer)
    const { digest, manifest } = offered
    const all = store.serve(2, { digest, manifest: true, offset: 0, length: 300 }, 0)
    expect(all).toEqual({ kind: "ok", bytes: manifest })
  })

  it("serves a stored blob without ending another download", () => {
    const stored = blob(3)
    const store = new Offers({ ...limits, fetchSmallBytes: 0 }, (digest) =>
      digest === stored.digest ? stored : undefined
    )
    for (const fill of [1, 2]) {
      store.offer(1, blob(fill), 0)
      has(store, blob(fill))
    }
    store.keep(stored, 0)
    expect([blob(1), blob(2), stored].map((it) => has(store, it))).toEqual([true, true, true])
  })

  it("rejects a range that is too long, starts past the end or has an unknown digest", () => {
    const store = new Offers(limits)
    const { digest } = blob(1)
    store.offer(1, blob(1), 0)
    const range = { digest, manifest: false, offset: 0, length: 100 }
    for (const wrong of [
      { ...range, length: 1_465 },
      { ...range, offset: 251 },
      { ...range, digest: digest.subarray(1) }
    ]) {
      expect(store.serve(2, wrong, 0)).toEqual({ kind: "not_offered" })
    }
  })

  it("expires an offer after fetchIdleMs without requests, unless it is the newest", () => {
    const store = new Offers(limits)
    store.offer(1, blob(1), 0)
    store.offer(1, blob(2), 0)
    requestRange(store, blob(1), 900)
    store.expire(1_800)
    expect(store.size).toEqual({ offers: 2, bytes: 500 })
    store.expire(1_900)
    expect(store.size).toEqual({ offers: 1, bytes: 250 })
    // A member that has been down for a long time can still fetch the newest blob.
    store.expire(1_000_000)
    expect(requestRange(store, blob(2), 1_000_000)).toMatchObject({ kind: "ok" })
  })

  it("keeps the newest offer of each protocol", () => {
    const store = new Offers(limits)
    store.offer(1, blob(1), 0)
    store.offer(2, blob(2), 0)
    store.expire(1_000_000)
    expect(store.size.offers).toBe(2)
    store.offer(2, blob(3), 1_000_000)
    expect([1, 2, 3].filter((fill) => has(store, blob(fill)))).toEqual([1, 3])
  })

  const offered = (store: Offers): ReadonlyArray<number> =>
    [1, 2, 3, 4, 5].filter((fill) => has(store, blob(fill)))

  it("P8: evicts an unrequested offer at fetchOffersMax, or else the oldest offer", () => {
    const store = new Offers({ ...limits, fetchSmallBytes: 0 })
    for (const fill of [1, 2]) store.offer(1, blob(fill), fill)
    requestRange(store, blob(1), 10)
    store.offer(1, blob(3), 20)
    expect(offered(store)).toEqual([1, 3])
    requestRange(store, blob(3), 30)
    requestRange(store, blob(1), 31)
    store.offer(1, blob(4), 40)
    expect(offered(store)).toEqual([3, 4])
  })

  it("exceeds fetchOffersMax while the blobs total at most fetchSmallBytes", () => {
    const store = new Offers({ ...limits, fetchSmallBytes: 1_000 })
    for (const fill of [1, 2, 3, 4]) store.offer(1, blob(fill), fill)
    expect(offered(store)).toEqual([1, 2, 3, 4])
    store.offer(1, blob(5), 5)
    expect(offered(store)).toEqual([2, 3, 4, 5])
  })

  it("rate-limits each peer separately", () => {
    const store = new Offers(limits)
    const { digest } = blob(1)
    store.offer(1, blob(1), 0)
    const range = { digest, manifest: false, offset: 0, length: 100 }
    const kinds = (peer: number, nowMs: number) =>
      Array.from({ length: 5 }, () => store.serve(peer, range, nowMs).kind)
    const burst = ["ok", "ok", "throttled", "throttled", "throttled"]
    expect(kinds(2, 0)).toEqual(burst)
    expect(kinds(3, 0)).toEqual(burst)
    expect(store.serve(2, range, 10)).toEqual({ kind: "throttled", waitMs: 90 })
    expect(store.serve(2, range, 100).kind).toBe("ok")
  })
})
