/**
 * The timers that handlers arm with the `setTimer` directive or by calling `votes.waited`.
 *
 * The engine has no clock. It exposes the earliest deadline to the host, which ends a turn at that
 * time, and the due timers then fire.
 *
 * Invariants:
 * - Each timer has at most one deadline, and fires at most once per turn.
 * - A timer is discarded at the end of the turn in which its subprotocol or rule becomes obsolete.
 */
import { formatLane } from "../../wire/messages/laneKey.ts"
import type { Method } from "./handlers/method.ts"
import type { Instance } from "./voting/lanes.ts"
import { isLive, type RuleRun } from "./voting/waits.ts"

/**
 * The timer that runs a subprotocol's `onTurnEnd` hook. It has no deadline, and fires along with
 * the other hooks. A timer's name is otherwise an identifier.
 */
export const TURN_END = "turn end"

export interface ArmedTimer {
  readonly method: Method
  readonly ms: number
  readonly argument: unknown
  /** For the timer of a subprotocol or a rule, its key and the instance that contains it. */
  readonly owner?: { readonly instance: Instance; readonly key: ReadonlyArray<string> } | undefined
  /** For the timer of `votes.waited`, the rule to wake. */
  readonly waiting?: RuleRun
}

const isObsolete = ({ owner, waiting }: ArmedTimer): boolean =>
  waiting === undefined ? owner?.instance.ended === true : !isLive(waiting)

const getName = ({ method: { spec }, owner }: ArmedTimer): string => {
  if (owner === undefined) return spec.fullName
  const { lane, index } = owner.instance
  return `${spec.fullName}[${owner.key.join(", ")}] in ${formatLane(lane.key)}/${index}`
}

/** The armed timers of all protocols. Timers do not survive a restart. */
export class Timers {
  private readonly pending = new Map<string, { timer: ArmedTimer; dueMs: number }>()
  private readonly turnEnds = new Map<string, ArmedTimer>()
  /** How each timer without an owner was last armed. */
  private readonly last = new Map<Method, ArmedTimer>()

  /** Arms a timer to fire `timer.ms` after `atMs`, replacing any earlier deadline. */
  set(timer: ArmedTimer, atMs: number): void {
    if (timer.method.spec.name.endsWith(TURN_END)) {
      this.turnEnds.set(getName(timer), timer)
      return
    }
    this.pending.set(getName(timer), { timer, dueMs: atMs + timer.ms })
    if (timer.owner === undefined) this.last.set(timer.method, timer)
  }

  /** Rearms a timer whose handler threw, with the longer of its previous delay and `msMin`. */
  restart(method: Method, atMs: number, msMin: number): void {
    const last = this.last.get(method)
    if (last !== undefined) this.set({ ...last, ms: Math.max(last.ms, msMin) }, atMs)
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
    return new Map([...this.pending].map(([name, { dueMs }]) => [name, dueMs]))
  }

  /** The pending timers and their arguments, for `computeFingerprint`. */
  get fingerprint(): ReadonlyArray<unknown> {
    const pending = [...this.pending].map(([name, { timer }]) => [name, timer.argument])
    return [...pending, ...this.turnEnds.keys()]
  }

  /** Fires an armed timer regardless of its deadline. */
  fireNow(name: string, fired: (timer: ArmedTimer) => void): void {
    const armed = this.pending.get(name)
    if (armed === undefined) return
    this.pending.delete(name)
    fired(armed.timer)
  }

  get hasTurnEnds(): boolean {
    return this.turnEnds.size > 0
  }

  /** Fires the {@link TURN_END} timers that are not in `done`, even those armed meanwhile. */
  fireTurnEnds(done: Set<string>, fired: (timer: ArmedTimer) => void): void {
    for (const [name, timer] of this.turnEnds) {
      if (done.has(name)) continue
      done.add(name)
      this.turnEnds.delete(name)
      fired(timer)
    }
  }

  /** Fires the due timers in deadline order. A timer that is armed meanwhile does not fire yet. */
  fire(atMs: number, fired: (timer: ArmedTimer) => void): void {
    let isAnyDue = false
    for (const { timer, dueMs } of this.pending.values()) {
      if (isObsolete(timer)) this.pending.delete(getName(timer))
      else isAnyDue ||= dueMs <= atMs
    }
    if (!isAnyDue) return
    const due = [...this.pending].filter(([, { dueMs }]) => dueMs <= atMs)
    for (const [name, armed] of due.sort(([, a], [, b]) => a.dueMs - b.dueMs))
      if (this.pending.get(name) === armed) this.fireNow(name, fired)
  }
}
