/**
 * Returns true if somebody may take one more place of a table. Nobody may hold more than is free,
 * so the next one always finds room.
 * @param taken places that are taken, of `most`
 * @param own how many of them it holds. It runs only where that matters.
 * @source Choudhury and Hahne, Dynamic queue length thresholds for shared-memory packet switches,
 * IEEE/ACM Transactions on Networking, 1998
 */
export const withinFairShare = (taken: number, most: number, own: () => number): boolean => {
  const free = most - taken
  return taken < free || own() < free
}
