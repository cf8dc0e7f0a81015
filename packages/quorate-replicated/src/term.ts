/**
 * A term is the period during which one leader executes all commands. It begins with a log entry,
 * which in a new group creates the initial state. It ends when another term's first entry or a
 * pause (see upgrade.ts) is applied. Any entries that the old leader still has in flight are then
 * skipped. The state has the same version throughout a term.
 *
 * Execution is pipelined: each command runs tentatively on the state that its uncommitted
 * predecessors produced. If an entry is lost, all pending commands are executed again.
 *
 * Invariant: no outcome is reported until the state that it depends on is committed. This includes
 * errors. A command that throws produces no log entry, so nothing would reveal that it ran on the
 * stale state of a deposed leader. Its error is therefore held back until a linearizable read has
 * confirmed that the state was current.
 */
import { encodeState } from "quorate/internal"
import { runAtTime } from "./clusterDate.ts"
import type { Entry } from "./entry.ts"
import { HistoryExpiredError } from "./errors.ts"
import { findInHistory } from "./history.ts"
import { checkKey, computeExpiry, getKeyBytes, isKeyed, type PendingKey } from "./idempotency.ts"
import { type Box, makeBox, runInBox } from "./state/draft.ts"
import { diffStates, type Patch } from "./state/patches.ts"
import { checkNewSize } from "./state/stateSize.ts"
import {
  findCallIndex,
  flushPatches,
  hasHistoryAfter,
  isPaused,
  type Machine
} from "./stateMachine.ts"
import type { Program } from "./versions.ts"

export interface Command<State> {
  /** The call ID, which all retries of the call share. */
  readonly call: string
  /** The command's name. It is absent from an internal no-op. */
  readonly name?: string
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
  /**
   * Brings the machine up to date with every entry that has been committed so far, and then calls
   * {@link Term.confirm} with `failureNumber`.
   */
  readonly catchUp: (failureNumber: number) => void
  /** Reports that a command threw, once the state that it ran on is known to have been current. */
  readonly onFailed: (call: string, thrown: unknown, name: string) => void
  /** Reports that the term has ended. The listed calls can be retried in the next term. */
  readonly onEnded: (calls: ReadonlyArray<string>) => void
}

/** A command that ran tentatively, and is waiting for the state that it read to be committed. */
interface PendingCommand<State> {
  readonly command: Command<State>
  /** The state after the command. */
  readonly state: Box<State>
  readonly result: Entry | PendingFailure
  readonly key?: PendingKey
}
interface PendingFailure {
  readonly number: number
  readonly thrown: unknown
  isConfirmed: boolean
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
  private failureCount = 0
  /** The time of the last executed command, which keeps timestamps monotonic. */
  private timeMs = 0
  /** The IDs of unfinished calls for which this term has proposed an entry. */
  private readonly proposed = new Set<string>()

