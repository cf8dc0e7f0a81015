/**
 * The quorum sizes of a group with n members, of which at most f are faulty. The same formulas
 * apply to a weighted group, where n is the total weight, and f and all sizes are weights.
 */
import { assert } from "../base/assert.ts"

/**
 * The kind of failures that a group tolerates.
 * - `"crash"`: a faulty node stops, and may restart with its persisted data. Tolerating f faults
 *   requires 2f + 1 nodes.
 * - `"byzantine"`: faulty nodes behave arbitrarily and may collude. Tolerating f faults requires
 *   3f + 1 nodes.
 */
export type FaultModel = "crash" | "byzantine"

/**
 * Returns the smallest group size that tolerates `f` faults: 2f + 1 for crash faults, and 3f + 1
 * for Byzantine faults.
 *
 * @source crash: Lamport, The Part-Time Parliament, TOCS 1998; Byzantine: Pease, Shostak, Lamport,
 * JACM 1980, and Castro and Liskov, OSDI 1999, section 3
 */
export const getMembersMin = (model: FaultModel, f: number): number =>
  (model === "crash" ? 2 : 3) * f + 1

/** Returns the largest number of faults that `n` members tolerate. */
export const getFaultsMax = (model: FaultModel, n: number): number => {
  assertMembers(n)
  return Math.floor((n - 1) / (model === "crash" ? 2 : 3))
}

/**
 * Returns the number of faults for which to configure members with these weights, or else why they
 * cannot tolerate them. Unless `f` is given, the group must tolerate the failure of its lightest
 * member, so that a fault model never silently tolerates nothing.
 */
export const resolveFaults = (
  model: FaultModel,
  weights: ReadonlyArray<number>,
  f: number | undefined
): number | { readonly reason: string; readonly hint: string } => {
  const n = weights.reduce((sum, weight) => sum + weight)
  const faultsMax = getFaultsMax(model, n)
  f ??= Math.max(Math.min(...weights), faultsMax)
  if (f <= faultsMax) return f
  const isWeighted = n > weights.length
  const reason = isWeighted
    ? `too little total weight (${n}) to tolerate ${model} faults of weight ${f}`
    : `too few nodes (${n}) to tolerate ${f} ${model} fault${f === 1 ? "" : "s"}`
  const fix = isWeighted ? "add" : `list at least ${getMembersMin(model, f)}`
  return { reason, hint: `${fix} nodes or set "f": ${faultsMax}` }
}

/**
 * Returns the minimum size of a quorum: a majority for crash faults, regardless of `f`, and more
 * than (n + f) / 2 for Byzantine faults.
 *
 * Any two quorums intersect. In the Byzantine model they share more than `f` members, and therefore
 * a correct member. The n - f correct members form a quorum by themselves, which ensures liveness.
 *
 * @source crash: Thomas, TODS 1979; Byzantine: Malkhi and Reiter, Byzantine Quorum Systems, 1998
 */
export const getQuorumSize = (
  model: FaultModel,
  n: number,
  f: number = getFaultsMax(model, n)
): number => {
  assertFaults(model, n, f)
  return Math.floor((model === "crash" ? n : n + f) / 2) + 1
}

/** Returns the minimum size of a set that must contain a member that is not Byzantine. */
export const getOneCorrectSize = (
  model: FaultModel,
  n: number,
  f: number = getFaultsMax(model, n)
): number => {
  assertFaults(model, n, f)
  return model === "crash" ? 1 : f + 1
}

/** Returns the minimum size of a set that intersects every quorum, which is at least f + 1. */
export const getBlockingSize = (
  model: FaultModel,
  n: number,
  f: number = getFaultsMax(model, n)
): number => n - getQuorumSize(model, n, f) + 1

const assertMembers = (n: number): void =>
  assert(Number.isSafeInteger(n) && n >= 1, "member count must be a positive integer")

const assertFaults = (model: FaultModel, n: number, f: number): void => {
  assertMembers(n)
  assert(Number.isSafeInteger(f) && f >= 0, "fault count must be a non-negative integer")
  assert(getMembersMin(model, f) <= n, "too few members to tolerate this many faults")
}
