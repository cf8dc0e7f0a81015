/**
 * Fetches the states of an epoch at a member that is new in the next one, before that begins. The
 * others wait for it, because from then on it counts for quorums. When they have begun, only the
 * chunks are left to fetch that have changed meanwhile.
 */
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { FetchResult, FetchTarget, PeerFetch } from "./download.ts"
import { decodeOffers, type FetchRange, type OfferInfo } from "./offers.ts"

export interface PrefetcherPorts {
  /** Those whose states the node needs. A faulty member could offer any number of others. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly request: (ask: PeerFetch) => void
  /** {@link Prefetcher.onFetchEnd} is called with the result. */
  readonly start: (protocol: MethodId, wanted: FetchTarget) => void
}

/** A new member asks one of the others after so long. */
const POLL_MS = 200
/**
 * Then the next one has its turn. A faulty member could send its state a little at a time. So each
 * turn in vain makes the next ones longer, until a correct member can send all of it.
 */
const TURN_MS = 10_000

const KEEP_ALIVE_MS = 5_000
/** The request for the list of states. */
const LIST_OFFERS: FetchRange = { digest: NO_BYTES, manifest: true, offset: 0, length: 0 }

export class Prefetcher {
  private readonly limits: Limits
  private readonly ports: PrefetcherPorts
  /** The member that was asked last. */
  private from: NodeId = 0
  /** What is still to be fetched from it. */
  private left: Array<OfferInfo> = []
  /** The digest that was fetched last of each protocol. */
  private readonly fetched = new Map<MethodId, Uint8Array>()
  private nextPollMs = 0
  private lastKeepAliveMs = 0
  private turnMs = TURN_MS
  private turnUntilMs = 0
  /** Below zero: a {@link Downloader} has the others. */
  private lastId = 0
  /** The request for the list of states. */
  private pollId = 0

  constructor(limits: Limits, ports: PrefetcherPorts) {
    this.limits = limits
    this.ports = ports
  }

  /**
   * Looks again and again: a member that has started again has forgotten who has its states.
   * @param members that are connected, with rising ids
   */
  tick(members: ReadonlyArray<NodeId>, nowMs: number): void {
    if (this.left.length > 0 && nowMs < this.turnUntilMs) return this.sendKeepAlives(members, nowMs)
    if (nowMs < this.nextPollMs || members.length === 0) return
    if (this.left.length > 0) this.turnMs *= 2
    this.stop()
    this.nextPollMs = nowMs + POLL_MS
    this.turnUntilMs = nowMs + this.turnMs
    this.from = members.find((node) => node > this.from) ?? members[0]!
    this.pollId = this.sendRequest(LIST_OFFERS)
  }

  /** Members that this one has not asked for long no longer wait for it. */
  private sendKeepAlives(members: ReadonlyArray<NodeId>, nowMs: number): void {
    if (nowMs < this.lastKeepAliveMs + KEEP_ALIVE_MS) return
    this.lastKeepAliveMs = nowMs
    for (const peer of members) if (peer !== this.from) this.sendRequest(LIST_OFFERS, peer)
  }

  handleResult(id: number, result: FetchResult): void {
    if (id !== this.pollId || this.left.length > 0 || result.kind !== "ok") return
    const { fetchBytesMax } = this.limits
    const offered = decodeOffers(result.bytes)?.filter(({ length }) => length <= fetchBytesMax)
    this.left = this.ports.protocols.flatMap(
      (protocol) => offered?.find((it) => it.protocol === protocol) ?? []
    )
    this.fetchNext()
  }

  /** @param digest what was fetched. An earlier fetch may end after the next one has begun */
  onFetchEnd(digest: Uint8Array, result: Uint8Array | string): void {
    const [done] = this.left
    if (done === undefined || !bytesEqual(done.digest, digest)) return
    if (typeof result === "string") return this.stop()
    this.fetched.set(done.protocol, done.digest)
    this.fetchNext()
  }

  /** An answer that comes later starts nothing. */
  stop(): void {
    this.left = []
    this.pollId = 0
  }

  private fetchNext(): void {
    for (let [next] = this.left; next !== undefined; [next] = this.left) {
      const { protocol, digest, length } = next
      const before = this.fetched.get(protocol)
      if (before === undefined || !bytesEqual(before, digest))
        return this.ports.start(protocol, { digest, length, from: [this.from] })
      this.left.shift()
      // Tells the member that this one has all of it.
      this.sendRequest({ digest, manifest: false, offset: length, length: 0 })
    }
  }

  private sendRequest(range: FetchRange, peer = this.from): number {
    const id = --this.lastId
    this.ports.request({ id, peer, ...range })
    return id
  }
}
