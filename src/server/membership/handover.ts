/**
 * Moves the replicated state from one epoch to the next.
 *
 * A node supplies three kinds of snapshot:
 * - While it takes part in a change, a recent one, which candidates prefetch (prefetch.ts).
 * - Once it has executed the stop sign, the final one, which is the next epoch's initial state.
 * - Once it has opened an epoch, that initial state from its disk, until every member has opened
 *   the epoch too. A late member thus starts from the same state as the others, and no protocol has
 *   to support a start from any other checkpoint.
 *
 * Invariant: in a Byzantine group, an initial state is accepted only if its digest is certified.
 */

import { bytesEqual } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Clock } from "../../base/ports.ts"
import { withAddresses } from "../../base/withAddresses.ts"
import { type Blob, toBlob } from "../../state/blob.ts"
import { makeStateInfo, type StateInfo } from "../../wire/membershipStatus.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { Engine } from "../engine/engine.ts"
import type { Snapshot } from "../engine/types/snapshot.ts"
import { Downloader, type FetchResult, type PeerFetch } from "../transfer/download.ts"
import { type FetchRange, Offers, type RangeReply } from "../transfer/offers.ts"
import type { InitialState } from "../wal/inheritedState.ts"
import { Prefetcher } from "./prefetch.ts"
import type { Peer } from "./survey.ts"

export interface State extends InitialState {
  readonly info: StateInfo
}

export interface HandoverPorts<Plan extends EpochPlan> {
  readonly clock: Clock
  /** Logs a warning. */
  readonly report: (message: string) => void
  /** Calls `done` at most once, and never synchronously. */
  readonly requestRange: (
    peer: Peer<Plan>,
    range: FetchRange,
    done: (result: FetchResult) => void
  ) => void
}

/** A peer, and the snapshots that it has reported. */
export interface Holder<Plan extends EpochPlan> {
  readonly peer: Peer<Plan>
  readonly states: ReadonlyArray<StateInfo>
}

/** The age at which the snapshot for candidates is replaced. */
const RECENT_MS = 10_000
/** How often the state is hashed while a change is waiting. Only modified chunks take time. */
const HASH_MS = 500
/** The interval between warnings while a state cannot be fetched. */
const FAILING_MS = 10_000
/**
 * The share of a tick for encoding: small while calls execute, and large once they have stopped.
 */
const TICK_SHARE = { recent: 0.2, final: 0.9 }

export class Handover<Plan extends EpochPlan> {
  private readonly limits: Limits
  private readonly ports: HandoverPorts<Plan>
  private readonly offers: Offers
  private readonly downloader: Downloader
  private readonly prefetcher: Prefetcher
  /** The initial states that this node can supply, by epoch. */
  readonly held = new Map<number, ReadonlyArray<State>>()
  /** The snapshots that are being encoded. */
  private preparing: { isFinal: boolean; snapshots: ReadonlyMap<MethodId, Snapshot> } | undefined
  /** When the last snapshots were taken, and how many have been encoded for this change. */
  private takenMs = Number.NEGATIVE_INFINITY
  private rounds = 0
  /** When recent snapshots were last offered, or `undefined` if none is on offer. */
  private offeredMs: number | undefined
  /** The peers that the downloader knows by their IDs. */
  private readonly sources = new Map<NodeId, Peer<Plan>>()
  /** The snapshots of an initial state that are being fetched, by protocol. */
  private readonly wanted = new Map<MethodId, { readonly info: StateInfo; blob?: Blob }>()
  /** Since when those fetches have been failing without a warning. */
  private failingMs: number | undefined
  private refusedMs = Number.NEGATIVE_INFINITY

  /** @param protocols the protocols whose states carry over */
  constructor(protocols: ReadonlyArray<MethodId>, limits: Limits, ports: HandoverPorts<Plan>) {
    this.limits = limits
    this.ports = ports
    const findHeld = (digest: Uint8Array) =>
      [...this.held.values()].flat().find(({ info }) => bytesEqual(info.digest, digest))?.blob
    this.offers = new Offers(limits, findHeld)
    const { request, onEnd } = this
    this.downloader = new Downloader(limits, { request, onEnd })
    this.prefetcher = new Prefetcher(limits, {
      protocols,
      request,
      start: (protocol, target) => this.downloader.start(`${protocol}`, target, this.nowMs),
      onRefused: (reason) => this.reportRefusal(reason)
    })
  }

  /** Call this every `tickMs`. */
  tick(): void {
    this.offers.expire(this.nowMs)
    this.downloader.tick(this.nowMs)
  }

  // ---------------------------------------------------------------- supplying

