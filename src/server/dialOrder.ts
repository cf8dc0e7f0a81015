/** Decides which of two members dials the other, so that each pair opens only one link. */
import { toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"

/** A member that this node dials. */
export interface DialTarget {
  readonly node: NodeId
  readonly address: string
}

/**
 * Returns true if `self` dials `other`. The lower key dials, or the lower ID if there are no keys.
 */
export const shouldDial = (
  keys: ReadonlyMap<NodeId, Uint8Array>,
  self: NodeId,
  other: NodeId
): boolean => {
  const [selfKey, otherKey] = [keys.get(self), keys.get(other)]
  if (selfKey === undefined || otherKey === undefined) return self < other
  return toHex(selfKey) < toHex(otherKey)
}
