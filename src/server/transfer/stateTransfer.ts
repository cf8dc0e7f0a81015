/**
 * State transfer, by which a lagging or new member obtains a snapshot from its peers.
 *
 * This class is the replica's entry point to three components: {@link Offers} serves this node's
 * snapshots, {@link Downloader} fetches and verifies those of its peers, and {@link Prefetcher}
 * drives the downloader on a new member until the engine requests a snapshot itself. See
 * docs/decisions/0020-state-transfer.md.
 */

import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Clock } from "../../base/ports.ts"
import type { Blob } from "../../state/blob.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { Input } from "../engine/types/input.ts"
import type { Output } from "../engine/types/output.ts"
import { Downloader, type FetchResult, type PeerFetch } from "./download.ts"
import { type FetchRange, Offers, type RangeReply } from "./offers.ts"
import { Prefetcher } from "./prefetch.ts"

export interface StateTransferOptions {
  /** The protocols that have a state machine. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly limits: Limits
  readonly clock: Clock
  /** Sends a request to a peer. It is `undefined` if this host cannot download snapshots. */
  readonly request: ((ask: PeerFetch) => void) | undefined
  readonly deliver: (input: Input) => void
}

export class StateTransfer {
  private readonly options: StateTransferOptions
  private readonly offers: Offers
  private readonly downloader: Downloader
  private readonly prefetcher: Prefetcher
  /** The protocols for which the engine has requested a snapshot, as opposed to a prefetch. */
  private readonly wanted = new Set<MethodId>()

  constructor(options: StateTransferOptions) {
    const { limits } = options
    this.options = options
    this.offers = new Offers(limits)
    const ports = {
      request: (ask: PeerFetch): void => options.request?.(ask),
      onEnd: (key: string, digest: Uint8Array, result: Uint8Array | string): void =>
        this.onFetchEnd(Number(key), digest, result)
    }
    this.downloader = new Downloader(limits, ports)
    this.prefetcher = new Prefetcher(limits, {
      protocols: options.protocols,
      request: ports.request,
      start: (protocol, wanted) =>
        this.downloader.start(String(protocol), wanted, options.clock.nowMs())
    })
  }

  offer(protocol: MethodId, blob: Blob): void {
    this.offers.offer(protocol, blob, this.options.clock.nowMs())
  }

  start({ protocol, ...wanted }: Extract<Output, { kind: "fetch" }>): void {
    // This fetch may replace a prefetch, which would then never report its end.
    this.prefetcher.stop()
    this.wanted.add(protocol)
    if (this.options.request === undefined)
      return this.onFetchEnd(
        protocol,
        wanted.digest,
        "state transfer is not available on this host"
      )
    this.downloader.start(String(protocol), wanted, this.options.clock.nowMs())
  }

  /** See {@link Downloader.failIfStuck}. */
  failIfStuck(protocol: MethodId): void {
    this.downloader.failIfStuck(String(protocol), this.options.clock.nowMs())
  }

  /**
   * Downloads the current members' snapshots while this node is waiting to join the group, so that
   * little remains to fetch when the membership change takes effect. Call this every `tickMs`.
   *
   * @param members the connected members, in ascending order of ID
   */
  prefetch(members: ReadonlyArray<NodeId>): void {
    if (this.wanted.size > 0) return
    const nowMs = this.options.clock.nowMs()
    this.downloader.retainParts(nowMs)
    this.prefetcher.tick(members, nowMs)
  }
  /** See {@link Offers.hasFetched}. */
  hasFetched(member: NodeId): boolean | undefined {
    return this.offers.hasFetched(member, this.options.clock.nowMs())
  }
  /** Call this when a member reconnects, because it may have restarted and lost its download. */
  forget(member: NodeId): void {
    this.offers.forget(member)
  }
  /**
   * During a membership change, this node retains its final snapshots for the new members. This
   * method lets them expire. Call it once the new epoch has begun and produces its own snapshots.
   */
  release(): void {
    this.offers.release()
  }

  handleResult(id: number, result: FetchResult): void {
    if (id < 0) return this.prefetcher.handleResult(id, result)
    this.downloader.handleResult(id, result, this.options.clock.nowMs())
  }

  /** @param peer the requester, whom the caller must have authenticated */
  serve(peer: NodeId, range: FetchRange): RangeReply {
    return this.offers.serve(peer, range, this.options.clock.nowMs())
  }

  tick(): void {
    const nowMs = this.options.clock.nowMs()
    this.offers.expire(nowMs)
    this.downloader.tick(nowMs)
  }

  get size(): { readonly offers: number; readonly offered: number; readonly fetched: number } {
    const { offers, bytes } = this.offers.size
    return { offers, offered: bytes, fetched: this.downloader.size.bytes }
  }
  get counters(): Downloader["counters"] & Offers["counters"] {
    return { ...this.downloader.counters, ...this.offers.counters }
  }

  private onFetchEnd(protocol: MethodId, digest: Uint8Array, result: Uint8Array | string): void {
    if (!this.wanted.delete(protocol)) return this.prefetcher.onFetchEnd(digest, result)
    const atMs = this.options.clock.nowMs()
    this.options.deliver({ kind: "fetched", atMs, protocol, digest, result })
  }
}
