/** Runs a snapshot `Downloader` against scripted peers in virtual time. */

import { LIMITS } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { Prng } from "../../../src/base/prng.ts"
import {
  Downloader,
  type FetchResult,
  type PeerFetch
} from "../../../src/server/transfer/download.ts"
import { Offers } from "../../../src/server/transfer/offers.ts"
import { type Blob, makeBlob } from "../../../src/state/blob.ts"

export const TINY_LIMITS = {
  ...LIMITS,
  fetchBytesMax: 10_000,
  fetchChunkBytes: 100,
  fetchRangeBytes: 100,
  fetchOffersMax: 2,
  fetchIdleMs: 3_000,
  fetchBytesPerSecond: 1_000_000,
  fetchRequestsMax: 2,
  fetchTimeoutMs: 200,
  fetchStallMs: 2_000
}

/** Returns a peer's response to a request, or `undefined` if the peer does not respond. */
export type PeerBehavior = (
  ask: PeerFetch,
  correct: FetchResult,
  nowMs: number
) => FetchResult | undefined

export const PEER_BEHAVIORS = {
  correct: (_ask, correct) => correct,
  wrong: (_ask, correct) =>
    correct.kind === "ok" ? { kind: "ok", bytes: correct.bytes.with(0, 255) } : correct,
  short: (_ask, correct) =>
    correct.kind === "ok" ? { kind: "ok", bytes: correct.bytes.subarray(1) } : correct,
  silent: () => undefined,
  busy: () => ({ kind: "throttled", waitMs: 1e9 }),
  empty: () => ({ kind: "not_offered" }),
  away: () => ({ kind: "unreachable" })
} satisfies { readonly [name: string]: PeerBehavior }

export const randomBlob = (length: number, seed = 1): Blob => {
  const random = new Prng(seed)
  return makeBlob(
    Uint8Array.from({ length }, () => random.below(255)),
    TINY_LIMITS.fetchChunkBytes
  )
}

export class FetchHarness {
  nowMs = 0
  readonly core: Downloader
  readonly ended: Array<readonly [key: string, result: Uint8Array | string]> = []
  readonly asks: Array<PeerFetch> = []
  /** The number of bytes that each peer has sent. */
  readonly bytesSent = new Map<NodeId, number>()
  readonly behaviors = new Map<NodeId, PeerBehavior>()
  /** Each peer's response delay, in milliseconds. */
  readonly delays = new Map<NodeId, number>()
  readonly stores = new Map<NodeId, Offers>()
  private readonly limits: typeof TINY_LIMITS
  private readonly random: Prng
  private readonly answers: Array<{ atMs: number; id: number; result: FetchResult }> = []

  constructor(limits: Partial<typeof TINY_LIMITS> = {}, seed = 1) {
    this.limits = { ...TINY_LIMITS, ...limits }
    this.random = new Prng(seed)
    const onEnd = (key: string, _: Uint8Array, result: Uint8Array | string): void => {
      this.ended.push([key, result])
    }
    this.core = new Downloader(this.limits, { request: (a) => this.ask(a), onEnd })
  }

  /** Creates one peer that offers the blob per behavior, with IDs starting at `first`. */
  peers(blob: Blob, behaviors: ReadonlyArray<PeerBehavior>, first = 1): ReadonlyArray<NodeId> {
    return behaviors.map((behavior, i) => {
      const store = this.stores.get(first + i) ?? new Offers(this.limits)
      store.offer(1, blob, this.nowMs)
      this.stores.set(first + i, store)
      this.behaviors.set(first + i, behavior)
      return first + i
    })
  }

  start(blob: Blob, from: ReadonlyArray<NodeId>, key = "a"): void {
    this.core.start(key, { digest: blob.digest, length: blob.bytes.length, from }, this.nowMs)
  }

  run(ms: number): void {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs;) {
      this.nowMs++
      const due = this.answers.filter(({ atMs }) => atMs <= this.nowMs)
      for (const answer of due) {
        this.answers.splice(this.answers.indexOf(answer), 1)
        this.core.handleResult(answer.id, answer.result, this.nowMs)
      }
      if (this.nowMs % 10 === 0) this.core.tick(this.nowMs)
    }
  }

  private ask(ask: PeerFetch): void {
    const { peer, id } = ask
    this.asks.push(ask)
    const correct = this.stores.get(peer)!.serve(9, ask, this.nowMs)
    const result = this.behaviors.get(peer)!(ask, correct, this.nowMs)
    if (result === undefined) return
    if (result.kind === "ok") {
      this.bytesSent.set(peer, (this.bytesSent.get(peer) ?? 0) + result.bytes.length)
    }
    const delayMs = this.delays.get(peer) ?? 1 + this.random.below(20)
    this.answers.push({ atMs: this.nowMs + delayMs, id, result })
  }
}
