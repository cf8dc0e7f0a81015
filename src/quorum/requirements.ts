/**
 * What a protocol declares about its group: the faults that it tolerates, and its own quorums.
 *
 * Invariant: a quorum's name resolves only if the protocol declares it, so a missing or misspelled
 * name never stands for the standard quorum.
 */
import { type FaultModel, getFaultsMax } from "./FaultModel.ts"
import { makeWeightedQuorum, type QuorumSystem } from "./QuorumSystem.ts"
import type { Quorum } from "./quorumPredicate.ts"

/**
 * The groups in which a protocol can run. The need for signatures and threshold keys follows from
 * the options in the `.proto` file.
 * @inline
 */
export interface Requirements {
  /**
   * The fault model for which the protocol is designed.
   * @defaultValue either model
   */
  readonly faults?: FaultModel
  /**
   * The protocol's resilience: the number of nodes that it needs to tolerate `f` faults, such as
   * `(f) => 5 * f + 1`. In a weighted group, both numbers are weights.
   * @defaultValue 2f + 1 for crash faults, and 3f + 1 for Byzantine faults
   */
  readonly nodesMin?: (f: number) => number
  /**
   * Whether nodes need a write-ahead log. They always do if the protocol declares lanes.
   * @defaultValue false
   */
  readonly durable?: boolean
  /**
   * Whether the members must not have weights, for example because of an erasure code.
   * @defaultValue false
   */
  readonly unweighted?: boolean
  /**
   * Whether a Byzantine group must list its clients. Declare it if nodes vote for requests without
   * checking `calls.hasSeen`, or a faulty member could invent clients that lock out the real ones.
   * @defaultValue false
   */
  readonly listedClients?: boolean
  /**
   * The longest message delay, in milliseconds, with which the protocol makes progress. Declare it
   * if the timeouts do not grow, as in Raft. The simulator then tests liveness only up to it.
   * @defaultValue no bound
   */
  readonly delayMsMax?: number
}

/**
 * The size of a protocol's own quorum in a group of `n` nodes that tolerates `f` faults, or
 * `"quorum"` for the standard quorum. In a weighted group, all three numbers are weights.
 * @inline
 */
export type QuorumSize =
  | "quorum"
  | ((group: {
      /** The number of members, or their total weight. */
      readonly n: number
      /** The number of faults that the group tolerates, or their total weight. */
      readonly f: number
    }) => number)

export interface QuorumSizes {
  readonly [name: string]: QuorumSize
}

/** Returns the size of each declared quorum that has a formula and no rule in the group file. */
export const computeSizes = (
  { rules, totalWeight: n, faults: f }: QuorumSystem,
  declared: QuorumSizes = {}
): ReadonlyMap<string, number> =>
  new Map(
    Object.entries(declared).flatMap(([name, size]) =>
      size === "quorum" || Object.hasOwn(rules, name) ? [] : [[name, size({ n, f })]]
    )
  )

/** Returns the declared quorums. A rule of the same name in the group file takes precedence. */
export const resolveQuorums = (
  system: QuorumSystem,
  declared: QuorumSizes = {}
): { readonly [name: string]: Quorum } => {
  const sizes = computeSizes(system, declared)
  const weights = system.members.map(system.weightOf)
  const resolve = (name: string, size = sizes.get(name)): Quorum =>
    size === undefined ? system.named(name, system.quorum) : makeWeightedQuorum(name, weights, size)
  return Object.fromEntries(Object.keys(declared).map((name) => [name, resolve(name)]))
}

/** Returns the most faults that a protocol tolerates among members with this total weight. */
export const getFaultsTolerated = (
  { nodesMin }: Requirements,
  model: FaultModel,
  n: number
): number => {
  // Weights can be large, so this is a binary search.
  let [low, high] = [0, getFaultsMax(model, n)]
  if (nodesMin === undefined) return high
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if (nodesMin(middle) <= n) low = middle
    else high = middle - 1
  }
  return low
}
