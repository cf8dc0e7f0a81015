/**
 * Decodes the snapshots that a node fetches from peers or replays from the WAL.
 *
 * A large snapshot takes too long to decode in one turn, so a fetched snapshot is decoded in steps.
 *
 * Invariant: malformed bytes yield `undefined` and never throw, because they may come from a peer.
 */

import { assert } from "../../../base/assert.ts"
import { runToEnd } from "../../../base/runToEnd.ts"
import type { Blob } from "../../../state/blob.ts"
import { decodeSteps } from "../../../state/stateCodec.ts"
import type { SnapshotPartEntry } from "../types/walRecord.ts"

type Fetched = Pick<Blob, "bytes" | "manifest">
export type DecodedSnapshot = Fetched & { readonly parts: unknown }

export class SnapshotDecoder {
  /** The incremental decoder for a fetched snapshot. */
  private current:
    | { readonly fetched: Fetched; readonly steps: Generator<number, unknown> }
    | undefined
  /** The parts of a snapshot that replay has read from the WAL so far. */
  private replayedParts: Array<Uint8Array> = []

  /** Collects one part of a snapshot during WAL replay. */
  addPart({ partNumber, body }: SnapshotPartEntry): void {
    if (partNumber === 0) this.replayedParts = []
    this.replayedParts.push(body)
  }

  /** Decodes a snapshot from a peer or the WAL. Returns `undefined` if the bytes are malformed. */
  decode(bytes: Uint8Array): unknown {
    return runToEnd(this.decodeInSteps(bytes))
  }
  private *decodeInSteps(bytes: Uint8Array): Generator<number, unknown> {
    const pieces = bytes.length === 0 ? this.replayedParts : [bytes]
    this.replayedParts = []
    try {
      return yield* decodeSteps(pieces)
    } catch {
      return undefined
    }
  }

  /** Starts decoding a fetched snapshot. {@link advance} does the work. */
  begin(fetched: Fetched): void {
    this.current = { fetched, steps: this.decodeInSteps(fetched.bytes) }
  }
  get isActive(): boolean {
    return this.current !== undefined
  }
  /**
   * Decodes the next part. After the last part, its `parts` are the result of {@link decode}.
   * @param stepBytes the number of bytes that the node could encode in the same time
   */
  advance(stepBytes: number): DecodedSnapshot | undefined {
    assert(this.current !== undefined, "decoding must have begun")
    const { fetched, steps } = this.current
    for (let left = DECODE_SPEEDUP * stepBytes; left > 0;) {
      const { done, value } = steps.next()
      if (done === true) {
        this.current = undefined
        return { ...fetched, parts: value }
      }
      left -= value
    }
    return undefined
  }
}

/** Decoding is about this many times faster than encoding and hashing. */
const DECODE_SPEEDUP = 4
