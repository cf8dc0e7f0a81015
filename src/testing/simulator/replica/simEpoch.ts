/** The parts of a simulated run that exist once for each epoch. */
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import type { World } from "../network/world.ts"

/** One epoch, with its own network and checkers. */
export interface SimEpoch {
  readonly plan: EpochPlan
  readonly durable: boolean
  readonly world: World
  readonly checkers: Checkers
}
