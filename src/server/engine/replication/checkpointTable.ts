/** A state machine's own checkpoints, from the stable one on. checkpoints.ts drives them. */

import { NO_BYTES } from "../../../base/bytes.ts"
import type { Snapshot } from "../types/snapshot.ts"

export interface Checkpoint {
  readonly index: number
  /** The protocol's encoded position, which is empty if it has none. */
  readonly position: Uint8Array
  /** Set once the index has been applied. */
  snapshot?: Snapshot
  /** Whether this process has announced the checkpoint, and has run `onCheckpoint` for it. */
  isAnnounced?: true
  isSettled?: true
}
export type TakenCheckpoint = Checkpoint & { readonly snapshot: Snapshot }

/** The stable checkpoint and two later ones. */
const SNAPSHOTS_MAX = 3

export class CheckpointTable {
  private readonly byIndex = new Map<number, Checkpoint>()

  /** The checkpoints in ascending order, including those that have only been decided. */
  get all(): ReadonlyArray<Checkpoint> {
    return [...this.byIndex.values()].sort((a, b) => a.index - b.index)
  }

  /** The checkpoints that have snapshots, in ascending order. */
  get taken(): ReadonlyArray<TakenCheckpoint> {
    return this.all.filter((it): it is TakenCheckpoint => it.snapshot !== undefined)
  }

  get(index: number): Checkpoint | undefined {
    return this.byIndex.get(index)
  }

  add(index: number, position = NO_BYTES): void {
    this.byIndex.set(index, { index, position })
  }

  /** Returns true if a checkpoint follows `index`, and there is no room for its snapshot. */
  blocks(index: number): boolean {
    return this.byIndex.has(index) && this.taken.length >= SNAPSHOTS_MAX
  }

  deleteBelow(index: number): void {
    for (const at of this.byIndex.keys()) if (at < index) this.byIndex.delete(at)
  }
}
