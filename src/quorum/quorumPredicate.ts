/** The interface that threshold quorums and custom quorum rules both implement. */
import type { RankSet } from "../base/rankSet.ts"

/** A monotone predicate over sets of members: every superset of a quorum also satisfies it. */
export interface Quorum {
  /** The quorum's name, for diagnostics. */
  readonly name: string
  /** The minimum number of members. For a rule that lists a member twice, it is a lower bound. */
  readonly needed: number
  /** Returns true if the set is, or contains, a quorum. */
  readonly has: (set: RankSet) => boolean
}
