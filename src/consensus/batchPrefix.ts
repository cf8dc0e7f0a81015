/**
 * Returns the longest prefix of `calls` that has at most `countMax` calls and `bytes` bytes. The
 * first call is included even if it exceeds `bytes`.
 */
export const takePrefix = <Call>(
  calls: Iterable<Call>,
  { bytes, countMax }: { readonly bytes: number; readonly countMax: number },
  bytesOf: (call: Call) => number
): ReadonlyArray<Call> => {
  const prefix: Array<Call> = []
  let remainingBytes = bytes
  for (const call of calls) {
    remainingBytes -= bytesOf(call)
    if ((remainingBytes < 0 && prefix.length > 0) || prefix.length === countMax) break
    prefix.push(call)
  }
  return prefix
}
