import type { Operation } from "./operation.ts"

const BITS = 16

/**
 * The operations that the search has not linearized yet. They form a doubly linked list, so that
 * removing an operation and restoring it during backtracking both take constant time.
 */
export class RemainingOperations {
  /**
   * The number of remaining operations that succeeded. The search ends when this reaches 0, because
   * an operation with an unknown outcome may never have taken effect.
   */
  completed: number
  /** All operations, sorted by invocation time. */
  private readonly operations: ReadonlyArray<Operation>
  /** A circular list of the remaining operations. Operation i is node i + 1; node 0 is the head. */
  private readonly next: Int32Array
  private readonly previous: Int32Array
  /** A bitset of the operations that have been linearized. */
  private readonly taken: Uint16Array

  /** @param operations the history, sorted by invocation time */
  constructor(operations: ReadonlyArray<Operation>) {
    const nodes = operations.length + 1
    this.completed = operations.filter(({ outcome }) => outcome.kind === "ok").length
    this.operations = operations
    this.next = Int32Array.from({ length: nodes }, (_, node) => (node + 1) % nodes)
    this.previous = Int32Array.from({ length: nodes }, (_, node) => (node + nodes - 1) % nodes)
    this.taken = new Uint16Array(Math.ceil(operations.length / BITS))
  }

  take(index: number): void {
    const node = index + 1
    this.next[this.previous[node]!] = this.next[node]!
    this.previous[this.next[node]!] = this.previous[node]!
    this.taken[Math.floor(index / BITS)]! |= 1 << (index % BITS)
    if (this.operations[index]!.outcome.kind === "ok") this.completed--
  }

  /** Undoes a {@link take}. Operations must be put back in the reverse order of their removal. */
  putBack(index: number): void {
    const node = index + 1
    this.next[this.previous[node]!] = node
    this.previous[this.next[node]!] = node
    this.taken[Math.floor(index / BITS)]! &= ~(1 << (index % BITS))
    if (this.operations[index]!.outcome.kind === "ok") this.completed++
  }

  /**
   * Returns the operations that may come next, because no remaining operation precedes them.
   * Completed operations come first, because most operations with an unknown outcome had no effect.
   */
  candidates(): ReadonlyArray<number> {
    const completed: Array<number> = []
    const unknown: Array<number> = []
    let endedMs = Number.POSITIVE_INFINITY
    for (let node = this.next[0]!; node !== 0; node = this.next[node]!) {
      const operation = this.operations[node - 1]!
      if (operation.beganMs > endedMs) break
      if (operation.outcome.kind === "ok") {
        endedMs = Math.min(endedMs, operation.endedMs)
        completed.push(node - 1)
      } else unknown.push(node - 1)
    }
    return unknown.length === 0 ? completed : [...completed, ...unknown]
  }

  /** Returns a compact string that uniquely identifies the set of linearized operations. */
  getTakenKey(): string {
    const taken = this.taken
    let [from, to] = [0, taken.length]
    while (taken[from] === 0xffff) from++
    while (to > from && taken[to - 1] === 0) to--
    return String.fromCharCode(from, ...taken.subarray(from, to))
  }
}
