/**
 * Checks how the active version changes during a simulated upgrade.
 *
 * An attempt to finalize can take effect long after its caller has crashed, so the observer counts
 * every attempt that has not been rejected.
 *
 * Invariants that it checks:
 * - The version changes only after such an attempt.
 * - The version changes once: every state of the new version follows every state of the old one.
 * - A migration runs only for an attempt, and at most once per attempt.
 */
import type { Scheduler } from "./scheduler.ts"

/** A call of `finalizeUpgrade`. */
export interface Attempt {
  isRejected: boolean
}

export class VersionObserver {
  /** The number of times that the migration has begun, at any replica. */
  migrations = 0
  /** While this is set, the migration throws. */
  isMigrationBroken = false
  private readonly scheduler: Scheduler
  private readonly oldVersion: number
  private readonly attempts: Array<Attempt> = []
  private lastOldIndex = -1
  private firstNewIndex = Number.POSITIVE_INFINITY

  constructor(scheduler: Scheduler, oldVersion: number) {
    this.scheduler = scheduler
    this.oldVersion = oldVersion
  }

  /** Whether any replica has shown the new version. */
  get isFinal(): boolean {
    return this.firstNewIndex < Number.POSITIVE_INFINITY
  }

  /** Until this is true, the old version must be able to start, and must never halt. */
  get mayBeFinal(): boolean {
    return this.isFinal || this.attempts.some(({ isRejected }) => !isRejected)
  }

  beginAttempt(): Attempt {
    const attempt = { isRejected: false }
    this.attempts.push(attempt)
    return attempt
  }

  /** Call it whenever a replica is about to run the migration. */
  onMigrate(): void {
    if (++this.migrations > this.attempts.length)
      this.scheduler.fail("unexpected migration: no finalization has asked for it")
    if (this.isMigrationBroken) throw new Error("injected fault")
  }

  observe(index: number, version: number, by: string): void {
    const { scheduler, oldVersion } = this
    if (version === oldVersion) this.lastOldIndex = Math.max(this.lastOldIndex, index)
    else if (this.mayBeFinal) this.firstNewIndex = Math.min(this.firstNewIndex, index)
    else scheduler.fail(`unexpected upgrade: ${by} has version ${version} without a finalization`)
    if (this.lastOldIndex >= this.firstNewIndex)
      scheduler.fail(
        `undone upgrade: index ${this.lastOldIndex} has version ${oldVersion}, ` +
          `but index ${this.firstNewIndex} was already migrated`
      )
  }
}
