/** Coverage marks: a test asserts that a subtle branch ran. */
let hits: Map<string, number> | undefined

/** Costs nothing unless a test records. */
export const mark = (name: string): void => {
  if (hits !== undefined) hits.set(name, (hits.get(name) ?? 0) + 1)
}

/** Runs `body`, and returns how often it passed each mark. */
export const recordMarks = (body: () => void): ReadonlyMap<string, number> => {
  const outer = hits
  const mine = new Map<string, number>()
  hits = mine
  try {
    body()
  } finally {
    hits = outer
  }
  return mine
}
