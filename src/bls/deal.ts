import { isNodeId, type NodeId } from "../base/NodeId.ts"
import { loadCurve } from "./curve.ts"

/** One member's part of a threshold key. */
type MemberShare = {
  /** The member's secret key share (32 bytes). Give it only to that member. */
  readonly keyShare: Uint8Array
  /** The public key under which the member's signature shares verify (96 bytes). */
  readonly publicShare: Uint8Array
}

/** A threshold key, as returned by {@link deal}. */
type Dealing = {
  /** The public key under which combined signatures verify (96 bytes). */
  readonly publicKey: Uint8Array
  /** The share of each member. */
  readonly shares: ReadonlyMap<NodeId, MemberShare>
}

/**
 * Generates a random threshold key and splits it among the members, for `quorate keygen`. The
 * caller is a trusted dealer: anyone who keeps `threshold` key shares can predict every coin.
 *
 * @param threshold the number of signature shares that combine into a signature. For a group, it
 * must be the size of `system.quorum`.
 * @param members the members' IDs
 * @throws RangeError if the IDs are invalid or repeated, or the threshold is not an integer from 1
 * to the number of members
 */
export const deal = async (threshold: number, members: ReadonlyArray<NodeId>): Promise<Dealing> => {
  // The share for the ID 0 would be the group's secret key.
  if (!members.every(isNodeId) || new Set(members).size < members.length)
    throw new RangeError(`invalid members [${members.join(", ")}]: expected distinct node IDs`)
  if (!Number.isInteger(threshold) || threshold < 1 || threshold > members.length)
    throw new RangeError(`invalid threshold ${threshold}: expected 1 to ${members.length}`)
  const curve = await loadCurve()
  const getSecretAt = curve.drawPolynomial(threshold)
  const shares = members.map((id): [NodeId, MemberShare] => {
    const keyShare = getSecretAt(id)
    return [id, { keyShare, publicShare: curve.getPublicKey(keyShare) }]
  })
  return { publicKey: curve.getPublicKey(getSecretAt(0)), shares: new Map(shares) }
}
