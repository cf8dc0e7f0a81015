/**
 * The evidence of equivocation that a node keeps for its operator.
 *
 * Byzantine members can produce unlimited evidence, so the store is bounded. When it is full, it
 * evicts the oldest entry of the author with the most entries, preferring unsigned entries.
 *
 * Invariants:
 * - A Byzantine member cannot flush out the evidence against another member.
 * - Signed evidence replaces unsigned evidence for the same position, but never the reverse.
 */
import type { Evidence } from "../../../wire/messages/signedMessage.ts"

/**
 * The maximum number of equivocations that a node keeps as evidence, each with two message
 * bodies. At the limit, new evidence replaces an entry about the member that has the most
 * entries. Entries without signatures are replaced first.
 */
export const EVIDENCE_MAX = 64

/** Stores one piece of evidence per author, lane, index, phase and round. */
export class EvidenceStore {
  private readonly max: number
  private readonly byPosition = new Map<string, Evidence>()

  constructor(max: number) {
    this.max = max
  }

  get all(): ReadonlyArray<Evidence> {
    return [...this.byPosition.values()]
  }

  /** @returns false if the store already has equally strong evidence for the same position */
  add(evidence: Evidence): boolean {
    const { author, method, round, lane, index } = evidence
    const key = `${author} ${method} ${round} ${lane}/${index}`
    const known = this.byPosition.get(key)
    if (known?.signatures !== undefined || (known && evidence.signatures === undefined))
      return false
    this.byPosition.delete(key)
    if (this.byPosition.size >= this.max) this.byPosition.delete(this.pickVictim())
    this.byPosition.set(key, evidence)
    return true
  }

  private pickVictim(): string {
    const byAuthor = Map.groupBy(this.byPosition, ([, { author }]) => author)
    const largestGroup = [...byAuthor.values()].reduce((a, b) => (b.length > a.length ? b : a))
    const [key] =
      largestGroup.find(([, { signatures }]) => signatures === undefined) ?? largestGroup[0]!
    return key
  }
}
