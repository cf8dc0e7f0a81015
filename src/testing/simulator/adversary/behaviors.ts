/** Plans what colluding Byzantine nodes do with each phase of a protocol. */
import type { Prng } from "../../../base/prng.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { FaultLog } from "./faultLog.ts"
import { MUTATIONS } from "./messageMutator.ts"
import type { Strategies, Tactic } from "./strategies.ts"

/** One tactic for one method. It has its own random numbers, so that the shrinker can remove it. */
export interface Behavior {
  readonly tactic: Tactic
  /** The name of a phase, or of a method whose replies it concerns. "silence" has none. */
  readonly method: string | undefined
  /** The probability that the tactic is applied to a message. */
  readonly perMille: number
  /** Whether it applies only while the phase appears to be a proposal, with a single sender. */
  readonly isForProposals: boolean
  readonly random: Prng
  readonly position: number
}

export const planBehaviors = (
  { methods }: ProtocolSpec,
  strategies: Strategies,
  log: FaultLog
): ReadonlyArray<Behavior> => {
  const random = strategies.random.fork()
  const make = (
    tactic: Tactic,
    method: string | undefined,
    perMille: number,
    isForProposals = false
  ) => {
    const behavior = { tactic, method, perMille, isForProposals, random: random.fork() }
    return perMille > 0 && strategies.allows(tactic) ? [behavior] : []
  }
  // A node that falsifies every phase helps no quorum to form, and is no worse than a crashed one.
  // It therefore mostly supports whatever its peers vote for, and mutates messages with proofs.
  const mirrorsAll = random.chance(800)
  const plainPerMille = random.pick([0, 0, 150, 300])
  const proofsPerMille = random.pick([400, 1000, 1000])
  const mutatesProposals = random.chance(600)
  const planned = methods.flatMap(({ name, call, proofs }) => {
    const isPhase = call === "phase"
    const mirror = make(
      "mirror",
      name,
      !isPhase ? 0 : mirrorsAll ? 1000 : random.pick([0, 500, 1000])
    )
    const isTarget = random.chance(isPhase && proofs !== undefined ? proofsPerMille : plainPerMille)
    if (!isTarget && !(isPhase && mutatesProposals)) return mirror
    const mutations = MUTATIONS.filter((it) => random.chance(it === "replay" ? 800 : 250))
    return [
      ...mirror,
      ...random
        .shuffled(mutations)
        .flatMap((it) => make(it, name, it === "replay" ? 800 : 500, !isTarget))
    ]
  })
  return log.plan([...planned, ...make("silence", undefined, 1000)])
}
