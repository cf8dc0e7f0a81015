/**
 * Tracks the members that disaster recovery (`quorate recover`) excluded from the group.
 *
 * Recovery abandons the old epoch and resumes from the last log index that the survivors know. A
 * member that was presumed lost may have applied later writes. If it reconnects, this node logs
 * both indexes, so that the operator can tell whether writes were lost.
 */
import { bytesEqual } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { RecoveryPoint } from "./epochStore.ts"

export class ExcludedMembers {
  private readonly recovered: RecoveryPoint | undefined
  private readonly warn: (line: string) => void
  private readonly returned = new Set<NodeId>()

  /** @param recovered the recovery point, or `undefined` if the group was never recovered */
  constructor(recovered: RecoveryPoint | undefined, warn: (line: string) => void) {
    this.recovered = recovered
    this.warn = warn
  }

  /** Returns the index from which the group resumed, if the recovery abandoned this epoch. */
  recoveryIndex(digest: Uint8Array): number | undefined {
    const isAbandoned = this.recovered?.digests.some((abandoned) => bytesEqual(abandoned, digest))
    return isAbandoned === true ? this.recovered?.index : undefined
  }

  /** Warns that an excluded member has reconnected, at most once per member. */
  reportReturn(member: NodeId, applied: number): void {
    if (this.returned.has(member)) return
    this.returned.add(member)
    const event = `excluded member reconnected: node ${member} was removed by disaster recovery`
    const indexes =
      `it had reached index ${applied}, and the group resumed ` +
      `from index ${this.recovered?.index}`
    this.warn(`${event}; ${indexes}; check its quarantined data for lost writes`)
  }
}
