import { toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"

/** A member that this node dials. */
export interface DialTarget {
  readonly node: NodeId
  readonly address: string
}

/** Returns true if `self` dials `other`: of two members, the one with the lower key or else id. */
export const shouldDial = (
  keys: ReadonlyMap<NodeId, Uint8Array>,
  self: NodeId,
  other: NodeId
): boolean => {
  const [ours, theirs] = [keys.get(self), keys.get(other)]
  if (ours === undefined || theirs === undefined) return self < other
  return toHex(ours) < toHex(theirs)
}
