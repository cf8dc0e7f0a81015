/**
 * Returns true if a consumer may take one more unit of a shared resource. The consumer must hold
 * fewer units than remain free. A single consumer can therefore take only about half of the
 * capacity, and cannot starve the other consumers.
 *
 * @param used the number of units that all consumers hold together
 * @param countHeld returns the number of units that this consumer holds. It is called only when at
 * least half of the capacity is in use.
 * @source Choudhury and Hahne, Dynamic queue length thresholds for shared-memory packet switches,
 * IEEE/ACM Transactions on Networking, 1998
 */
export const withinFairShare = (
  used: number,
  capacity: number,
  countHeld: () => number
): boolean => {
  const free = capacity - used
  return used < free || countHeld() < free
}
