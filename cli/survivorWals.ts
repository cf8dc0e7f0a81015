/**
 * Opens a surviving member's write-ahead logs for `quorate recover`. There is one log for each
 * epoch that the member was running. Corrupt logs are salvaged in part.
 *
 * Invariant: whatever is discarded from a log appears in {@link SurvivorWals.describeLosses}.
 */

import type { NodeId } from "../src/base/NodeId.ts"
import type { Disk } from "../src/base/ports.ts"
import { runToEnd } from "../src/base/runToEnd.ts"
import { formatCause, StorageError } from "../src/group/errors.ts"
import { formatOwner } from "../src/runtime/host/epochRuntime.ts"
import type { AppliedIndex, EpochWal } from "../src/server/membership/recovery.ts"
import { replayWal } from "../src/server/replicaCore.ts"
import { decodeDecisions } from "../src/server/wal/recordCodec.ts"
import { type SalvageResult, salvageWal } from "../src/server/wal/salvage.ts"
import type { LaneKey } from "../src/wire/messages/laneKey.ts"
import { openWal } from "./epochDirectory.ts"

export class SurvivorWals {
  readonly logs: ReadonlyArray<EpochWal>
  private readonly salvaged: Array<SalvageResult> = []
  private readonly truncations = new Set<string>()
  /** For each lane, the highest index known to be decided. */
  private readonly lastDecided = new Map<LaneKey, number>()

  /** @param disks the disk of each epoch by its number, oldest first; writes must be disabled */
  constructor(disks: ReadonlyMap<number, Disk>, id: NodeId, group: string) {
    this.logs = Array.from(disks, ([number, whole]): EpochWal => {
      const salvaged = salvageWal(whole, formatOwner(id, group))
      if (salvaged !== undefined) this.salvaged.push(salvaged)
      salvaged?.readDiscarded((record) => this.recordDecisions(decodeDecisions(record)))
      const disk = salvaged === undefined ? whole : salvaged.prefix
      const replay: EpochWal["replay"] = (each) => {
        if (disk === undefined) return
        const log = openWal(disk, id, group)
        const replaying = replayWal(log, (record) => {
          this.recordDecisions(record.entries.filter((entry) => entry.kind === "decided"))
          each(record)
        })
        const invalid = runToEnd(replaying)
        if (invalid !== undefined) throw new StorageError(invalid)
        if (log.repairWarning !== undefined) this.truncations.add(log.repairWarning)
      }
      return { number, replay, isSalvaged: salvaged !== undefined }
    })
  }

  /** Describes each corruption on one line. */
  get corruptions(): ReadonlyArray<string> {
    return this.salvaged.map(({ corruption }) => formatCause(corruption))
  }

  /** Returns lines that state what was discarded, given how far the recovered state reaches. */
  describeLosses(recovered: ReadonlyArray<AppliedIndex>): ReadonlyArray<string> {
    const lines = [...this.truncations].map((line) => `Warning: ${line}.`)
    if (this.salvaged.length === 0) return lines
    const missing = Array.from(this.lastDecided).flatMap(([lane, last]) => {
      const index = recovered.find((applied) => applied.lane === lane)?.index ?? 0
      return last > index ? [`${lane} ${index + 1} to at least ${last}`] : []
    })
    return [
      ...lines,
      ...this.corruptions.map((line) => `Warning: ${line}.`),
      "Only the records before the corruption were salvaged.",
      `Missing: ${missing.join(", ") || "any command that is only in the corrupt part"}.`,
      "Another member's data directory may contain more; recover each one and compare."
    ]
  }

  private recordDecisions(decisions: ReadonlyArray<AppliedIndex>): void {
    for (const { lane, index } of decisions)
      this.lastDecided.set(lane, Math.max(index, this.lastDecided.get(lane) ?? 0))
  }
}
