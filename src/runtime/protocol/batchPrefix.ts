/**
 * Returns the first of the calls: at most `countMax`, and of at most `bytes` together. The very
 * first may have more.
 */
export const takePrefix = <Call>(
  calls: Iterable<Call>,
  { bytes, countMax }: { readonly bytes: number; readonly countMax: number },
  bytesOf: (call: Call) => number
): ReadonlyArray<Call> => {
  const first: Array<Call> = []
  let left = bytes
  for (const call of calls) {
    left -= bytesOf(call)
    if ((left < 0 && first.length > 0) || first.length === countMax) break
    first.push(call)
  }
  return first
}