  /** @throws if the initial state cannot be created or exceeds `stateBytesMax` */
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
    const { machine, now, stateBytesMax, makeId, propose, catchUp, onEnded } = this.options
    const {
      call,
      name,
      sinceIndex = machine.index,
      keyTtlMs = 0,
      withCpuLimit = (run) => run()
    } = command
    if (this.hasEnded) return onEnded([call])
    if (findCallIndex(machine, call) !== undefined) return
    if (this.pending.some((pending) => pending.command.call === call)) return
    const { tip } = this
    const { id: parent, state: before } = tip
    const timeMs = Math.max(this.timeMs, machine.timeMs, now())
    this.timeMs = timeMs
    try {
      if (!hasHistoryAfter(machine, sinceIndex)) throw new HistoryExpiredError()
      const hasKey = isKeyed(call)
      if (hasKey) checkKey(machine, call, { timeMs, stateBytesMax }, this.pendingKeys)
      const run = () => runAtTime(timeMs, () => withCpuLimit(() => runInBox(before, command.run)))
      const { box: state, result } = command.observe?.(run) ?? run()
      command.check?.()
      const id = makeId()
      const patches = diffStates(before, state)
      const stateBytes = checkNewSize(tip, state, patches, stateBytesMax)
      const optional = {
        ...(name && { name }),
        ...(hasKey && { keyExpiresMs: computeExpiry(timeMs, keyTtlMs) })
      }
      const entry = { id, parent, timeMs, call, patches, stateBytes, result, ...optional }
      const key = hasKey && { call, bytes: getKeyBytes(call, encodeState(result)) }
      propose(entry)
      this.proposed.add(call)
      this.pending.push({ command, state, result: entry, ...(key && { key }) })
    } catch (thrown) {
      // An entry from an earlier execution of this call may still be in flight, and could commit
      // after the caller learns that the call failed. Replicas apply an entry only if its parent is
      // the last applied entry, so committing a no-op first makes every replica skip the old entry.
      if (this.proposed.has(call)) this.run({ call: makeId(), run: () => undefined })
      const result = { number: ++this.failureCount, thrown, isConfirmed: false }
      this.pending.push({ command, state: before, result })
      catchUp(result.number)
    }
  }

  /** Retires committed commands and detects lost entries. Call it after entries are applied. */
  onApplied(): void {
    const { machine, onEnded } = this.options
    if (this.hasEnded || machine.lastId === this.lastSeenId) return
    this.lastSeenId = machine.lastId
    this.index ??= findInHistory(machine, this.startCall)
    if (this.index === undefined)
      return this.partIds.includes(this.lastSeenId) ? undefined : this.repropose()
    if (this.index !== machine.term) {
      this.hasEnded = true
      return onEnded(this.pending.splice(0).map(({ command }) => command.call))
    }
    const lastApplied = this.pending.findIndex(
      ({ result }) => "id" in result && result.id === this.lastSeenId
    )
    if (lastApplied < 0 && this.lastSeenId !== this.startEntryId) return this.repropose()
    this.pending = this.pending.filter(({ command, result }, i) => {
      const isStillPending = "thrown" in result || i > lastApplied
      if (!isStillPending) this.proposed.delete(command.call)
      return isStillPending
    })
    this.reportFailures()
  }

  /** Confirms a failure, once the `catchUp` that was started for it has completed. */
  confirm(failureNumber: number): void {
    for (const { result } of this.pending)
      if ("thrown" in result && result.number === failureNumber) result.isConfirmed = true
    this.reportFailures()
  }

  /** Handles an entry that was skipped or could not be submitted. */
  onLost({ id }: Entry): void {
    const isNeeded = this.pending.some(({ result }) => "id" in result && result.id === id)
    if (isNeeded || (id === this.startEntryId && this.index === undefined)) this.repropose()
  }

  /** Executes all pending commands again, starting from the committed state. */
  private repropose(): void {
    if (this.hasEnded) return
    // No-ops have no caller, so they are dropped.
    const all = this.pending.splice(0).map(({ command }) => command)
    const commands = all.filter(({ name }) => name !== undefined)
    if (this.index === undefined && !this.retryFirst()) {
      this.hasEnded = true
      return this.options.onEnded(commands.map(({ call }) => call))
    }
    for (const command of commands) this.run(command)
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
    const timeMs = Math.max(machine.timeMs, now())
    const state =
      machine.version === 0
        ? runAtTime(timeMs, () => makeBox(program.initial()))
        : flushPatches(machine)
    const start = { call: this.startCall, parent: this.lastSeenId, version: program.version }
    const entries = makeTermStart(this.options, { ...start, state, timeMs })
    const { id, stateBytes } = entries.at(-1)!
    this.startState = { state, bytes: stateBytes! }
    this.partIds = entries.slice(0, -1).map((part) => part.id)
    this.startEntryId = id
    for (const entry of entries) propose(entry)
  }

  /** Reports each confirmed failure once all preceding entries have been applied. */
  private reportFailures(): void {
    while (this.index !== undefined) {
      const first = this.pending[0]
      if (first === undefined || "id" in first.result || !first.result.isConfirmed) return
      this.pending.shift()
      this.proposed.delete(first.command.call)
      this.options.onFailed(first.command.call, first.result.thrown, first.command.name ?? "")
    }
  }

  private get pendingKeys(): ReadonlyArray<PendingKey> {
    return this.pending.flatMap(({ key }) => key ?? [])
  }

  /** The ID of the next entry's parent, and the tentative state on which the next command runs. */
  private get tip(): { readonly id: string; readonly state: Box<State>; readonly bytes: number } {
    const last = this.pending.findLast(({ result }) => "id" in result)
    if (last !== undefined) {
      const { id, stateBytes } = last.result as Entry
      return { id, state: last.state, bytes: stateBytes! }
    }
    if (this.index === undefined) return { id: this.startEntryId, ...this.startState! }
    const { machine } = this.options
    return { id: this.lastSeenId, state: flushPatches(machine), bytes: machine.stateBytes }
  }
}

interface TermStart extends Pick<Entry, "call" | "parent" | "timeMs"> {
  /** The state with which the term begins, and its version. */
  readonly state: Box<unknown>
  readonly version: number
}

/**
 * Returns a term's first entry, preceded by the fragments of its patches if they are large.
 * @throws RejectedError if the state exceeds `stateBytesMax`
 */
export const makeTermStart = (
  options: Pick<TermOptions<unknown>, "machine" | "partBytes" | "stateBytesMax" | "makeId">,
  { call, parent, timeMs, state, version }: TermStart
): ReadonlyArray<Entry> => {
  const { machine, partBytes, stateBytesMax, makeId } = options
  const committed = { state: flushPatches(machine), bytes: machine.stateBytes }
  const patches = diffStates(committed.state, state)
  const stateBytes = checkNewSize(committed, state, patches, stateBytesMax)
  const entries: Array<Entry> = []
  const link = (id: string) => {
    return { id, parent: entries.at(-1)?.id ?? parent, timeMs, call: id, result: undefined }
  }
  for (const [index, bytes] of splitPatches(patches, partBytes).entries())
    entries.push({ ...link(makeId()), part: { index, bytes } })
  const inline = entries.length === 0 && { patches }
  return [...entries, { ...link(makeId()), call, ...inline, stateBytes, termVersion: version }]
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
