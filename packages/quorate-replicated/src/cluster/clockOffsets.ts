/** Estimates cluster time from the offsets of the replicas' clocks. */

/** Clocks that differ by at most this much agree. It allows for the delays on a busy replica. */
const AGREEMENT_MS = 250

/**
 * Returns the median of the local offset and the peers' offsets. With an even count, the earlier of
 * the middle two wins, because pausing time is less harmful than expiring deadlines early.
 *
 * If a majority of the clocks agree, the median lies among them, so the function returns early. A
 * new leader would otherwise wait for its unresponsive predecessor before it executed any command.
 */
export const findMedianOffset = (
  ownMs: number,
  peers: ReadonlyArray<Promise<number>>
): Promise<number> =>
  new Promise((resolve) => {
    const sorted = [ownMs]
    const finish = (): void => resolve(sorted[(sorted.length - 1) >> 1]!)
    const add = (offsetMs: number): void => {
      sorted.push(offsetMs)
      sorted.sort((a, b) => a - b)
      const isMajority = 2 * sorted.length > peers.length + 1
      if (isMajority && sorted.at(-1)! - sorted[0]! <= AGREEMENT_MS) finish()
    }
    void Promise.allSettled(peers.map((peer) => peer.then(add))).then(finish)
  })
