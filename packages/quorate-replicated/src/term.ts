/**
 * A term is the period during which one leader executes all commands. It begins with a log entry,
 * which in a new group creates the initial state. It ends when another term's first entry or a
 * pause (see upgrade.ts) is applied. Any entries that the old leader still has in flight are then
 * skipped. The state has the same version throughout a term.
 *
 * Execution is pipelined: each command runs tentatively on the state that its uncommitted
 * predecessors produced. If an entry is lost, the callers of all pending commands must retry.
 *
 * Invariant: a command's failure is a log entry, just like its result. A failure on the stale state
 * of a deposed leader is therefore never reported, and no other attempt of a failed call executes.
 */

import { runAtTime } from "./clusterDate.ts"
import type { Entry, Patch } from "./entry.ts"
import { type ExceptionHandler, type Failure, hideException, Refusal, toFailure } from "./errors.ts"
import { encodeRecorded, findInHistory } from "./history.ts"
import {
  checkKey,
  computeExpiry,
  getKeyBytes,
  isKeyed,
  isKeyPending,
  type PendingKey
} from "./idempotency.ts"
import { encodeState, packPages } from "./internal/pure.ts"
import { type Box, makeBox, runInBox } from "./state/draft.ts"
import { diffStates } from "./state/patches.ts"
import { digestShape } from "./state/shape.ts"
import { checkNewSize, type SizedState } from "./state/stateSize.ts"
import { checkChanges } from "./state/validState.ts"
import {
  ENTRY_BYTES_MAX,
  findCallIndex,
  flushPatches,
  hasHistoryAfter,
  isPaused,
  type Machine
} from "./stateMachine.ts"
import { checkShape, type Program } from "./versions.ts"

export interface Command<State> {
  /** The call ID, which all retries of the call share. */
  readonly call: string
  readonly name: string
  /** A log index up to which the call is known not to have executed. See `CommandRequest`. */
  readonly sinceIndex?: number
  /** How long to keep the call's idempotency key, if the call has a key. */
  readonly keyTtlMs?: number
  readonly run: (draft: State) => unknown
  /** Wraps the execution, and throws if it takes too long. Default: no limit. */
  readonly withCpuLimit?: <A>(run: () => A) => A
  /** Wraps the execution, and runs with the real clock. */
  readonly observe?: <A>(run: () => A) => A
  /** Runs after the command, and throws to discard the command's changes. */
  readonly check?: () => void
}

/** Why an attempt has no log entry. */
export type Dropped =
  /** The leader has refused this attempt of a call with an idempotency key. */
  | { readonly kind: "refused"; readonly failure: Failure }
  /** The replica cannot execute the command now, usually because it is not the leader. Retry. */
  | { readonly kind: "notLeader" }
  /** The history no longer reaches back to `sinceIndex`, so the command may have been executed. */
  | { readonly kind: "expired" }

interface TermOptions<State> {
  readonly machine: Machine<State>
  /** The active version, or the version with which a new group starts. */
  readonly program: Program<State>
  /** The fragment size. If the first entry's patches are larger, they are split into fragments. */
  readonly partBytes: number
  /** Returns this replica's estimate of cluster time. */
  readonly now: () => number
  /** Commands that would grow the state beyond this size fail. */
  readonly stateBytesMax: number
  /** Returns a globally unique ID. */
  readonly makeId: () => string
  /**
   * Submits an entry to the log. If the entry is not applied, the implementation must call
   * {@link Term.onLost} asynchronously.
   * @throws if the entry is too large, in which case the command fails with that error
   */
  readonly propose: (entry: Entry) => void
  /** Receives the exceptions that are hidden from callers. */
  readonly warn: ExceptionHandler
  /** Reports that this term will not commit an entry for the call. */
  readonly onDropped: (call: string, outcome: Dropped) => void
}

/** A command that ran tentatively, with the state after it. */
interface PendingCommand<State> extends SizedState {
  readonly id: string
  readonly call: string
  readonly state: Box<State>
  readonly key: PendingKey | undefined
}

/** One term at its leader. Constructing it proposes the term's first entry. */
export class Term<State> {
  private readonly options: TermOptions<State>
  /** The call ID of the term's first entry. */
  private readonly startCall: string
  /** The entry ID of the latest attempt to commit the first entry. */
  private startEntryId = ""
  /** The IDs of the parts into which a large first entry is split. */
  private partIds: ReadonlyArray<string> = []
  /** The state after the first entry. */
  private startState: { readonly state: Box<State>; readonly bytes: number } | undefined
  /** The index of the first entry, once it has been applied. */
  private index: number | undefined
  hasEnded = false
  /** The uncommitted commands, in execution order. */
  private pending: Array<PendingCommand<State>> = []
  /** The machine's `lastId` as of the latest call to {@link onApplied}. */
  private lastSeenId: string
  /** The time of the last executed command, which keeps timestamps monotonic. */
  private timeMs = 0

