import { Prng } from "../../src/base/prng.ts"
import { validateGroup } from "../../src/group/requirements.ts"
import { WEIGHT_MAX } from "../../src/quorum/QuorumSystem.ts"
import { buildQuorumSystem } from "../../src/testing/simulator/run/randomGroup.ts"
import type { SimulatedProtocol } from "./protocols.ts"

const DISTRIBUTIONS: ReadonlyArray<(random: Prng) => number> = [
  // Small weights often add up to exactly a threshold.
  (random) => 1 + random.below(4),
  // Stakes of a similar size.
  (random) => 1_000_000 + random.below(3_000_000),
  // Uneven stakes, with which most nodes may be faulty, or one node is a quorum by itself.
  (random) => 2 ** random.below(6),
  // The largest weights test that sums are exact.
  (random) => WEIGHT_MAX / random.pick([1, 2, 4]) - random.below(2)
]

/**
 * Returns weights for one run in four, and otherwise `undefined`. It never returns weights if the
 * protocol rejects them, or if the entry fixes its quorums or its faulty nodes.
 */
export const drawWeights = (
  entry: SimulatedProtocol,
  nodes: number,
  seed: number
): ReadonlyArray<number> | undefined => {
  const { group, learners, f, byzantine, alwaysWeighted = false } = entry
  if ((group ?? learners ?? f ?? byzantine) !== undefined) return undefined
  // A separate generator keeps the weights independent of the run's other choices.
  const random = new Prng(seed).fork().fork().fork().fork().fork()
  if (!random.chance(250) && !alwaysWeighted) return undefined
  const draw = random.pick(DISTRIBUTIONS)
  const members = Array.from({ length: nodes }, (_, i) => i + 1)
  const weights = members.map(() => draw(random))
  if (Math.max(...weights) === 1) weights[0] = 2
  const system = buildQuorumSystem({ ...entry, weights }, members)
  return validateGroup([entry.spec], system) === undefined ? weights : undefined
}
