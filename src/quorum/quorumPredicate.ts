/** The interface that threshold quorums and custom quorum rules both implement. */
import type { RankSet } from "../base/rankSet.ts"

/** A monotone predicate over sets of members: every superset of a quorum also satisfies it. */
export interface Quorum {
  /** The quorum's name, for diagnostics. */
  readonly name: string
  /**
   * A lower bound on the number of members in a quorum, for diagnostics and capacity estimates.
   * Never compare a count with it to detect a quorum: with weights or custom rules, a set of this
   * size need not be a quorum. Use `system.isQuorum` instead.
   */
  readonly sizeMin: number
  /** Returns true if the set is, or contains, a quorum. */
  readonly has: (set: RankSet) => boolean
}