  /** @throws if the initial state is invalid, or if the state does not have the expected shape */
  constructor(options: TermOptions<State>) {
    this.options = options
    this.lastSeenId = options.machine.lastId
    this.startCall = options.makeId()
    if (this.canBegin) this.proposeFirst()
    else this.hasEnded = true
  }

  /** The index of the term's first entry, which exceeds that of every earlier term. */
  get fencingToken(): number | undefined {
    return this.hasEnded ? undefined : this.index
  }

  /** Executes a command and proposes its entry, unless the call is already pending or applied. */
  run(command: Command<State>): void {
    const { machine, now, stateBytesMax, makeId, warn, onDropped } = this.options
    const { call, name, sinceIndex = machine.index, keyTtlMs = 0 } = command
    if (this.hasEnded) return onDropped(call, { kind: "notLeader" })
    if (findCallIndex(machine, call) !== undefined) return
    if (this.pending.some((pending) => pending.call === call)) return
    if (!hasHistoryAfter(machine, sinceIndex)) return onDropped(call, { kind: "expired" })
    const { tip } = this
    const timeMs = Math.max(this.timeMs, machine.timeMs, now())
    this.timeMs = timeMs
    const header: EntryHeader = { id: makeId(), parent: tip.id, timeMs, call }
    try {
      if (isKeyed(call)) {
        const { pendingKeys } = this
        if (isKeyPending(call, pendingKeys)) return onDropped(call, { kind: "notLeader" })
        checkKey(machine, call, { timeMs, stateBytesMax }, pendingKeys)
        header.keyExpiresMs = computeExpiry(timeMs, keyTtlMs)
      }
      const { state, patches, result } = execute(command, tip.state, timeMs)
      const stateBytes = checkNewSize(tip, state, patches, stateBytesMax)
      this.append({ ...header, patches, stateBytes, result, name }, state)
    } catch (thrown) {
      const failure = toFailure(hideException("command", name, thrown, warn))
      if (thrown instanceof Refusal && isKeyed(call))
        return onDropped(call, { kind: "refused", failure })
      const unchanged = { patches: [], stateBytes: tip.bytes, result: undefined }
      this.append({ ...header, ...unchanged, failure }, tip.state)
    }
  }

  private append(entry: Entry, state: Box<State>): void {
    const { id, call, stateBytes, keyExpiresMs, result, failure } = entry
    const { propose, program } = this.options
    propose(entry)
    const outcome = { version: program.version, result, failure }
    const key =
      keyExpiresMs === undefined
        ? undefined
        : { call, bytes: getKeyBytes(call, encodeRecorded(outcome)) }
    this.pending.push({ id, call, state, bytes: stateBytes!, key })
  }

  /** Retires committed commands and detects lost entries. Call it after entries are applied. */
  onApplied(): void {
    const { machine } = this.options
    if (this.hasEnded || machine.lastId === this.lastSeenId) return
    this.lastSeenId = machine.lastId
    this.index ??= findInHistory(machine, this.startCall)
    if (this.index === undefined)
      return this.partIds.includes(this.lastSeenId) ? undefined : this.restart()
    this.hasEnded = this.index !== machine.term
    const lastApplied = this.pending.findIndex(({ id }) => id === this.lastSeenId)
    const isInSequence = lastApplied >= 0 || this.lastSeenId === this.startEntryId
    if (isInSequence && !this.hasEnded) this.pending.splice(0, lastApplied + 1)
    else this.restart()
  }

  /** Handles an entry that was skipped or could not be submitted. */
  onLost({ id }: Entry): void {
    const isNeeded = this.pending.some((pending) => pending.id === id)
    if (isNeeded || (id === this.startEntryId && this.index === undefined)) this.restart()
  }

  /** Drops the pending commands, and continues from the committed state. */
  private restart(): void {
    const dropped = this.pending.splice(0)
    if (!this.hasEnded && this.index === undefined) this.hasEnded = !this.retryFirst()
    for (const { call } of dropped) this.options.onDropped(call, { kind: "notLeader" })
  }

