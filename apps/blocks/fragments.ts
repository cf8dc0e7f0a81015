/** Converts between a value and its fragments: erasure-coded shards with Merkle proofs. */
import type { NodeId, QuorumSystem, Service, Vote } from "quorate"
import type { Fragment } from "../../gen/avid/v1/avid_quorate.ts"
import { commit, isSameHash, verify } from "./merkle.ts"
import { decode, encode, getShardBytes } from "./reedSolomon.ts"
import type { Validity } from "./validity.ts"

type Echoes = ReadonlyArray<Vote<Fragment>>

/** The parts of a handler's context that limit a value. */
interface Group {
  readonly system: QuorumSystem
  readonly parameters: { readonly valueBytesMax: number; readonly accepts: Validity }
}

/**
 * Returns the number of fragments that reconstruct a value, which is f + 1 for 3f + 1 nodes. Every
 * quorum contains at least this many correct nodes.
 */
export const getThreshold = ({ size }: QuorumSystem): number => Math.ceil(size / 3)

/** Returns one fragment for each member, in the order of `system.members`. */
export const toFragments = (value: Uint8Array, system: QuorumSystem) =>
  commit(encode(value, getThreshold(system), system.size))

/** Returns true if the fragment's Merkle proof places it at `owner`'s position under its root. */
export const isFragmentOf = (
  owner: NodeId,
  fragment: Fragment,
  { system, parameters }: Group
): boolean =>
  fragment.data.length <= getShardBytes(parameters.valueBytesMax, getThreshold(system)) &&
  verify(fragment, system.rank(owner), system.size)

/** Decodes the value from at least `getThreshold(system)` echoes that have the same root. */
export const reconstruct = (echoes: Echoes, system: QuorumSystem): Uint8Array =>
  decode(
    echoes.map(({ from, message }) => ({ position: system.rank(from), data: message.data })),
    getThreshold(system)
  )

/**
 * Returns true if all fragments under the echoes' root, including those that this node has not
 * received, encode the same valid value. Otherwise, different subsets could decode to different
 * values.
 */
export const isConsistent = (
  echoes: Echoes,
  { system, parameters, verifier }: Group & Pick<Service.BaseContext, "verifier">
): boolean => {
  const value = reconstruct(echoes, system)
  if (value.length > parameters.valueBytesMax || !parameters.accepts(value, { verifier }))
    return false
  return isSameHash(toFragments(value, system)[0]!.root, echoes[0]!.message.root)
}
