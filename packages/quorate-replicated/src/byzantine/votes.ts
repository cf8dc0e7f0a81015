/**
 * The votes by which a Byzantine group chooses the version of its service. A vote is a request in
 * the log that a member has signed with its own key, and a value wins with a quorum of votes.
 *
 * Voting proceeds in numbered rounds, so that a delayed vote cannot count toward a later decision:
 * 1. In a new group, each replica votes for its own version, which creates the initial state.
 * 2. Each operator's `finalizeUpgrade` votes for a later version. A quorum pauses commands.
 * 3. During the pause, each replica runs the migration and votes for the checksum of the new state.
 *    A quorum commits the migration. If no checksum can win, or if the pause expires, the old
 *    version resumes. In either case, voting returns to step 2.
 *
 * Invariant: the log alone determines the active version. Step 3 ensures this. If a migration's
 * outcome depended on the replica's own code, an old program could not replay the log past a failed
 * migration, and a corrected program would diverge there.
 */
import { crc32 } from "../../../../src/base/crc32.ts"
import type { MemberKeys } from "../../../../src/quorum/memberKeys.ts"
import { encodeSteps } from "../../../../src/state/stateCodec.ts"
import { runDeterministic } from "../deterministic.ts"
import type { Entry } from "../entry.ts"
import { makeBox } from "../state/draft.ts"
import { diffStates } from "../state/patches.ts"
import { checkNewSize, measure } from "../state/stateSize.ts"
import {
  applyEntry,
  flushPatches,
  isPaused,
  type Machine,
  makePauseEntry,
  type Voting
} from "../stateMachine.ts"
import { PAUSE_MS_MAX } from "../upgrade.ts"
import { getProgram, migrateBox, type Program } from "../versions.ts"

/** The value that withdraws a vote or reports a failed migration. It never wins. */
export const NO_VALUE = 0

export interface Vote {
  readonly round: number
  /** A version or, during a pause, a checksum. */
  readonly value: number
}

/**
 * Counts a vote, which replaces the member's earlier vote in the round. It is ignored unless `key`
 * belongs to a member.
 * @throws if a quorum has chosen a version or a state that this program cannot produce
 */
export const applyVote = (
  program: Program<any>,
  machine: Machine<unknown>,
  { round, value, key }: Vote & { readonly key: string },
  members: MemberKeys
): void => {
  const { voting, pause } = machine
  if (round !== voting.round || !members.all.includes(key)) return
  const others = voting.votes.filter((vote) => vote.key !== key && members.all.includes(vote.key))
  const votes = [...others, { key, value }]
  voting.votes = votes
  const wins = (candidate: number, undecided: ReadonlyArray<string> = []): boolean => {
    const keys = votes.filter((vote) => vote.value === candidate).map((vote) => vote.key)
    return members.isQuorum(candidate === NO_VALUE ? undecided : [...keys, ...undecided])
  }
  if (pause !== null) {
    const undecided = members.all.filter((member) => !votes.some((vote) => vote.key === member))
    if (wins(value)) commit(program, machine, value)
    else if (!votes.some((vote) => wins(vote.value, undecided))) resume(machine)
  } else if (value > machine.version && wins(value)) {
    if (machine.version === 0) return bootstrap(machine, getProgram(program, value))
    const next = { version: value, untilMs: machine.timeMs + PAUSE_MS_MAX }
    applyEntry(machine, makePauseEntry(`round ${round}`, machine.timeMs, next))
    startRound(machine)
  }
}

/** Creates the initial state of a new group. */
export const bootstrap = (machine: Machine<unknown>, program: Program<any>): void => {
  machine.base = makeBox(runDeterministic(0, "", program.initial))
  machine.stateBytes = measure(machine.base.state)
  machine.version = program.version
  startRound(machine)
}

/** Resumes the old version if commands have been paused for too long. */
export const expirePause = (machine: Machine<unknown>): void => {
  if (machine.pause !== null && !isPaused(machine, machine.timeMs)) resume(machine)
}

const startRound = (machine: Machine<unknown>): void => {
  // Flush eagerly, so that pending patches cannot make the replicas' snapshots differ.
  flushPatches(machine)
  machine.voting = { round: machine.voting.round + 1, votes: [] }
}

const resume = (machine: Machine<unknown>, change: Partial<Entry> = {}): void => {
  const { voting, lastId: parent, timeMs } = machine
  const id = `round ${voting.round}`
  applyEntry(machine, { id, parent, call: id, timeMs, patches: [], result: undefined, ...change })
  startRound(machine)
}

const commit = (program: Program<any>, machine: Machine<unknown>, agreed: number): void => {
  const { version } = machine.pause!
  // The quorum has already checked the size.
  const { checksum, ...change } = runMigration(program, machine, Number.POSITIVE_INFINITY)
  if (checksum !== agreed)
    throw new Error(
      `replica state diverged: its migration to version ${version} differs from that of a ` +
        "quorum; restart it with the same program as the other replicas"
    )
  resume(machine, { ...change, termVersion: version })
}

type Migration = Required<Pick<Entry, "patches" | "stateBytes">> & { readonly checksum: number }
/** Caches a migration's result between the replica's vote and the end of the round. */
const migrations = new WeakMap<Voting, Migration>()

/**
 * Runs the migration for which the machine is paused, without changing the machine.
 * @throws if the program lacks the version, if the migration throws or if the state is too large
 */
export const runMigration = (
  program: Program<any>,
  machine: Machine<unknown>,
  stateBytesMax: number
): Migration => {
  const known = migrations.get(machine.voting)
  if (known !== undefined) return known
  const { version, untilMs } = machine.pause!
  const before = { state: flushPatches(machine), bytes: machine.stateBytes }
  const after = runDeterministic(untilMs - PAUSE_MS_MAX, `version ${version}`, () =>
    migrateBox(getProgram(program, version), machine)
  )
  const patches = diffStates(before.state, after)
  const stateBytes = checkNewSize(before, after, patches, stateBytesMax)
  // The checksum need not be cryptographic, because a Byzantine replica can vote for any value.
  let checksum = 0
  for (const piece of encodeSteps(after.state)) checksum = crc32(piece, 0, piece.length, checksum)
  const migration = { patches, stateBytes, checksum: checksum === NO_VALUE ? 1 : checksum }
  migrations.set(machine.voting, migration)
  return migration
}
