import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { WalEntry } from "../../../server/engine/types/walRecord.ts"
import { isStateFile, openStateFile } from "../../../server/wal/inheritedState.ts"
import { RecentBodies } from "../../../server/wal/recentBodies.ts"
import { Wal } from "../../../server/wal/wal.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import { decodeParts, WalChecker } from "../../invariants/checkWal.ts"
import type { Violation } from "../../linearizability/propertyViolation.ts"
import type { World } from "../network/world.ts"
import type { DiskCopy, SimDisk } from "./simDisk.ts"

/** What a host has made durable. A `segment` is the creation or removal of a file of the log. */
export type DurableWrite = "log" | "checkpoint" | "segment" | "state" | "manifest"

export interface SimStorageOptions {
  readonly world: World
  readonly node: NodeId
  readonly disk: SimDisk
  readonly limits: Limits
  readonly random: Prng
  readonly checkers: Checkers
  readonly onDurable: (write: DurableWrite) => void
  /** The probability that a tick compacts the log, which would otherwise have to grow large. */
  readonly compactsPerMille?: number
}

/** A node's WAL, together with the checker that tracks its records across restarts. */
export class SimStorage {
  readonly disk: SimDisk
  private readonly options: SimStorageOptions
  compactedOpens = 0
  private wal: Wal | undefined
  private checker: WalChecker
  private storeId: Uint8Array
  /** Whether the next `open` may create a WAL on an empty disk, as an operator would request. */
  private isNew = true
  private hasCheckpoint = false
  /** The newest record at the last forced compaction. */
  private compactedAt = 0

  constructor(options: SimStorageOptions) {
    this.options = options
    this.disk = options.disk
    this.disk.onDurable = (name, change) =>
      options.onDurable(change === "existence" ? "segment" : isStateFile(name) ? "state" : "log")
    this.storeId = options.random.bytes(16)
    this.checker = this.makeChecker()
  }

  /** Erases the disk, after which `open` must refuse to start. */
  wipe(): void {
    const { world, node, checkers, random } = this.options
    world.record("lost its disk", node, 0)
    checkers.onStateLost(node)
    this.disk.wipe()
    this.checker = this.makeChecker()
    this.storeId = random.bytes(16)
  }

  /**
   * Replaces the disk's contents with an older copy, as if an operator had restored a backup. The
   * rollback loses durable records on purpose, so WAL checking is suspended until it is undone.
   *
   * @returns a function that restores the newest contents
   */
  rollBack(older: DiskCopy): () => void {
    const { world, node } = this.options
    const [newest, newestChecker] = [this.disk.copy(), this.checker]
    world.record("disk rolled back", node, 0)
    this.disk.restore(older)
    const ignore = (): void => {}
    this.checker = new WalChecker({ onDurable: ignore, onCheckpoint: ignore, onViolation: ignore })
    return () => {
      world.record("latest disk restored", node, 0)
      this.disk.restore(newest)
      this.checker = newestChecker
    }
  }

  /**
   * Allows the next `open` to create a WAL on an empty disk. After `wipe`, this simulates an
   * operator who reinitializes a node that has forgotten the messages it sent.
   */
  init(): void {
    this.isNew = true
  }

  /**
   * Opens the WAL, or returns `undefined` if the node cannot start from this disk.
   *
   * @throws ProcessKilledError if a disk operation kills the process
   */
  open(): Wal | undefined {
    const { world, node, disk, limits } = this.options
    const empty = disk.empty
    const options = { disk: disk.mount(), limits, init: this.isNew, storeId: this.storeId }
    const log = Wal.open({ ...options, owner: `node ${node}` })
    disk.throwIfKilled()
    if (log instanceof Wal) {
      if (empty && !this.isNew) this.fail("P4", `node ${node} started on an empty disk`)
      this.isNew = false
      this.wal = log
      if (this.hasCheckpoint) this.compactedOpens++
      return this.checker.wrap(log)
    }
    if (empty) world.record("rejected its empty disk", node, 0)
    else
      this.fail(
        "internal",
        `node ${node} failed to open its write-ahead log: ${log.location}: ${log.reason}`
      )
    return undefined
  }

  private fail(property: Violation["property"], detail: string): void {
    this.options.checkers.fail({ property, nodes: [this.options.node], detail })
  }

  onTick(): void {
    const { random, compactsPerMille = 0 } = this.options
    if (this.wal === undefined || this.wal.appended === this.compactedAt) return
    if (compactsPerMille === 0 || !random.chance(compactsPerMille)) return
    this.compactedAt = this.wal.appended
    this.wal.checkpointWanted = true
  }

  private readonly loadInherited = (entry: WalEntry): WalEntry =>
    entry.kind === "inherited"
      ? { ...entry, kind: "installed", body: openStateFile(this.wal!.readFile, entry).bytes }
      : entry

  private makeChecker(): WalChecker {
    const { checkers, node, world } = this.options
    const recent = new RecentBodies()
    return new WalChecker({
      onDurable: (parts) => {
        const record = decodeParts(parts, recent)
        checkers.onDurable(node, record && { entries: record.entries.map(this.loadInherited) })
      },
      onCheckpoint: () => {
        this.hasCheckpoint = true
        world.record("checkpoint", node, 0)
        this.options.onDurable("checkpoint")
      },
      onViolation: (what) => this.fail("durability", `write-ahead log of node ${node}: ${what}`)
    })
  }
}
