/**
 * Opens a surviving member's write-ahead log for `quorate recover`, and salvages it if it is
 * corrupt.
 *
 * Invariant: whatever is discarded from a log appears in {@link SurvivorWal.describeLosses}.
 */

import type { NodeId } from "../src/base/NodeId.ts"
import type { Disk } from "../src/base/ports.ts"
import { runToEnd } from "../src/base/runToEnd.ts"
import { formatCause, StorageError } from "../src/group/errors.ts"
import { formatOwner } from "../src/runtime/host/epochRuntime.ts"
import type { WalRecord } from "../src/server/engine/types/walRecord.ts"
import type { AppliedIndex } from "../src/server/membership/recovery.ts"
import { replayWal } from "../src/server/replicaCore.ts"
import { findEntries } from "../src/server/wal/recordCodec.ts"
import { salvageWal } from "../src/server/wal/salvage.ts"
import type { Wal } from "../src/server/wal/wal.ts"
import type { LaneKey } from "../src/wire/messages/laneKey.ts"
import { openWal } from "./epochDirectory.ts"

export class SurvivorWal {
  /** Describes the corruption, if there is any. */
  readonly corruption: string | undefined
  /** The intact part of the log, if there is one. */
  private readonly log: Wal | undefined
  /** For each lane, the highest index known to be decided. */
  private readonly lastDecided = new Map<LaneKey, number>()

  /** @param disk the log's directory, on which writes must be disabled */
  constructor(disk: Disk, id: NodeId, group: string) {
    const salvaged = salvageWal(disk, formatOwner(id, group))
    salvaged?.readDiscarded((record) => this.recordDecisions(findEntries(record, "decided")))
    this.corruption = salvaged && formatCause(salvaged.corruption)
    const intact = salvaged === undefined ? disk : salvaged.prefix
    this.log = intact && openWal(intact, id, group)
  }

  readonly replay = (each: (record: WalRecord) => void): void => {
    if (this.log === undefined) return
    const replaying = replayWal(this.log, (record) => {
      this.recordDecisions(record.entries.filter((entry) => entry.kind === "decided"))
      each(record)
    })
    const invalid = runToEnd(replaying)
    if (invalid !== undefined) throw new StorageError(invalid)
  }

  /** Returns lines that state what was discarded, given how far the recovered state reaches. */
  describeLosses(recovered: ReadonlyArray<AppliedIndex>): ReadonlyArray<string> {
    const lines = [this.log?.repairWarning, this.corruption].flatMap((it) =>
      it ? `Warning: ${it}.` : []
    )
    if (this.corruption === undefined) return lines
    const missing = Array.from(this.lastDecided).flatMap(([lane, last]) => {
      const index = recovered.find((applied) => applied.lane === lane)?.index ?? 0
      return last > index ? [`${lane} ${index + 1} to at least ${last}`] : []
    })
    return [
      ...lines,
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
