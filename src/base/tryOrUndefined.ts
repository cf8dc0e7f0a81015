/** Runs a function that may throw on input from outside, and returns `undefined` if it does. */
export const tryOrUndefined = <A>(body: () => A): A | undefined => {
  try {
    return body()
  } catch {
    return undefined
  }
}
