import type { Operation } from "./operation.ts"

const BITS = 16

/** The operations that have no place in the order yet. */
export class RemainingOperations {
  /** Operations with an answer. The others need no place. */
  completed: number
  /** By the time at which they began. */
  private readonly operations: ReadonlyArray<Operation>
  /** A circular list of the remaining operations. Operation i is node i + 1; node 0 is the head. */
  private readonly next: Int32Array
  private readonly previous: Int32Array
  /** One bit for each operation that was taken out. */
  private readonly taken: Uint16Array

  /** @param operations by the time at which they began */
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

  /** Undoes the last {@link take} that was not undone. */
  putBack(index: number): void {
    const node = index + 1
    this.next[this.previous[node]!] = node
    this.previous[this.next[node]!] = node
    this.taken[Math.floor(index / BITS)]! &= ~(1 << (index % BITS))
    if (this.operations[index]!.outcome.kind === "ok") this.completed++
  }

  /**
   * Returns the operations that can come next: none of the others had ended when they began. Those
   * with an answer come first, because most operations without one have no effect.
   */
  candidates(): ReadonlyArray<number> {
    const answered: Array<number> = []
    const unknown: Array<number> = []
    let endedMs = Number.POSITIVE_INFINITY
    for (let node = this.next[0]!; node !== 0; node = this.next[node]!) {
      const operation = this.operations[node - 1]!
      if (operation.beganMs > endedMs) break
      if (operation.outcome.kind === "ok") {
        endedMs = Math.min(endedMs, operation.endedMs)
        answered.push(node - 1)
      } else unknown.push(node - 1)
    }
    return unknown.length === 0 ? answered : [...answered, ...unknown]
  }

  /** Returns a text for the set of operations that were taken out. Only equal sets have it. */
  getTakenKey(): string {
    const taken = this.taken
    let [from, to] = [0, taken.length]
    while (taken[from] === 0xffff) from++
    while (to > from && taken[to - 1] === 0) to--
    return String.fromCharCode(from, ...taken.subarray(from, to))
  }
}
