/**
 * State transfer, by which a lagging member obtains a snapshot from its peers.
 *
 * This class is the replica's entry point to two components: {@link Offers} serves this node's
 * snapshots, and {@link Downloader} fetches and verifies those of its peers. See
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

export interface StateTransferOptions {
  readonly limits: Limits
  readonly clock: Clock
  /** Sends a request to a peer. It is `undefined` if this host cannot download snapshots. */
  readonly request: ((ask: PeerFetch) => void) | undefined
  /** Returns a snapshot that the node holds, whether or not it is among the latest offers. */
  readonly findCheckpoint: (digest: Uint8Array) => Blob | undefined
  readonly deliver: (input: Input) => void
}

export class StateTransfer {
  private readonly options: StateTransferOptions
  private readonly offers: Offers
  private readonly downloader: Downloader

  constructor(options: StateTransferOptions) {
    const { limits } = options
    this.options = options
    this.offers = new Offers(limits, options.findCheckpoint)
    this.downloader = new Downloader(limits, {
      request: (ask) => options.request?.(ask),
      onEnd: (key, digest, result, manifest) =>
        this.onFetchEnd(Number(key), digest, result, manifest)
    })
  }

  offer(protocol: MethodId, blob: Blob): void {
    this.offers.offer(protocol, blob, this.options.clock.nowMs())
  }

  start({ protocol, ...wanted }: Extract<Output, { kind: "fetch" }>): void {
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

  handleResult(id: number, result: FetchResult): void {
    this.downloader.handleResult(id, result, this.options.clock.nowMs())
  }

  /** @param peer the requester, whom the caller must have authenticated */
  serve(peer: NodeId, range: FetchRange): RangeReply {
    const { clock, findCheckpoint } = this.options
    const checkpoint = findCheckpoint(range.digest)
    // The download must be able to finish, even if a later checkpoint becomes stable meanwhile.
    if (checkpoint !== undefined) this.offers.keep(checkpoint, clock.nowMs())
    return this.offers.serve(peer, range, clock.nowMs())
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

  private onFetchEnd(
    protocol: MethodId,
    digest: Uint8Array,
    result: Uint8Array | string,
    manifest?: Uint8Array
  ): void {
    const atMs = this.options.clock.nowMs()
    this.options.deliver({ kind: "fetched", atMs, protocol, digest, result, manifest })
  }
}
