/** Tests downloading a blob from peers that may send wrong bytes, respond slowly or disconnect. */
import { describe, expect, it } from "vitest"
import {
  FetchHarness,
  PEER_BEHAVIORS,
  type PeerBehavior,
  randomBlob,
  TINY_LIMITS
} from "../../../test/support/harnesses/downloader.ts"
import { Prng } from "../../base/prng.ts"
import { makeBlob } from "../../state/blob.ts"
import type { PeerFetch } from "./download.ts"

const { correct, wrong, short, silent, busy, empty, away } = PEER_BEHAVIORS
const blob = randomBlob(5_050)

const fetched = (behaviors: ReadonlyArray<PeerBehavior>, ms = 5_000): FetchHarness => {
  const test = new FetchHarness()
  test.start(blob, test.peers(blob, behaviors))
  test.run(ms)
  return test
}
const done = [["a", blob.bytes]]
const getEndReason = ({ ended }: FetchHarness): unknown => ended[0]?.[1]

describe("snapshot download", () => {
  it("downloads from every peer that offers the blob, and frees its cache when idle", () => {
    const test = fetched([correct, correct, correct], 500)
    expect(test.ended).toEqual(done)
    for (const peer of [1, 2, 3]) expect(test.bytesSent.get(peer)).toBeGreaterThan(1_200)
    expect(test.core.size).toEqual({ fetches: 0, bytes: 5_050, requests: 0 })
    test.run(TINY_LIMITS.fetchIdleMs)
    expect(test.core.size).toEqual({ fetches: 0, bytes: 0, requests: 0 })
  })

  it("requests each chunk only once if all peers respond", () => {
    // With this timeout, no request is overdue.
    const test = new FetchHarness({ fetchTimeoutMs: 1_000 })
    test.start(blob, test.peers(blob, [correct, correct, correct]))
    test.run(5_000)
    const { asks, core } = test
    const chunks = asks.filter(({ manifest }) => !manifest)
    expect(new Set(chunks.map(({ offset }) => offset)).size).toBe(chunks.length)
    expect(core.counters).toEqual({ chunks: 51, reused: 0, wrong: 0, slow: 0, late: 0 })
  })

  it("handles empty blobs, one-byte blobs and blobs at a chunk boundary", () => {
    for (const length of [0, 1, 100, 101]) {
      const small = randomBlob(length)
      const test = new FetchHarness()
      test.start(small, test.peers(small, [correct]))
      test.run(100)
      expect(test.ended).toEqual([["a", small.bytes]])
    }
  })

  it("keeps at most fetchRequestsMax requests in flight per peer", () => {
    const test = new FetchHarness()
    test.delays.set(1, 50)
    test.start(blob, test.peers(blob, [correct]))
    for (let i = 0; i < 100; i++) {
      test.run(1)
      expect(test.core.size.requests).toBeLessThanOrEqual(TINY_LIMITS.fetchRequestsMax)
    }
  })

  it("applies fetchBytesPerSecond to all concurrent downloads combined", () => {
    const test = new FetchHarness({ fetchBytesPerSecond: 10_000 })
    for (const [key, seed] of [
      ["a", 1],
      ["b", 2]
    ] as const) {
      const one = randomBlob(9_000, seed)
      test.start(one, test.peers(one, [correct, correct]), key)
    }
    test.run(2_000)
    const bytesSent = [...test.bytesSent.values()].reduce((sum, bytes) => sum + bytes, 0)
    expect(bytesSent).toBeLessThanOrEqual(12_984 + 21_000)
    expect(bytesSent).toBeGreaterThan(9_000)
    test.run(3_000)
    expect(test.ended).toHaveLength(2)
  })

  it("spreads requests across peers when the rate limit allows only one at a time", () => {
    const test = new FetchHarness({ fetchBytesPerSecond: 4_000 })
    test.start(blob, test.peers(blob, [correct, correct]))
    test.run(5_000)
    for (const peer of [1, 2]) expect(test.bytesSent.get(peer)).toBeGreaterThan(1_500)
  })
})

describe("snapshot download from a peer that sends wrong bytes", () => {
  it.each([
    ["bytes", wrong],
    ["length", short]
  ])("stops using the peer after its first range (wrong %s)", (_, habit) => {
    const test = fetched([habit, correct])
    expect(test.ended).toEqual(done)
    expect(test.asks.filter(({ peer }) => peer === 1)).toHaveLength(1)
    expect(test.core.counters).toMatchObject({ wrong: 1 })
  })

  it("keeps the peer's valid chunks and downloads only the corrupt ones again", () => {
    const late: PeerBehavior = (ask, given) => (ask.offset > 2_000 ? wrong(ask, given) : given)
    const test = fetched([late, correct])
    expect(test.ended).toEqual(done)
    expect(test.core.counters).toMatchObject({ wrong: 1, chunks: 51 })
    const wasted = test.asks.filter(({ manifest }) => !manifest).length - 51
    expect(wasted).toBeLessThanOrEqual(TINY_LIMITS.fetchRequestsMax)
  })

  it("does not use the peer again when it repeats its offer", () => {
    const test = new FetchHarness()
    test.start(blob, test.peers(blob, [wrong, correct]))
    test.run(30)
    test.start(blob, [1])
    test.run(1_000)
    expect(test.asks.filter(({ peer }) => peer === 1)).toHaveLength(1)
  })

  it("fails with a digest mismatch if there is no other peer", () => {
    expect(getEndReason(fetched([wrong]))).toBe(
      "no peer can provide the snapshot: node 1 sent data that does not match the digest"
    )
  })
})