  /**
   * Encodes the next part of the engine's final state, or else of a recent one if `isWanted`.
   * Hashing a recent state also leaves less to do while the group is paused.
   */
  prepare(
    epoch: number,
    engine: Pick<Engine, "status" | "getHandoffSnapshots">,
    isWanted: boolean
  ) {
    const isFinal = engine.status.isStopped
    if (!isFinal && !isWanted) return this.stopOffering()
    if (this.preparing === undefined) {
      if (isFinal ? this.held.has(epoch + 1) : this.nowMs < this.takenMs + HASH_MS) return
      this.preparing = { isFinal, snapshots: engine.getHandoffSnapshots() }
      this.takenMs = this.nowMs
    }
    // A recent snapshot is finished even after the stop sign, as the final one reuses its hashes.
    const { snapshots, isFinal: wasFinal } = this.preparing
    const untilMs = this.nowMs + this.limits.tickMs * TICK_SHARE[isFinal ? "final" : "recent"]
    for (const snapshot of snapshots.values()) {
      do snapshot.prepare(this.limits.logPartBytes)
      while (!snapshot.isReady && this.nowMs < untilMs)
      if (!snapshot.isReady) return
    }
    this.preparing = undefined
    if (wasFinal) this.held.set(epoch + 1, [...snapshots].map(toState))
    else this.offer(snapshots)
  }

  private offer(snapshots: ReadonlyMap<MethodId, Snapshot>): void {
    // Much of a large state can change during the first round, which hashes all of it.
    const isOutdated = this.rounds++ === 0 && this.nowMs > this.takenMs + HASH_MS
    if (isOutdated || (this.offeredMs !== undefined && this.nowMs < this.offeredMs + RECENT_MS))
      return
    for (const [protocol, snapshot] of snapshots) this.offers.offer(protocol, snapshot, this.nowMs)
    this.offeredMs = this.nowMs
  }

  stopOffering(): void {
    this.offers.clear()
    this.preparing = undefined
    this.rounds = 0
    this.offeredMs = undefined
  }

  get isPrepared(): boolean {
    return this.offeredMs !== undefined
  }
  /** Returns true if a candidate has acknowledged this node's recent state. */
  hasFetched(candidate: NodeId): boolean {
    return this.offers.hasFetched(candidate)
  }
  get initialStates() {
    return Array.from(this.held, ([epoch, all]) => ({ epoch, states: all.map(({ info }) => info) }))
  }
  serve(peer: NodeId, range: FetchRange): RangeReply {
    return this.offers.serve(peer, range, this.nowMs)
  }

  // ---------------------------------------------------------------- fetching

  /** Keeps a candidate's copy of the state recent. */
  prefetch(members: ReadonlyArray<Peer<Plan>>): void {
    this.wanted.clear()
    for (const peer of members) this.sources.set(peer.id, peer)
    this.downloader.retainParts(this.nowMs)
    this.prefetcher.tick(
      members.map(({ id }) => id),
      this.nowMs
    )
  }
  get hasPrefetched(): boolean {
    return this.prefetcher.hasState
  }

  /** Continues to download the states that the holders report, and returns them once complete. */
  fetch(holders: ReadonlyArray<Holder<Plan>>): ReadonlyArray<State> | undefined {
    this.prefetcher.stop()
    for (const { peer } of holders) this.sources.set(peer.id, peer)
    const from = holders.map(({ peer }) => peer.id)
    const states = holders[0]!.states.map((info) => {
      const { protocol, digest, length } = info
      const known = this.wanted.get(protocol)
      if (known?.blob !== undefined && bytesEqual(known.info.digest, digest))
        return { info, blob: known.blob }
      this.wanted.set(protocol, { info })
      return void this.downloader.start(`${protocol}`, { digest, length, from }, this.nowMs)
    })
    if (!states.every((it) => it !== undefined)) return undefined
    this.wanted.clear()
    this.failingMs = undefined
    return states
  }

  private readonly request = ({ id, peer, ...range }: PeerFetch): void =>
    this.ports.requestRange(this.sources.get(peer)!, range, (result) =>
      id < 0
        ? this.prefetcher.handleResult(id, result)
        : this.downloader.handleResult(id, result, this.nowMs)
    )

  private readonly onEnd = (
    key: string,
    digest: Uint8Array,
    bytes: Uint8Array | string,
    manifest?: Uint8Array
  ): void => {
    const wanted = this.wanted.get(Number(key))
    if (wanted === undefined) return this.prefetcher.onFetchEnd(digest, bytes)
    if (typeof bytes === "string") this.reportFailure(bytes)
    else if (bytesEqual(wanted.info.digest, digest))
      wanted.blob = toBlob(bytes, { manifest: manifest!, digest })
  }

  /** One failure is normal, because a holder may have just restarted or moved on. */
  private reportFailure(reason: string): void {
    this.failingMs ??= this.nowMs
    if (this.nowMs < this.failingMs + FAILING_MS) return
    this.failingMs = this.nowMs
    const problem = `failed to fetch the epoch's initial state: ${reason}`
    this.report(`${problem}; check those members' disks, or replace this member`)
  }

  private reportRefusal(reason: string): void {
    if (this.nowMs < this.refusedMs + FAILING_MS) return
    this.refusedMs = this.nowMs
    this.report(reason)
  }

  private report(line: string): void {
    const addresses = new Map(
      Array.from(this.sources, ([id, { plan }]) => [id, `${plan.addresses.get(id)}`])
    )
    this.ports.report(withAddresses(line, addresses))
  }

  private get nowMs(): number {
    return this.ports.clock.nowMs()
  }
}

const toState = ([protocol, blob]: readonly [MethodId, Snapshot]): State => {
  const { index, digest, length } = blob
  return { info: makeStateInfo({ protocol, index, digest, length }), blob }
}
