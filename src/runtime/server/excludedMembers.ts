/**
 * The members that `quorate recover` has left behind, at a node that went on without them. They may
 * come back with data that this group lacks, so both sides tell how far they were.
 */
import { bytesEqual } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { WentOn } from "./epochStore.ts"

export class PartedMembers {
  private readonly recovered: WentOn | undefined
  private readonly tell: (line: string) => void
  private readonly back = new Set<NodeId>()

  /** @param recovered `undefined`: the node has left nobody behind */
  constructor(recovered: WentOn | undefined, tell: (line: string) => void) {
    this.recovered = recovered
    this.tell = tell
  }

  /** Returns the index from which the group went on without this epoch, if it did so. */
  wentOnAfter(digest: Uint8Array): number | undefined {
    const isLeft = this.recovered?.digests.some((left) => bytesEqual(left, digest))
    return isLeft === true ? this.recovered?.index : undefined
  }

  /** Tells once that a member is back, and the last index that it has run. */
  isBack(member: NodeId, applied: number): void {
    if (this.back.has(member)) return
    this.back.add(member)
    const who = `node ${member}, which "quorate recover" has left behind, is back`
    const both = `it was at index ${applied}, and this group went on from ${this.recovered?.index}`
    this.tell(`${who}: ${both}. It sets its data aside; look there for what is missing here`)
  }
}
