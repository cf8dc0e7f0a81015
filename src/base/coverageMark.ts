/**
 * Coverage marks, which let a test assert that execution reached a certain state. The tests in
 * test/simulation/coverage require every mark whose name starts with a guarantee, such as `P4: `,
 * and cross those that start with `feature: ` and `event: `.
 */
let observer: ((name: string) => void) | undefined

/** Records that execution reached this point. It is a no-op outside of tests. */
export const mark = (name: string): void => observer?.(name)

/** Passes every mark to `observe`, until the returned function is called. */
export const observeMarks = (observe: (name: string) => void): (() => void) => {
  const outer = observer
  observer = (name) => {
    observe(name)
    outer?.(name)
  }
  return () => void (observer = outer)
}

/** Runs `body` and returns the number of times that it hit each mark. */
export const recordMarks = (body: () => void): ReadonlyMap<string, number> => {
  const hits = new Map<string, number>()
  const stop = observeMarks((name) => hits.set(name, (hits.get(name) ?? 0) + 1))
  try {
    body()
  } finally {
    stop()
  }
  return hits
}
