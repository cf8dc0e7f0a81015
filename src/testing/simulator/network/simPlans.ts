/** The configurations of a simulated group, which stand in for its group files. */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Signer } from "../../../base/ports.ts"
import { sha256 } from "../../../base/sha256.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import { SimKeys } from "./simKeys.ts"

export const getSigner = (node: NodeId): Signer => new SimKeys().signer(`node ${node}`)

export const NOWHERE = "nowhere"

/**
 * Returns a configuration of an epoch. All variants have the same members, so that any can win.
 *
 * @param variant distinguishes rival changes
 * @param mistyped a member whose address is wrong, or 0 for none
 */
export const makePlan = (number: number, system: QuorumSystem, variant = 0, mistyped = 0) => ({
  number,
  system,
  encodedConfig: Uint8Array.of(number, variant, mistyped),
  digest: sha256(Uint8Array.of(number)),
  addresses: new Map(system.members.map((id) => [id, id === mistyped ? NOWHERE : `node ${id}`])),
  keys: new Map(system.members.map((id) => [id, getSigner(id).publicKey]))
})

export const parsePlan = (
  epochs: ReadonlyArray<{ readonly plan: EpochPlan }>,
  [number = 0, variant, mistyped]: Uint8Array
): EpochPlan | undefined => {
  const { plan } = epochs[number - 1] ?? {}
  return plan && (variant || mistyped ? makePlan(number, plan.system, variant, mistyped) : plan)
}
