/**
 * Commits a migration, as the last step of a finalization (see upgrade.ts).
 *
 * The replica that finalizes the upgrade runs the migration itself, whether or not it is the
 * leader. A long migration blocks its event loop, so a leader would lose its leadership anyway. The
 * migration's entries follow the entry that paused commands. If the pause expires and a leader
 * begins a term first, every replica skips them.
 */
import { getErrorMessage } from "../../../../src/base/errorMessage.ts"
import { runAtTime } from "../clusterDate.ts"
import type { Entry } from "../entry.ts"
import type { ExceptionHandler } from "../errors.ts"
import { isInHistory } from "../history.ts"
import type { ServiceReplica } from "../replica.ts"
import { ENTRY_BYTES_MAX, flushPatches, isPaused, makePauseEntry } from "../stateMachine.ts"
import { makeTermStart } from "../term.ts"
import { type CommitUpgrade, migrationError, PAUSE_MS_MAX } from "../upgrade.ts"
import { migrateBox } from "../versions.ts"

export const commitMigration =
  (replica: ServiceReplica<any>, warn: ExceptionHandler): CommitUpgrade =>
  async (catchUp) => {
    const { group, program } = replica
    const submit = async (entries: ReadonlyArray<Entry>): Promise<void> => {
      await Promise.allSettled(entries.map(group.submit))
      await group.pause()
      await catchUp()
    }
    await group.syncClock()
    const pauseId = group.makeId()
    while (replica.version < program.version && !isInHistory(replica.machine, pauseId)) {
      const { machine, now } = replica
      const pause = { version: program.version, untilMs: now + PAUSE_MS_MAX }
      // If another finalization has paused the group, wait for its outcome.
      await submit(isPaused(machine, now) ? [] : [makePauseEntry(pauseId, now, pause)])
    }
    const { entries, failure = `it did not complete within ${PAUSE_MS_MAX} ms` } =
      replica.machine.lastId === pauseId ? migrate(replica, warn) : { entries: [] }
    // Resubmit the same entries until they are applied or can no longer be applied.
    for (;;) {
      const next = entries.findIndex(({ parent }) => parent === replica.machine.lastId)
      if (next < 0) break
      await submit(entries.slice(next))
    }
    if (replica.version < program.version) throw migrationError(replica, failure)
  }

/** Returns the entries that end the pause. If the migration fails, they change nothing. */
const migrate = (
  { machine, program, group, now: timeMs }: ServiceReplica<any>,
  warn: ExceptionHandler
): { readonly entries: ReadonlyArray<Entry>; readonly failure?: string } => {
  const { makeId, stateBytesMax } = group
  const options = { machine, makeId, stateBytesMax, partBytes: ENTRY_BYTES_MAX / 2 }
  const start = { call: makeId(), parent: machine.lastId, timeMs }
  try {
    const state = runAtTime(timeMs, () => migrateBox(program, machine))
    return { entries: makeTermStart(options, { ...start, state, version: program.version }) }
  } catch (error) {
    warn(`state migration failed: version ${program.version}`, error)
    const unchanged = { ...start, state: flushPatches(machine), version: machine.version }
    return { entries: makeTermStart(options, unchanged), failure: getErrorMessage(error) }
  }
}