describe("snapshot download from a slow peer", () => {
  it("completes from other peers and sends the slow peer few requests", () => {
    const test = fetched([silent, correct], 600)
    expect(test.ended).toEqual(done)
    const mute: PeerBehavior = (ask, given) => (ask.manifest ? given : undefined)
    const other = fetched([mute, correct], 3_000)
    expect(other.ended).toEqual(done)
    expect(
      other.asks.filter(({ peer, manifest }) => peer === 1 && !manifest).length
    ).toBeLessThanOrEqual(TINY_LIMITS.fetchRequestsMax + 2)
  })

  it.each<[string, PeerBehavior]>([
    ["never responds", silent],
    ["responds only to the chunk list request", (ask, given) => (ask.manifest ? given : undefined)]
  ])("completes without waiting for a timeout if the peer %s", (_, habit) => {
    const small = randomBlob(250)
    const test = new FetchHarness()
    test.start(small, test.peers(small, [habit, correct]))
    test.run(TINY_LIMITS.fetchTimeoutMs - 1)
    expect(test.ended).toEqual([["a", small.bytes]])
  })

  it("drops the peer after three timeouts, unless it is the last peer", () => {
    const test = fetched([silent, silent])
    expect(test.core.counters).toMatchObject({ slow: 1 })
    const why = "state transfer timed out: node 1 timed out, node 2 has not finished responding"
    expect(getEndReason(test)).toBe(why)
    // The last peer is kept because it may only have been busy.
    const late: PeerBehavior = (_ask, given, nowMs) => (nowMs < 1_000 ? undefined : given)
    expect(fetched([late]).ended).toEqual(done)
  })

  it("ignores a response that arrives after its timeout", () => {
    const test = new FetchHarness()
    test.delays.set(1, 300)
    test.start(blob, test.peers(blob, [correct]))
    test.run(320)
    expect(test.core.counters).toMatchObject({ late: 1, chunks: 0 })
  })
})

describe("snapshot download from an unavailable peer", () => {
  it("resumes when the peer reconnects and keeps the chunks already received", () => {
    const test = new FetchHarness()
    const leaving: PeerBehavior = (_ask, given, nowMs) =>
      nowMs > 60 && nowMs < 1_500 ? { kind: "unreachable" } : given
    test.start(blob, test.peers(blob, [leaving]))
    test.run(1_000)
    const before = test.core.counters.chunks
    expect(before).toBeGreaterThan(5)
    expect(before).toBeLessThan(51)
    test.run(1_500)
    expect(test.ended).toEqual(done)
    expect(test.core.counters.chunks).toBe(51)
  })

  it("fails with the reason if every peer stays unreachable, busy or without the blob", () => {
    expect(getEndReason(fetched([away]))).toBe(
      "state transfer timed out: node 1 has not finished responding"
    )
    expect(getEndReason(fetched([busy]))).toBe(
      "state transfer timed out: node 1 has not finished responding"
    )
    const none = fetched([empty, empty], 100)
    expect(getEndReason(none)).toBe(
      "no peer can provide the snapshot: " +
        "node 1 no longer offers the snapshot, node 2 no longer offers the snapshot"
    )
  })

  it("succeeds as long as another peer has the blob", () => {
    for (const habit of [away, busy, empty, silent]) {
      expect(fetched([habit, correct], 1_000).ended).toEqual(done)
    }
  })

  it("retries the peer when it offers the blob again", () => {
    const test = new FetchHarness()
    const later: PeerBehavior = (ask, given, nowMs) => (nowMs < 50 ? empty() : correct(ask, given))
    test.start(blob, test.peers(blob, [later, silent]))
    test.run(100)
    test.start(blob, [1])
    test.run(500)
    expect(test.ended).toEqual(done)
  })
})

