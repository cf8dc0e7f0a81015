/** What the runs of a check have exercised, so that a passing check shows how much it means. */
import { FIRST_LONG_RUN, LONG_RUN_EVERY } from "../adversary/strategies.ts"

/**
 * The parts of a protocol that ran on correct nodes, over all runs of a simulation.
 * @inline
 */
export interface Coverage {
  /**
   * How often each handler, quorum function, timer and hook ran, which may be 0. A key is the
   * function's path in the protocol, such as `commit.agreed`, `newView.each[1]` or `timers.tick`.
   * With the option `protocols`, the protocol's name precedes the path: `bank/commit.agreed`.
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
  /**
   * The most windows that each lane's low watermark passed in one run, while as many nodes were
   * down as the group tolerates. It omits unused lanes, and those for a single decision.
   */
  readonly windows: { readonly [lane: string]: number }
  /** The number of times that a node restarted from a compacted write-ahead log. */
  readonly compactedRestarts: number
}

/** A lane is covered once it has passed this many windows. */
export const WINDOWS_MIN = 2

type Counts = Coverage["handlers"]

export const NO_COVERAGE: Coverage = {
  handlers: {},
  directives: {},
  highestRounds: {},
  leaderChanges: undefined,
  windows: {},
  compactedRestarts: 0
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
  windows: combine(a.windows, b.windows, Math.max),
  compactedRestarts: a.compactedRestarts + b.compactedRestarts,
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
  const { handlers, directives, highestRounds, leaderChanges, windows, compactedRestarts } =
    coverage
  const byName = (a: [string, number], b: [string, number]) => (a[0] < b[0] ? -1 : 1)
  return [
    ...formatCounts("Handlers", Object.entries(handlers)),
    ...formatCounts("Directives", Object.entries(directives).sort(byName)),
    ...formatCounts("Highest round", Object.entries(highestRounds).sort(byName)),
    ...formatCounts("Windows passed", Object.entries(windows).sort(byName)),
    ...(leaderChanges === undefined ? [] : [`  Leader changes: ${leaderChanges}`]),
    ...(compactedRestarts === 0 ? [] : [`  Restarts from a compacted log: ${compactedRestarts}`])
  ]
}

/** Splits a key such as `bank/commit.agreed` into the protocol's name, if any, and the method. */
const parseHandler = (name: string) => {
  const slash = name.lastIndexOf("/")
  return { role: name.slice(0, slash + 1), method: name.slice(slash + 1).split(".")[0] }
}

/** Every role must define every phase, even one whose messages go only to other roles. */
const isForOtherRoles = (name: string, { handlers, directives }: Coverage): boolean => {
  const { role, method } = parseHandler(name)
  const used = Object.keys(handlers).filter((it) => handlers[it]! > 0)
  const receivers = used.map(parseHandler).filter((it) => it.method === method)
  const isSent = `forward.${method}` in directives
  return isSent && receivers.length > 0 && receivers.every((it) => it.role !== role)
}

/** Returns warnings about the handlers that never ran, and the lanes that were not covered. */
export const formatUntested = (coverage: Coverage): ReadonlyArray<string> => {
  const { handlers, windows } = coverage
  const names = Object.keys(handlers).filter(
    (name) => handlers[name] === 0 && !isForOtherRoles(name, coverage)
  )
  const subject = names.length === 1 ? "this handler" : "these handlers"
  const lanes = Object.keys(windows).filter((lane) => windows[lane]! < WINDOWS_MIN)
  return [
    ...(names.length === 0 ? [] : [`Warning: ${subject} never ran: ${names.join(", ")}`]),
    ...lanes.map(
      (lane) =>
        `Warning: the watermark of lane ${lane} did not pass ${WINDOWS_MIN} windows with f nodes ` +
        `down. Only seeds ${FIRST_LONG_RUN}, ${FIRST_LONG_RUN + LONG_RUN_EVERY} and so on try ` +
        "to, unless the options faults or allowBlocking rule it out. Such a run gives up if the " +
        "window is too large, or if a client program's call stalls."
    )
  ]
}
