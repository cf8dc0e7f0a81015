/**
 * Returns the longest prefix of `calls` that has at most `countMax` operations and `bytes` bytes.
 * The first call is included even if it exceeds a limit.
 */
export const takePrefix = <Call extends object>(
  calls: Iterable<Call & { readonly operations?: number }>,
  { bytes, countMax }: { readonly bytes: number; readonly countMax: number },
  bytesOf: (call: Call) => number
): ReadonlyArray<Call> => {
  const prefix: Array<Call> = []
  let [remainingBytes, remainingCount] = [bytes, countMax]
  for (const call of calls) {
    remainingBytes -= bytesOf(call)
    remainingCount -= call.operations ?? 1
    if ((remainingBytes < 0 || remainingCount < 0) && prefix.length > 0) break
    prefix.push(call)
  }
  return prefix
}
