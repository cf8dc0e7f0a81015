/**
 * Checks how the active version changes during a simulated upgrade.
 *
 * An attempt to finalize can take effect long after its caller has crashed, so the observer counts
 * every attempt that has not been rejected.
 *
 * Invariants that it checks:
 * - The version changes only after such an attempt or, in Byzantine mode, a quorum of them.
 * - The version changes once: every state of the new version follows every state of the old one.
 * - A migration runs only for an attempt, and in crash mode at most once per attempt.
 */
import type { Scheduler } from "./scheduler.ts"

/** A call of `finalizeUpgrade`. */
export interface Attempt {
  readonly replica: string
  isRejected: boolean
}

export class VersionObserver {
  /** The number of times that the migration has begun, at any replica. */
  migrations = 0
  /** While this is set, the migration throws. */
  isMigrationBroken = false
  private readonly scheduler: Scheduler
  private readonly oldVersion: number
  private readonly votesNeeded: number
  private readonly attempts: Array<Attempt> = []
  private lastOldIndex = -1
  private firstNewIndex = Number.POSITIVE_INFINITY

  /** @param votesNeeded the fewest replicas at which the operator must finalize the upgrade */
  constructor(scheduler: Scheduler, oldVersion: number, votesNeeded: number) {
    this.scheduler = scheduler
    this.oldVersion = oldVersion
    this.votesNeeded = votesNeeded
  }

  /** Whether any replica has shown the new version. */
  get isFinal(): boolean {
    return this.firstNewIndex < Number.POSITIVE_INFINITY
  }

  /** Until this is true, the old version must be able to start, and must never halt. */
  get mayBeFinal(): boolean {
    const open = this.attempts.filter(({ isRejected }) => !isRejected)
    return this.isFinal || new Set(open.map(({ replica }) => replica)).size >= this.votesNeeded
  }

  beginAttempt(replica: string): Attempt {
    const attempt = { replica, isRejected: false }
    this.attempts.push(attempt)
    return attempt
  }

  /** Call it whenever a replica is about to run the migration. */
  onMigrate(): void {
    const { migrations, attempts } = this
    this.migrations++
    // Every Byzantine replica runs the migration, and runs it again when it replays its log.
    const isAllowed = this.votesNeeded > 1 ? attempts.length > 0 : migrations < attempts.length
    if (!isAllowed) this.scheduler.fail("unexpected migration: no finalization has asked for it")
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