describe("snapshot download cache", () => {
  const half = (): FetchHarness => {
    const test = new FetchHarness()
    const some: PeerBehavior = (ask, given) => (ask.offset < 2_500 ? given : undefined)
    test.start(blob, test.peers(blob, [some]))
    test.run(2_500)
    expect(test.ended).toHaveLength(1)
    return test
  }

  it("reuses the chunks of a failed attempt when retrying the same digest", () => {
    const test = half()
    test.start(blob, test.peers(blob, [correct], 2))
    test.run(1_000)
    expect(test.ended[1]).toEqual(["a", blob.bytes])
    expect(test.core.counters).toMatchObject({ chunks: 51, reused: 25 })
  })

  it("reuses chunks for a different blob that contains them at other offsets", () => {
    const test = half()
    const moved = new Uint8Array(5_150)
    moved.set(blob.bytes, 100)
    const next = makeBlob(moved, TINY_LIMITS.fetchChunkBytes)
    test.start(next, test.peers(next, [correct], 2))
    test.run(1_000)
    expect(test.ended[1]).toEqual(["a", moved])
    expect(test.core.counters).toMatchObject({ reused: 25 })
  })

  it("downloads only the changed chunks of a newer snapshot", () => {
    const test = fetched([correct], 1_000)
    const changed = makeBlob(
      blob.bytes.with(2_222, 255).with(4_444, 255),
      TINY_LIMITS.fetchChunkBytes
    )
    test.start(changed, test.peers(changed, [correct], 2))
    test.run(100)
    expect(test.ended[1]).toEqual(["a", changed.bytes])
    expect(test.core.counters).toMatchObject({ chunks: 53, reused: 49 })
  })

  it("frees the cached chunks after fetchIdleMs", () => {
    const test = half()
    expect(test.core.size).toMatchObject({ fetches: 0, bytes: 5_050 })
    test.run(TINY_LIMITS.fetchIdleMs)
    expect(test.core.size.bytes).toBe(0)
  })

  it("abandons a download without a result when a different digest replaces it", () => {
    const test = new FetchHarness()
    const next = randomBlob(700, 2)
    test.start(blob, test.peers(blob, [correct]))
    test.run(40)
    test.start(next, test.peers(next, [correct], 2))
    test.run(1_000)
    expect(test.ended).toEqual([["a", next.bytes]])
  })

  it("fails immediately if the chunk list does not match the expected length", () => {
    const test = new FetchHarness()
    const [peer] = test.peers(blob, [correct])
    for (const [i, length] of [5_049, 100, 9_999].entries()) {
      test.core.start("a", { digest: blob.digest, length, from: [peer!] }, test.nowMs)
      test.run(100)
      expect(test.ended[i]).toEqual([
        "a",
        `chunk list does not describe a snapshot of ${length} bytes`
      ])
    }
    expect(test.core.counters.wrong).toBe(0)
  })
})

it("snapshot download returns only correct bytes, in bounded memory, with faulty peers", () => {
  const kinds: ReadonlyArray<PeerBehavior> = [correct, wrong, short, silent, busy, empty, away]
  let completed = 0
  for (let seed = 1; seed <= 150; seed++) {
    const random = new Prng(seed)
    const test = new FetchHarness({}, seed)
    // Each peer occasionally switches to a different behavior.
    const behaviors = Array.from({ length: 1 + random.below(4) }, (): PeerBehavior => {
      let now = random.pick(kinds)
      return (ask: PeerFetch, given, nowMs) => {
        if (random.chance(100)) now = random.pick(kinds)
        return now(ask, given, nowMs)
      }
    })
    const source = randomBlob(1 + random.below(5_000), seed)
    const from = test.peers(source, behaviors)
    for (let tries = 0; tries < 20 && !test.ended.some(([, end]) => typeof end !== "string");) {
      if (test.ended.length === tries++) test.start(source, from)
      for (let i = 0; i < 50 && test.ended.length < tries; i++) {
        test.run(100)
        expect(test.core.size.bytes).toBeLessThanOrEqual(2 * source.bytes.length)
      }
    }
    for (const [, end] of test.ended) if (typeof end !== "string") expect(end).toEqual(source.bytes)
    if (test.ended.some(([, end]) => typeof end !== "string")) completed++
  }
  expect(completed).toBeGreaterThan(40)
})

describe("snapshot download ranges", () => {
  it("requests several chunks at once and verifies each chunk separately", () => {
    const test = new FetchHarness({ fetchRangeBytes: 1_000 })
    const last: PeerBehavior = (ask, given) =>
      given.kind === "ok" && !ask.manifest ? { ...given, bytes: given.bytes.with(-1, 255) } : given
    test.start(blob, test.peers(blob, [last, correct]))
    test.run(1_000)
    expect(test.ended).toEqual(done)
    expect(test.core.counters).toMatchObject({ chunks: 51, wrong: 1 })
    const ranges = test.asks.filter(({ manifest }) => !manifest)
    expect(ranges.length).toBeLessThan(10)
    for (const { length } of ranges) expect(length).toBeLessThanOrEqual(1_000)
  })
})
