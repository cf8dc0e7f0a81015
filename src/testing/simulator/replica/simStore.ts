import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { Repeats } from "../../../replica/wal/dedup.ts"
import { LogCore } from "../../../replica/wal/wal.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import { decodeParts, LogMemory } from "../../invariants/checkWal.ts"
import type { World } from "../network/world.ts"
import type { DiskCopy, SimDisk } from "./simDisk.ts"

export interface SimStoreOptions {
  readonly world: World
  readonly node: NodeId
  readonly disk: SimDisk
  readonly limits: Limits
  readonly random: Prng
  readonly checkers: Checkers
}

/** The log of one node, which lasts through restarts, and the checker's memory of its records. */
export class SimStore {
  readonly disk: SimDisk
  private readonly options: SimStoreOptions
  private memory: LogMemory
  private storeId: Uint8Array
  /** The next open makes a new log if the disk is empty, as an operator orders it. */
  private isNew = true

  constructor(options: SimStoreOptions) {
    this.options = options
    this.disk = options.disk
    this.storeId = options.random.bytes(16)
    this.memory = this.remember()
  }

  /** Empties the disk. The next open must refuse it. */
  lose(): void {
    const { world, node, checkers, random } = this.options
    world.happened("lost its disk", node, 0)
    checkers.forgot(node)
    this.disk.wipe()
    this.memory = this.remember()
    this.storeId = random.bytes(16)
  }

  /**
   * Puts an older copy onto the disk. The checkers see nothing of its log.
   * @returns a function that puts the newest contents back
   */
  goBack(older: DiskCopy): () => void {
    const { world, node } = this.options
    const [newest, memory] = [this.disk.copy(), this.memory]
    world.happened("got an older copy of its disk", node, 0)
    this.disk.restore(older)
    const ignore = (): void => {}
    this.memory = new LogMemory({ durable: ignore, checkpoint: ignore, broken: ignore })
    return () => {
      world.happened("got its newest disk back", node, 0)
      this.disk.restore(newest)
      this.memory = memory
    }
  }

  /** Orders a new log on the empty disk, although the node has sent messages. */
  init(): void {
    this.isNew = true
  }

  /** @throws ProcessKilled if an operation of the disk kills the process */
  open(): LogCore | undefined {
    const { world, node, disk, checkers, limits } = this.options
    const empty = disk.empty
    const options = { disk: disk.mount(), limits, init: this.isNew, storeId: this.storeId }
    const log = LogCore.open({ ...options, owner: `node ${node}` })
    disk.live()
    if (log instanceof LogCore) {
      if (empty && !this.isNew) checkers.fail(`P4: node ${node} starts on an empty disk`)
      this.isNew = false
      return this.memory.wrap(log)
    }
    if (empty) world.happened("refused its empty disk", node, 0)
    else checkers.fail(`the store of node ${node} is refused: ${log.where}: ${log.what}`)
    return undefined
  }

  private remember(): LogMemory {
    const { checkers, node, world } = this.options
    const repeats = new Repeats()
    return new LogMemory({
      durable: (parts) => checkers.durable(node, decodeParts(parts, repeats)),
      checkpoint: () => world.happened("checkpoint", node, 0),
      broken: (what) => checkers.fail(`the log of node ${node}: ${what}`)
    })
  }
}
