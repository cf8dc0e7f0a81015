/** A set of integers whose memory depends only on the number of its ranges. */
export class IndexRanges {
  /** The start and the exclusive end of each range, in ascending order. */
  bounds: Array<number> = []

  get rangeCount(): number {
    return this.bounds.length / 2
  }

  /** Adds [from, to), which must lie above the set. */
  append(from: number, to: number): void {
    const { bounds } = this
    if (bounds.length > 0 && bounds[bounds.length - 1] === from) bounds[bounds.length - 1] = to
    else bounds.push(from, to)
  }

  has(index: number): boolean {
    return this.countBounds(index) % 2 === 1
  }

  /** Returns the lowest element that is at least `index`. */
  next(index: number): number | undefined {
    const at = this.countBounds(index)
    return at % 2 === 1 ? index : this.bounds[at]
  }

  delete(index: number): void {
    const { bounds } = this
    const end = this.countBounds(index)
    if (end % 2 === 0) return
    const isFirst = bounds[end - 1] === index
    const isLast = bounds[end] === index + 1
    if (isFirst && isLast) bounds.splice(end - 1, 2)
    else if (isFirst) bounds[end - 1] = index + 1
    else if (isLast) bounds[end] = index
    else bounds.splice(end, 0, index, index + 1)
  }

  /**
   * Removes the elements below `cut`, and returns their number.
   * @param kept elements below `cut` that stay, in ascending order
   */
  trim(cut: number, kept: ReadonlyArray<number>): number {
    const { bounds } = this
    let removed = -kept.length
    this.bounds = []
    for (const index of kept) this.append(index, index + 1)
    for (let at = 0; at < bounds.length; at += 2) {
      const [from, to] = [bounds[at]!, bounds[at + 1]!]
      removed += Math.min(to, cut) - Math.min(from, cut)
      if (to > cut) this.append(Math.max(from, cut), to)
    }
    return removed
  }

  /** Returns the number of bounds that are at most `index`. */
  private countBounds(index: number): number {
    let low = 0
    let high = this.bounds.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.bounds[middle]! <= index) low = middle + 1
      else high = middle
    }
    return low
  }
}
