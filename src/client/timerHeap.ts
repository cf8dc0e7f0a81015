import { assert } from "../base/assert.ts"

export interface Timed {
  atMs: number
  /** Its place in the heap, or -1. Only {@link Timers} writes it. */
  place: number
}

/**
 * A heap by `atMs`. Each element knows its place, so that it can be removed at once. Invariant: no
 * element is later than those below it.
 */
export class Timers<T extends Timed> {
  private readonly heap: Array<T> = []

  get count(): number {
    return this.heap.length
  }

  /** The earliest element. */
  get first(): T | undefined {
    return this.heap[0]
  }

  add(timed: T): void {
    assert(timed.place === -1, "a timer is added once")
    timed.place = this.heap.length
    this.heap.push(timed)
    this.up(timed)
  }

  remove(timed: T): void {
    const { place } = timed
    if (place === -1) return
    const last = this.heap.pop()!
    timed.place = -1
    if (last === timed) return
    last.place = place
    this.heap[place] = last
    this.up(last)
    this.down(last)
  }

  move(timed: T, atMs: number): void {
    assert(timed.place !== -1, "only a timer that waits is moved")
    timed.atMs = atMs
    this.up(timed)
    this.down(timed)
  }

  private up(timed: T): void {
    const heap = this.heap
    let place = timed.place
    while (place > 0) {
      const above = heap[(place - 1) >> 1]!
      if (above.atMs <= timed.atMs) break
      heap[place] = above
      above.place = place
      place = (place - 1) >> 1
    }
    heap[place] = timed
    timed.place = place
  }

  private down(timed: T): void {
    const heap = this.heap
    let place = timed.place
    for (;;) {
      let below = 2 * place + 1
      if (below >= heap.length) break
      if (below + 1 < heap.length && heap[below + 1]!.atMs < heap[below]!.atMs) below++
      const child = heap[below]!
      if (child.atMs >= timed.atMs) break
      heap[place] = child
      child.place = place
      place = below
    }
    heap[place] = timed
    timed.place = place
  }
}
