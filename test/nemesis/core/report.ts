/** The results of a run, as text or as JSON. */
import type { History } from "quorate/testing"

/** The writes that were acknowledged during one fault and the recovery from it. */
export interface WriteStats {
  readonly count: number
  readonly slowestMs: number
  /** The longest interval without an acknowledged write. */
  readonly pauseMs: number
}

interface FaultStats {
  count: number
  totalMs: number
  readonly writes: Array<WriteStats>
}

const formatFault = (name: string, { count, totalMs, writes }: FaultStats): string => {
  const injected = `${name}: injected ${count}, mean duration ${(totalMs / count).toFixed(0)} ms`
  if (writes.length === 0) return injected
  const total = writes.reduce((sum, it) => sum + it.count, 0)
  const slowest = Math.ceil(Math.max(...writes.map((it) => it.slowestMs)))
  const pauses = writes.map((it) => Math.round(it.pauseMs)).sort((a, b) => a - b)
  const pause = `median pause ${pauses[pauses.length >> 1]} ms, longest ${pauses.at(-1)} ms`
  return `${injected}; ${total} writes, slowest ${slowest} ms; ${pause}`
}

const VIOLATIONS_SHOWN = 5

const formatCheck = (name: string, violations: ReadonlyArray<string>): string => {
  if (violations.length === 0) return `ok: ${name}`
  const shown = violations.slice(0, VIOLATIONS_SHOWN)
  return [`FAILED: ${name} (violations: ${violations.length})`, ...shown].join("\n  ")
}

export class Report {
  /** The error that ended the run early. */
  failure: string | undefined
  /** The history of the clients, if they run in this process. */
  history: History | undefined

  private readonly faults: Record<string, FaultStats> = {}
  /** The violations that each check found. */
  private readonly checks: Record<string, ReadonlyArray<string>> = {}
  private readonly details: Record<string, unknown> = {}
  private readonly lines: Array<string> = []

  get passed(): boolean {
    return this.failure === undefined && Object.values(this.checks).flat().length === 0
  }

  addFault(name: string, durationMs: number, writes: WriteStats | undefined): void {
    this.faults[name] ??= { count: 0, totalMs: 0, writes: [] }
    const stats = this.faults[name]
    stats.count++
    stats.totalMs += durationMs
    if (writes !== undefined) stats.writes.push(writes)
  }

  /** Records a check, which passes if every element of `violations` is `undefined`. */
  check(name: string, violations: ReadonlyArray<string | undefined>): void {
    this.checks[name] = violations.filter((violation) => violation !== undefined)
  }

  /** Adds measurements of the scenario: `details` to the JSON, and `lines` to the text. */
  addDetails(details: object, ...lines: ReadonlyArray<string>): void {
    Object.assign(this.details, details)
    this.lines.push(...lines)
  }

  toJSON() {
    const { passed, failure, faults, checks, details } = this
    const operations = this.history?.operations
    const unknown = operations?.filter(({ outcome }) => outcome.kind === "unknown").length
    return { passed, failure, operations: operations?.length, unknown, faults, checks, details }
  }

  format(): string {
    const { failure, operations, unknown, faults, checks } = this.toJSON()
    return [
      ...(operations ? [`${operations} operations, ${unknown} with an unknown outcome`] : []),
      ...Object.entries(faults).map(([name, stats]) => formatFault(name, stats)),
      ...this.lines,
      ...Object.entries(checks).map(([name, violations]) => formatCheck(name, violations)),
      ...(failure === undefined ? [] : [`FAILED: ${failure}`])
    ].join("\n")
  }
}
