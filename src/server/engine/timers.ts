/**
 * The timers that handlers arm with the `setTimer` directive.
 *
 * The engine has no clock. It exposes the earliest deadline to the host, which ends a turn at that
 * time, and the due timers then fire.
 *
 * Invariant: each timer has at most one deadline, and fires at most once per turn.
 */
import type { Method } from "./handlers/method.ts"

interface PendingTimer {
  readonly dueMs: number
  readonly argument: unknown
}

/** The armed timers of all protocols. Timers do not survive a restart. */
export class Timers {
  private readonly pending = new Map<Method, PendingTimer>()
  /** The delay and argument with which each timer was last armed. */
  private readonly last = new Map<Method, { readonly ms: number; readonly argument: unknown }>()

  /** Arms a timer to fire `ms` after `atMs`, replacing any earlier deadline. */
  set(timer: Method, atMs: number, ms: number, argument?: unknown): void {
    this.pending.set(timer, { dueMs: atMs + ms, argument })
    this.last.set(timer, { ms, argument })
  }

  /** Rearms a timer whose handler threw, with the longer of its previous delay and `msMin`. */
  restart(timer: Method, atMs: number, msMin: number): void {
    const last = this.last.get(timer)
    if (last !== undefined) this.set(timer, atMs, Math.max(last.ms, msMin), last.argument)
  }

  /** The deadline of the earliest timer. */
  get dueMs(): number | undefined {
    let earliest: number | undefined
    for (const { dueMs } of this.pending.values()) {
      if (earliest === undefined || dueMs < earliest) earliest = dueMs
    }
    return earliest
  }

  /** The deadline of each armed timer, by name. */
  get all(): ReadonlyMap<string, number> {
    return new Map([...this.pending].map(([{ spec }, { dueMs }]) => [spec.fullName, dueMs]))
  }

  /** The pending timers and their arguments, for `computeFingerprint`. */
  get fingerprint(): ReadonlyArray<unknown> {
    return [...this.pending].map(([{ spec }, { argument }]) => [spec.fullName, argument])
  }

  /** Fires an armed timer regardless of its deadline. */
  fireNow(name: string, fired: (timer: Method, argument: unknown) => void): void {
    for (const [timer, { argument }] of this.pending) {
      if (timer.spec.fullName !== name) continue
      this.pending.delete(timer)
      return fired(timer, argument)
    }
  }

  /** Fires the due timers in deadline order. A timer that is armed meanwhile does not fire yet. */
  fire(atMs: number, fired: (timer: Method, argument: unknown) => void): void {
    const { dueMs: next } = this
    if (next === undefined || next > atMs) return
    const due = [...this.pending].filter(([, { dueMs }]) => dueMs <= atMs)
    for (const [timer, armed] of due.sort(([, a], [, b]) => a.dueMs - b.dueMs)) {
      if (this.pending.get(timer) !== armed) continue
      this.pending.delete(timer)
      fired(timer, armed.argument)
    }
  }
}
