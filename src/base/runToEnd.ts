/** Takes all steps at once, and returns the result. */
export const runToEnd = <A>(steps: Generator<unknown, A>): A => {
  for (;;) {
    const { done, value } = steps.next()
    if (done === true) return value
  }
}
