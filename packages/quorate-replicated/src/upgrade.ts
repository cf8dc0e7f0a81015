/**
 * Finalization, the step with which an operator ends a rolling upgrade. It is not automatic,
 * because many bugs appear only once every replica is upgraded, and must still allow a rollback.
 *
 * Until that step, every replica runs the previous version's code on the unmigrated state (see
 * versions.ts). Finalization checks that the replicas have the new program, pauses commands with a
 * log entry, runs the migration, and resumes commands with another entry. The pause keeps the state
 * from changing while the migration is running, so the migration runs only once. The pause has a
 * deadline, so a replica that crashes cannot block the group.
 *
 * The replica that finalizes the upgrade runs the migration itself, whether or not it is the
 * leader. A long migration blocks its event loop, so a leader would lose its leadership anyway. The
 * migration's entries follow the entry that paused commands. If the pause expires and a leader
 * begins a term first, every replica skips them.
 *
 * Invariant: once a group has a state, only finalization changes the state's version.
 */

import { runAtTime } from "./clusterDate.ts"
import type { Entry } from "./entry.ts"
import { OutcomeUnknownError, RejectedError } from "./errors.ts"
import { isInHistory } from "./history.ts"
import { getErrorMessage } from "./internal/pure.ts"
import type { ServiceReplica } from "./replica.ts"
import { raceSignal } from "./signals.ts"
import { ENTRY_BYTES_MAX, flushPatches, isPaused, makePauseEntry } from "./stateMachine.ts"
import { makeTermStart } from "./term.ts"
import { getProgram, migrateBox } from "./versions.ts"

/**
 * The options of `finalizeUpgrade`.
 * @inline
 */
export interface FinalizeOptions {
  /**
   * Finalizes even if a minority of the replicas is unreachable or is running an older version.
   * Such a replica halts until you upgrade it.
   * @defaultValue false
   */
  readonly force?: boolean | undefined
  /** Stops waiting, and rejects with the signal's reason. A migration that has begun continues. */
  readonly signal?: AbortSignal | undefined
}

/** The longest time for which a migration can pause commands. */
export const PAUSE_MS_MAX = 30_000
/** This exceeds the pause, so that the caller normally learns how the migration ended. */
export const FINALIZE_TIMEOUT_MS = PAUSE_MS_MAX + 15_000
const CATCH_UP_TIMEOUT_MS = 1_000

/** A member of the group, and the version of its program unless the member is unreachable. */
export interface MemberVersion {
  readonly address: string
  readonly version: number | undefined
}

/** Implements `Replica.finalizeUpgrade`. */
export const finalizeUpgrade = async (
  replica: ServiceReplica<any>,
  fetchVersions: () => Promise<ReadonlyArray<MemberVersion>>,
  { force = false, signal }: FinalizeOptions = {}
): Promise<number> => {
  const { group, program } = replica
  const { promise: timedOut, reject } = Promise.withResolvers<never>()
  let timeout: Error | undefined
  const cancel = group.startTimer(FINALIZE_TIMEOUT_MS, () => {
    timeout = new OutcomeUnknownError(
      "finalization timed out waiting for a quorum, and may still take effect; run it again"
    )
    reject(timeout)
  })
  const catchUp = async (): Promise<void> => {
    do {
      if (timeout !== undefined) throw timeout
      if (replica.closed !== undefined)
        throw new OutcomeUnknownError(`finalization was interrupted: ${replica.closed.message}`)
    } while (!(await replica.catchUpWithin(CATCH_UP_TIMEOUT_MS)))
  }
  const finalize = async (): Promise<number> => {
    // Without a quorum, go on to the check, which names the replicas that are unreachable.
    await replica.catchUpWithin(CATCH_UP_TIMEOUT_MS)
    const members = await fetchVersions()
    // An outdated replica must not report success while its peers are waiting for a later version.
    const newest = Math.max(program.version, ...members.map(({ version = 0 }) => version))
    const target = force ? program.version : newest
    if (replica.version < target) checkMembers(members, target, force)
    await catchUp()
    signal?.throwIfAborted()
    if (replica.version < target) await commitMigration(replica, catchUp)
    return replica.version
  }
  return raceSignal(Promise.race([finalize(), timedOut]).finally(cancel), signal)
}

/** @throws RejectedError unless all members, or with `force` a majority, can run the version */
const checkMembers = (
  members: ReadonlyArray<MemberVersion>,
  target: number,
  force: boolean
): void => {
  const problems = members
    .filter(({ version = 0 }) => version < target)
    .map(({ address, version }) =>
      version === undefined
        ? `${address} is unreachable`
        : `${address} is still running version ${version}`
    )
  const isMinority = 2 * problems.length < members.length
  if (problems.length === 0 || (force && isMinority)) return
  const hint = isMinority ? ", or force the finalization to leave those replicas behind" : ""
  throw new RejectedError(
    `cannot finalize version ${target}: ${problems.join(", ")}; ` +
      `start every replica with version ${target}${hint}`,
    "failed_precondition"
  )
}

/**
 * Makes the replica's own version the active version.
 * @param catchUp brings the replica up to date, and rejects once the finalization has timed out
 */
const commitMigration = async (
  replica: ServiceReplica<any>,
  catchUp: () => Promise<void>
): Promise<void> => {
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
    replica.machine.lastId === pauseId ? migrate(replica) : { entries: [] }
  // Resubmit the same entries until they are applied or can no longer be applied.
  for (;;) {
    const next = entries.findIndex(({ parent }) => parent === replica.machine.lastId)
    if (next < 0) break
    await submit(entries.slice(next))
  }
  if (replica.version < program.version) throw migrationError(replica, failure)
}

/** Returns the entries that end the pause. If the migration fails, they change nothing. */
const migrate = ({
  machine,
  program,
  group,
  now: timeMs,
  warn
}: ServiceReplica<any>): { readonly entries: ReadonlyArray<Entry>; readonly failure?: string } => {
  const { makeId, stateBytesMax } = group
  const options = { machine, makeId, stateBytesMax, partBytes: ENTRY_BYTES_MAX / 2 }
  const start = { call: makeId(), parent: machine.lastId, timeMs }
  try {
    const state = runAtTime(timeMs, () => migrateBox(program, machine))
    return { entries: makeTermStart(options, { ...start, state, program }) }
  } catch (error) {
    warn(`state migration failed: version ${program.version}`, error)
    const active = getProgram(program, machine.version)
    const unchanged = { ...start, state: flushPatches(machine), program: active }
    return { entries: makeTermStart(options, unchanged), failure: getErrorMessage(error) }
  }
}

/** Creates the error for a migration after which the group has resumed the old version. */
const migrationError = (replica: ServiceReplica<any>, reason: string): RejectedError =>
  new RejectedError(
    `migration to version ${replica.program.version} failed: ${reason}; ` +
      `the group is still running version ${replica.version}`,
    "failed_precondition"
  )
