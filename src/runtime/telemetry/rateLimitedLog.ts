/** Rate-limits and sanitizes log lines, so that a faulty peer cannot flood or forge the log. */
import { formatCount } from "../../base/formatCount.ts"
import {
  formatCall,
  type ReportKind,
  type ReportSubject
} from "../../server/engine/types/output.ts"
import type { LogAnnotations } from "./operatorLog.ts"

/** The maximum number of lines per `WINDOW_MS`. */
const LINES_MAX = 10
const WINDOW_MS = 10_000
/** The minimum time between two lines with the same cause. */
const REPEAT_INTERVAL_MS = 60_000
/** The number of causes to track. The least recently printed cause is evicted first. */
const CAUSES_MAX = 64

/** The last line that was printed for a cause. */
interface PrintedLine {
  readonly printedMs: number
  /** The number of lines with this cause that have been suppressed since. */
  repeats: number
}

export class RateLimitedLogger {
  private readonly print: (line: string, annotations: LogAnnotations) => void
  private readonly nowMs: () => number
  private readonly lastByCause = new Map<string, PrintedLine>()
  private windowStartMs = 0
  private printedInWindow = 0
  private suppressed = 0

  constructor(print: (line: string, annotations: LogAnnotations) => void, nowMs: () => number) {
    this.print = print
    this.nowMs = nowMs
  }

  /**
   * Prints a line, limited to one per minute for each `cause` and to 10 per 10 seconds overall.
   * Suppressed lines are counted, and the counts are appended to later lines.
   */
  log(text: string, annotations: LogAnnotations, cause = text): void {
    const now = this.nowMs()
    const previous = this.lastByCause.get(cause)
    if (previous !== undefined && now < previous.printedMs + REPEAT_INTERVAL_MS) {
      previous.repeats++
      return
    }
    if (now >= this.windowStartMs + WINDOW_MS) {
      this.windowStartMs = now
      this.printedInWindow = 0
    }
    if (this.printedInWindow >= LINES_MAX) {
      this.suppressed++
      return
    }
    this.printedInWindow++
    this.remember(cause, now)
    const repeatsNote =
      previous === undefined || previous.repeats === 0 ? "" : ` (${formatRepeats(previous, now)})`
    const suppressedNote =
      this.suppressed === 0 ? "" : ` (${formatCount(this.suppressed, "other line")} suppressed)`
    this.suppressed = 0
    this.print(toSingleLine(text) + repeatsNote + suppressedNote, annotations)
  }

  /** Logs a report from the engine. */
  report(
    type: ReportKind,
    detail: string,
    subject: ReportSubject & Pick<LogAnnotations, "group" | "node" | "thrown">
  ): void {
    const { peer, group, node, thrown } = subject
    const call = formatCall(subject)
    const cause = `${type}: ${detail}`
    // An operator needs the call's key to retry or discard its Effect.
    const text = type.startsWith("effect_") ? `${type}: call ${call}: ${detail}` : cause
    this.log(text, { reason: type, group, node, peer, call, thrown }, cause)
  }

  private remember(cause: string, printedMs: number): void {
    this.lastByCause.delete(cause)
    for (const oldest of this.lastByCause.keys()) {
      if (this.lastByCause.size < CAUSES_MAX) break
      this.lastByCause.delete(oldest)
    }
    this.lastByCause.set(cause, { printedMs, repeats: 0 })
  }
}

const formatRepeats = ({ printedMs, repeats }: PrintedLine, now: number): string => {
  const times = repeats === 1 ? "repeated once" : `repeated ${repeats} times`
  return `${times} in the last ${Math.round((now - printedMs) / 1000)} s`
}

const TEXT_MAX = 400

/** Truncates text and replaces control characters, so that a peer cannot inject log lines. */
export const toSingleLine = (text: string): string =>
  (text.length > TEXT_MAX ? `${text.slice(0, TEXT_MAX)}…` : text).replaceAll(
    // biome-ignore lint/complexity/useRegexLiterals: kept escaped, so that the source shows them
    new RegExp("[\\u0000-\\u001f\\u007f-\\u009f\\u2028\\u2029]+", "g"),
    " "
  )
