/** What the runs of a check have exercised, so that a passing check shows how much it means. */

/**
 * The parts of a protocol that ran on correct nodes, over all runs of a simulation.
 * @inline
 */
export interface Coverage {
  /**
   * How often each handler, quorum function, timer and hook ran, which may be 0. A key is the
   * function's path in the protocol, such as `commit.agreed`, `newView.each[1]` or `timers.tick`.
   */
  readonly handlers: { readonly [name: string]: number }
  /** How often handlers returned each directive, such as `forward.commit`, `apply` or `wait`. */
  readonly directives: { readonly [name: string]: number }
  /** The highest round of any message, by lane. Phases without a lane count as `calls`. */
  readonly highestRounds: { readonly [lane: string]: number }
  /**
   * The number of times that a node took over from another as the leader, according to the
   * protocol's `leader` function on the correct nodes. It is `undefined` without such a function.
   */
  readonly leaderChanges: number | undefined
}

type Counts = Coverage["handlers"]

export const NO_COVERAGE: Coverage = {
  handlers: {},
  directives: {},
  highestRounds: {},
  leaderChanges: undefined
}

const combine = (a: Counts, b: Counts, merge: (a: number, b: number) => number): Counts =>
  Object.fromEntries(
    Object.keys({ ...a, ...b }).map((name) => [name, merge(a[name] ?? 0, b[name] ?? 0)])
  )
const add = (a: number, b: number): number => a + b

export const mergeCoverage = (a: Coverage, b: Coverage): Coverage => ({
  handlers: combine(a.handlers, b.handlers, add),
  directives: combine(a.directives, b.directives, add),
  highestRounds: combine(a.highestRounds, b.highestRounds, Math.max),
  leaderChanges:
    b.leaderChanges === undefined ? a.leaderChanges : b.leaderChanges + (a.leaderChanges ?? 0)
})

const COLUMNS_MAX = 100

const formatCounts = (heading: string, counts: ReadonlyArray<[string, number]>): Array<string> => {
  const lines = [`  ${heading}:`]
  for (const [i, [name, count]] of counts.entries()) {
    const item = `${name} ${count}${i + 1 < counts.length ? "," : ""}`
    const extended = `${lines.at(-1)} ${item}`
    if (extended.length <= COLUMNS_MAX) lines[lines.length - 1] = extended
    else lines.push(`    ${item}`)
  }
  return counts.length === 0 ? [] : lines
}

/** Returns the indented lines that follow the totals of a passing check. */
export const formatCoverage = (coverage: Coverage): ReadonlyArray<string> => {
  const { handlers, directives, highestRounds, leaderChanges } = coverage
  const byName = (a: [string, number], b: [string, number]) => (a[0] < b[0] ? -1 : 1)
  return [
    ...formatCounts("Handlers", Object.entries(handlers)),
    ...formatCounts("Directives", Object.entries(directives).sort(byName)),
    ...formatCounts("Highest round", Object.entries(highestRounds).sort(byName)),
    ...(leaderChanges === undefined ? [] : [`  Leader changes: ${leaderChanges}`])
  ]
}

/** Names the handlers that never ran, or returns `undefined` if all did. */
export const formatUntested = ({ handlers }: Coverage): string | undefined => {
  const names = Object.keys(handlers).filter((name) => handlers[name] === 0)
  if (names.length === 0) return undefined
  const subject = names.length === 1 ? "this handler" : "these handlers"
  return `Warning: ${subject} never ran: ${names.join(", ")}`
}