  private get canBegin(): boolean {
    const { machine, program, now } = this.options
    return [0, program.version].includes(machine.version) && !isPaused(machine, now())
  }

  /**
   * Proposes the first entry again, and returns false if the term cannot begin on the newer state.
   * This method swallows errors from creating the initial state, because it runs while an entry is
   * being applied, where an exception would halt the replica. The next term's constructor throws
   * them.
   */
  private retryFirst(): boolean {
    if (!this.canBegin) return false
    try {
      this.proposeFirst()
      return true
    } catch {
      return false
    }
  }

  private proposeFirst(): void {
    const { machine, program, now, propose } = this.options
    checkShape(program, machine)
    const timeMs = Math.max(machine.timeMs, now())
    const state =
      machine.version === 0
        ? runAtTime(timeMs, () => makeBox(program.initial()))
        : flushPatches(machine)
    const start = { call: this.startCall, parent: this.lastSeenId, program }
    const entries = makeTermStart(this.options, { ...start, state, timeMs })
    const { id, stateBytes } = entries.at(-1)!
    this.startState = { state, bytes: stateBytes! }
    this.partIds = entries.slice(0, -1).map((part) => part.id)
    this.startEntryId = id
    for (const entry of entries) propose(entry)
  }

  private get pendingKeys(): ReadonlyArray<PendingKey> {
    return this.pending.flatMap(({ key }) => key ?? [])
  }

  /** The ID of the next entry's parent, and the tentative state on which the next command runs. */
  private get tip(): { readonly id: string; readonly state: Box<State>; readonly bytes: number } {
    const last = this.pending.at(-1)
    if (last !== undefined) return last
    if (this.index === undefined) return { id: this.startEntryId, ...this.startState! }
    const { machine } = this.options
    return { id: this.lastSeenId, state: flushPatches(machine), bytes: machine.stateBytes }
  }
}

type EntryHeader = Pick<Entry, "id" | "parent" | "timeMs" | "call"> & { keyExpiresMs?: number }

/** Runs a command, and checks that every replica can apply its changes. */
const execute = <State>(command: Command<State>, before: Box<State>, timeMs: number) => {
  const { withCpuLimit = (run) => run(), observe = (run) => run() } = command
  const run = () => {
    const { box: state, result, tables } = runInBox(before, command.run)
    const patches = diffStates(before, state)
    checkChanges(patches, result, ENTRY_BYTES_MAX)
    packPages(tables)
    return { state, patches, result }
  }
  const executed = observe(() => runAtTime(timeMs, () => withCpuLimit(run)))
  command.check?.()
  return executed
}

interface TermStart extends Pick<Entry, "call" | "parent" | "timeMs"> {
  /** The state with which the term begins, and the program of its version. */
  readonly state: Box<unknown>
  readonly program: Program<any>
}

/**
 * Returns a term's first entry, preceded by the fragments of its patches if they are large.
 * @throws RejectedError if the state is too deep, or exceeds `stateBytesMax`
 */
export const makeTermStart = (
  options: Pick<TermOptions<unknown>, "machine" | "partBytes" | "stateBytesMax" | "makeId">,
  { call, parent, timeMs, state, program }: TermStart
): ReadonlyArray<Entry> => {
  const { machine, partBytes, stateBytesMax, makeId } = options
  const committed = { state: flushPatches(machine), bytes: machine.stateBytes }
  const patches = diffStates(committed.state, state)
  const stateBytes = checkNewSize(committed, state, patches, stateBytesMax)
  checkChanges(patches, undefined, Number.POSITIVE_INFINITY)
  const entries: Array<Entry> = []
  const link = (id: string) => {
    return { id, parent: entries.at(-1)?.id ?? parent, timeMs, call: id, result: undefined }
  }
  for (const [index, bytes] of splitPatches(patches, partBytes).entries())
    entries.push({ ...link(makeId()), part: { index, bytes } })
  const inline = entries.length === 0 && { patches }
  const term = { termVersion: program.version, shapeDigest: digestShape(program) }
  return [...entries, { ...link(makeId()), call, ...inline, stateBytes, ...term }]
}

/** Splits the encoded patches into fragments, or returns none if they fit in one entry. */
const splitPatches = (
  changes: ReadonlyArray<Patch>,
  partBytes: number
): ReadonlyArray<Uint8Array> => {
  const bytes = encodeState(changes)
  const count = bytes.length > partBytes ? Math.ceil(bytes.length / partBytes) : 0
  return Array.from({ length: count }, (_, i) => bytes.subarray(i * partBytes, (i + 1) * partBytes))
}
