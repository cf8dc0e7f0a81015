/**
 * One replica of a service: its calls, reads, change feed and leader-only jobs.
 *
 * A call may arrive at any replica. The replica forwards it to the leader, which executes the
 * command and replicates the resulting changes (see term.ts). The replica retries until it finds
 * the call in its own copy of the history, and returns the result from there. {@link GroupPort}
 * hides the consensus protocol, the network and the clock.
 *
 * The machine holds the replicated state and a bounded history of recent calls (see
 * stateMachine.ts).
 *
 * Invariants:
 * - A call executes at most once. Its retries share one call ID, and the group refuses to execute a
 *   call that its history can no longer deduplicate.
 * - A call resolves only after this replica has applied it, which gives read-your-writes
 *   consistency.
 * - A call is rejected only if none of its attempts can still execute. Either the log records the
 *   rejection or another use of the call's key, or the call has no key and has not been sent.
 */

import type { CheckedInput } from "./command.ts"
import type { Entry } from "./entry.ts"
import {
  type ExceptionHandler,
  type Failure,
  HistoryExpiredError,
  makeUnknownError,
  OutcomeUnknownError,
  Refusal,
  SerializedRejection,
  toError,
  toRefusalError
} from "./errors.ts"
import { decodeRecorded, getRecord, isInHistory } from "./history.ts"
import { KEY_REUSED_STATUS, KEY_TTL_MS_DEFAULT, makeKeyedCallId } from "./idempotency.ts"
import { digestSource } from "./inputFields.ts"
import { formatPosition, parsePosition } from "./position.ts"
import {
  anySignal,
  makeCancelable,
  type ReadOptions,
  raceSignal,
  shareNextCall,
  Waiters
} from "./signals.ts"
import { freeze } from "./state/draft.ts"
import { toReaderView } from "./state/readerView.ts"
import {
  ENTRY_BYTES_MAX,
  findCallIndex,
  findOutcome,
  getState,
  hasHistoryAfter,
  isPaused,
  type Machine,
  makeMachine
} from "./stateMachine.ts"
import { type Dropped, Term } from "./term.ts"
import {
  checkCaller,
  type ExecutionObserver,
  findCommand,
  findProgram,
  formatMissingVersion,
  getCallerProgram,
  getCommand,
  getProgram,
  getVersions,
  includesVersion,
  invoke,
  makeInputReader,
  mayHaveNewFields,
  type Program,
  type Versions,
  watchInput
} from "./versions.ts"

/** A request to execute a command, which a replica sends on behalf of its caller. */
export interface CommandRequest extends CheckedInput, Versions {
  /** The call ID, which all retries of the call share. */
  readonly call: string
  readonly name: string
  /** The term in which the command must run, or 0 for any. See `ServiceReplica.whileLeader`. */
  readonly fencingToken: number
  /** Whether an earlier attempt got no response, which may mean that the command never returns. */
  readonly isRetry: boolean
  /**
   * A log index up to which the call is known not to have been executed. The group executes the
   * call only if its history still covers every later entry. Otherwise, an earlier execution may
   * have been forgotten, and a retry or a delayed duplicate would run a second time.
   */
  readonly sinceIndex: number
  /** How long the group keeps the call's idempotency key, if the call has a key. */
  readonly keyTtlMs: number
  /** A checksum of the caller's command, which reveals changed code under the same version. */
  readonly sourceDigest: number
  /** The context of the caller's span, if the call is traced. */
  readonly traceparent?: string
}

/** The outcome of one attempt to execute a command. */
export type Outcome =
  /** The entry at this index holds the command's result or failure. */
  { readonly kind: "executed"; readonly index: number } | Dropped

/** A replica's interface to its group. A rejected promise means that the outcome is unknown. */
export interface GroupPort {
  readonly self: number
  /** The limit that this replica enforces on the state while it is the leader. */
  readonly stateBytesMax: number
  /** Returns the leader's ID, or 0 if there is no leader. */
  readonly leader: () => number
  /** Appends an entry to the log. Resolves with the index after it was applied or skipped. */
  readonly submit: (entry: Entry) => Promise<number>
  /** Resolves with an index that covers every entry that was committed before the call. */
  readonly readIndex: () => Promise<number>
  /** Sends a request to the leader. */
  readonly forward: (replica: number, request: CommandRequest) => Promise<Outcome>
  /** Runs a command, and throws `CpuLimitError` if it exceeds the CPU time limit. */
  readonly runWithCpuLimit: <A>(name: string, run: () => A, isRetry: boolean) => A
  /** Returns this replica's estimate of cluster time. */
  readonly now: () => number
  /** Synchronizes {@link now} with the peers' clocks, so that one wrong clock is outvoted. */
  readonly syncClock: () => Promise<void>
  readonly makeId: () => string
  /** Resolves after a short polling interval. */
  readonly pause: () => Promise<void>
  /** Calls `onTimeout` after `ms` milliseconds. Returns a function that cancels the timer. */
  readonly startTimer: (ms: number, onTimeout: () => void) => () => void
}

/** The options of a command call, which you pass after the input. */
export interface CallOptions {
  /**
   * An idempotency key of 1 to 255 characters, such as a request ID. A retry with the same command,
   * key and input returns the first result or rejection, at any replica, and does not execute the
   * command again. The group keeps the key for at least `idempotencyKeyTtlMs`.
   *
   * The call is rejected with `RejectedError` if the key is invalid (status 400), or if it was used
   * with a different input to the same command (422). If an attempt is refused, for example because
   * the group cannot store another key, the call fails with `OutcomeUnknownError`.
   */
  readonly idempotencyKey?: string | undefined
  /**
   * The time to wait for the result, in milliseconds. After that, the call fails with
   * `OutcomeUnknownError`.
   * @defaultValue 10,000
   */
  readonly timeoutMs?: number | undefined
  /**
   * The fencing token that `whileLeader` passed to the calling job. The call is refused if
   * leadership has moved since the job started.
   */
  readonly fencingToken?: number | undefined
  /**
   * Cancels the call, which then rejects with the signal's reason. A command that has already been
   * sent may still execute, as it may after `OutcomeUnknownError`.
   */
  readonly signal?: AbortSignal | undefined
}
export const TIMEOUT_MS = 10_000
/** The maximum time for which a replica that is shutting down waits for calls in flight. */
const DRAIN_TIMEOUT_MS = 5_000

/** A committed command, or a reset to the current state after a gap or a migration. */
export type ChangeEvent<State> = { readonly index: number; readonly position: string } & (
  | { readonly command: string; readonly result: unknown }
  | { readonly reset: State }
)

/** The time without contact with a quorum after which a replica is unready and aborts its job. */
export const STALENESS_MS_MAX = 3_000

/** The maximum number of commands in flight at the leader. Further callers must retry. */
const IN_FLIGHT_MAX = 4_096

interface IndexWaiter {
  readonly index: number
  readonly resolve: () => void
  readonly reject: (reason: Error) => void
}

export class ServiceReplica<State> {
  readonly group: GroupPort
  readonly program: Program<State>
  readonly warn: ExceptionHandler
  /** The machine that this replica has most recently adopted. Only `onApplied` assigns it. */
  machine: Machine<State> = makeMachine()
  /** Stands in for the state until the group has a state. */
  private initialState: State | undefined
  /** Halts the replica if its program does not fit the state. Runs for each version and term. */
  checkProgram = (): void => {}
  /** The version for which {@link checkProgram} was last called. */
  private lastVersion = 0
  private term: Term<State> | undefined
  /** The callbacks that are waiting for each call's outcome, by call ID. */
  private readonly outcomeListeners = new Map<string, Array<(outcome: Outcome) => void>>()
  /** The callers that are waiting for this replica to apply an index. */
  private indexWaiters: Array<IndexWaiter> = []
  /** The callers that are waiting for this replica to apply any entry, or to close. */
  private readonly applyWaiters = new Waiters()
  private readonly readIndex = shareNextCall(() => this.group.readIndex())
  /** For each call in flight, a function that fails the call. */
  private readonly pendingCalls = new Set<(reason: Error) => void>()
  /** The reason for which this replica has closed, if it has. */
  closed: Error | undefined

  /** @param warn receives the exceptions that are hidden from callers */
  constructor(program: Program<State>, group: GroupPort, warn: ExceptionHandler) {
    this.program = program
    this.group = group
    this.warn = warn
  }

  /** The index of the last entry that this replica has applied. */
  get index(): number {
    return this.machine.index
  }

  /** The change-feed position of the last entry that this replica has applied. */
  get position(): string {
    return formatPosition(this.machine.lineage, this.machine.index)
  }

  /** The active version, which is the version of the state. */
  get version(): number {
    return this.machine.version || this.program.version
  }

  /** The program of the active version, or the replica's own program if it lacks that version. */
  get activeProgram(): Program<State> {
    return findProgram(this.program, this.machine.version) ?? this.program
  }

  /** @throws RejectedError if the program lacks the active version */
  checkVersion(): void {
    getProgram(this.program, this.version)
  }

  /**
   * The state for encoding. Application code must receive {@link state} instead.
   * @throws RejectedError if the program lacks the active version
   */
  get rawState(): State {
    this.checkVersion()
    if (this.machine.version > 0) return getState(this.machine)
    this.initialState ??= freeze(this.program.initial())
    return this.initialState
  }
  get state(): State {
    return toReaderView(this.rawState)
  }

  /** Adopts the machine and wakes the waiters. Call it whenever the machine has applied entries. */
  onApplied(machine: Machine<State>): void {
    // After a membership change, the node briefly keeps the old membership's machine, which
    // no longer advances. Adopting that machine would move this replica backward.
    if (machine.index < this.machine.index) return
    this.machine = machine
    const { index } = machine
    const ready = this.indexWaiters.filter((waiter) => waiter.index <= index)
    if (ready.length > 0)
      this.indexWaiters = this.indexWaiters.filter((waiter) => waiter.index > index)
    for (const { resolve } of ready) resolve()
    for (const call of this.outcomeListeners.keys()) {
      const executedAt = findCallIndex(machine, call)
      if (executedAt !== undefined) this.settle(call, { kind: "executed", index: executedAt })
    }
    this.term?.onApplied()
    if (machine.version !== this.lastVersion) this.checkProgram()
    this.lastVersion = machine.version
    this.applyWaiters.resolve()
  }

  /** Resolves when this replica has applied the entry at `index`. */
  waitForIndex(index: number): Promise<void> {
    if (index <= this.machine.index) return Promise.resolve()
    if (this.closed !== undefined) return Promise.reject(this.closed)
    const reached = new Promise<void>(
      (resolve, reject) => void this.indexWaiters.push({ index, resolve, reject })
    )
    if (this.indexWaiters.length === 1) void this.pollWhileWaiting()
    return reached
  }

  /**
   * Issues reads while callers are waiting and the index is not advancing. The node may have caught
   * up by installing a snapshot, which does not call `onApplied`. A read does call it.
   */
  private async pollWhileWaiting(): Promise<void> {
    for (let last = this.machine.index; this.indexWaiters.length > 0; last = this.machine.index) {
      if (this.closed !== undefined) return
      await this.group.pause()
      if (last === this.machine.index) await this.group.readIndex().catch(() => {})
    }
  }

  /** Resolves when this replica has applied every entry that was committed before the call. */
  async catchUp(signal?: AbortSignal): Promise<void> {
    await raceSignal(this.waitForIndex(await this.readIndex(signal)), signal)
  }

  /**
   * Resolves once the local state may be used for a linearizable read.
   * @throws OutcomeUnknownError if no quorum responds in time, or if the replica has stopped
   */
  async confirmRead({ timeoutMs = TIMEOUT_MS, signal }: ReadOptions = {}): Promise<void> {
    if (await this.catchUpWithin(timeoutMs, signal)) return
    if (this.closed instanceof OutcomeUnknownError) throw this.closed
    const reason = this.closed?.message ?? "timed out waiting for a quorum of replicas"
    throw new OutcomeUnknownError(`read failed: ${reason}`)
  }

  /** Like {@link catchUp}, but retries. Returns false after `ms` milliseconds, or once closed. */
  async catchUpWithin(ms: number, signal?: AbortSignal): Promise<boolean> {
    const over = new AbortController()
    const cancel = this.group.startTimer(ms, () => over.abort())
    const isOver = () => over.signal.aborted || this.closed !== undefined
    try {
      while (!isOver()) {
        const attempt = this.catchUp(over.signal).then(
          () => true,
          () => (isOver() ? undefined : this.group.pause())
        )
        if (await raceSignal(attempt, signal)) return true
      }
      return false
    } finally {
      cancel()
      if (signal?.aborted) over.abort()
    }
  }

  /** Like {@link catchUpWithin}, but without a deadline. Returns false once closed. */
  private async catchUpEventually(signal?: AbortSignal): Promise<boolean> {
    while (this.closed === undefined) if (await this.catchUpWithin(TIMEOUT_MS, signal)) return true
    return false
  }

  /** Resolves once the group has a state. Rejects if the program lacks its version. */
  async ready(): Promise<void> {
    if (!(await this.catchUpEventually())) throw this.closed
    while (this.machine.version === 0) {
      if (this.closed !== undefined) throw this.closed
      if (this.isLeader && (await this.canLead())) this.getOrStartTerm()
      await this.group.pause()
    }
    this.checkVersion()
  }

  /**
   * Executes a command at most once, and resolves with its result when this replica has applied it.
   *
   * @param id identifies a call that has no idempotency key. Calls with the same ID are
   * deduplicated only while the first call is in the group's history.
   * @param remote the fields that a remote client has set. Failures then keep their wire form.
   * @throws HistoryExpiredError if the history does not cover a remote client's `sinceIndex`
   */
  async call(
    name: string,
    { input, isValidated }: CheckedInput,
    options: CallOptions & Pick<CommandRequest, "traceparent"> = {},
    id?: string,
    remote?: Pick<CommandRequest, "sinceIndex" | "isRetry"> & Versions
  ): Promise<unknown> {
    const { idempotencyKey, timeoutMs = TIMEOUT_MS, fencingToken = 0, signal } = options
    signal?.throwIfAborted()
    if (this.closed !== undefined || this.isDraining || this.version > this.program.version) {
      const problem =
        this.closed || this.isDraining
          ? `replica has stopped or is shutting down: command "${name}" was not executed`
          : formatMissingVersion(this.program, this.version)
      throw toRefusalError(name, new Refusal(problem, 503), idempotencyKey !== undefined)
    }
    const call =
      idempotencyKey === undefined
        ? (id ?? this.group.makeId())
        : makeKeyedCallId(name, idempotencyKey, input)
    const isCovered = remote === undefined || hasHistoryAfter(this.machine, remote.sinceIndex)
    if (!isCovered && findCallIndex(this.machine, call) === undefined)
      throw new HistoryExpiredError()
    const { promise, resolve, reject } = Promise.withResolvers<unknown>()
    // An `AbortController` would cost as much as executing a small command.
    const retries = { aborted: false }
    const abortCall = (reason: Error): void => {
      retries.aborted = true
      reject(reason)
    }
    const cancel = this.group.startTimer(timeoutMs, () =>
      abortCall(
        new OutcomeUnknownError(
          `command "${name}" timed out after ${timeoutMs} ms; it may have been executed`
        )
      )
    )
    this.pendingCalls.add(abortCall)
    const caller = getCallerProgram(this.program, name)
    const request = {
      call,
      name,
      input,
      isValidated,
      fencingToken,
      isRetry: false,
      traceparent: options.traceparent ?? "",
      sinceIndex: this.machine.index,
      keyTtlMs: this.program.keyTtlMs ?? KEY_TTL_MS_DEFAULT,
      ...getVersions(caller),
      sourceDigest: digestSource(findCommand(caller, name))
    }
    const fail = (failure: Failure): Error =>
      remote ? new SerializedRejection(failure) : toError(failure, this.program.errors)
    this.callWithRetry({ ...request, ...remote }, retries, fail).then(resolve, reject)
    return raceSignal(promise, signal).finally(() => {
      if (signal?.aborted) abortCall(signal.reason)
      cancel()
      this.pendingCalls.delete(abortCall)
    })
  }

  /** Rejects new calls, and waits up to {@link DRAIN_TIMEOUT_MS} for the calls in flight. */
  async drain(): Promise<void> {
    this.isDraining = true
    let hasTimedOut = false
    const cancel = this.group.startTimer(DRAIN_TIMEOUT_MS, () => (hasTimedOut = true))
    while (this.pendingCalls.size > 0 && this.closed === undefined && !hasTimedOut)
      await this.group.pause()
    cancel()
  }
  private isDraining = false

  /** Fails all calls in flight, and rejects later calls. */
  close(reason: Error): void {
    this.closed ??= reason
    // The leader may still execute these calls, so the reason must not pass for their rejection.
    const interruption =
      reason instanceof OutcomeUnknownError
        ? reason
        : new OutcomeUnknownError(
            `replica has halted, but the command may execute: ${reason.message}`
          )
    for (const abortCall of this.pendingCalls) abortCall(interruption)
    for (const { reject } of this.indexWaiters.splice(0)) reject(reason)
    for (const call of this.outcomeListeners.keys()) this.settle(call, { kind: "notLeader" })
    this.applyWaiters.resolve()
  }

  private async callWithRetry(
    first: CommandRequest,
    signal: Pick<AbortSignal, "aborted">,
    fail: (failure: Failure) => Error
  ): Promise<unknown> {
    const { name } = first
    let request = first
    while (!signal.aborted) {
      // If the local history proves that the call has not been executed yet, advance `sinceIndex`.
      // Otherwise, a call that waits for long would expire once the history has moved past it.
      const { machine } = this
      if (hasHistoryAfter(machine, request.sinceIndex) && !isInHistory(machine, request.call))
        request = { ...request, sinceIndex: machine.index }
      const outcome = await this.dispatch(request).catch(() => {
        request = { ...request, isRetry: true }
      })
      if (outcome?.kind === "refused")
        throw toRefusalError(
          name,
          fail(outcome.failure),
          outcome.failure.statusCode !== KEY_REUSED_STATUS
        )
      if (outcome === undefined || outcome.kind === "notLeader") {
        await this.group.pause()
        continue
      }
      if (outcome.kind === "executed") await this.waitForIndex(outcome.index)
      const recorded = findOutcome(this.machine, request.call)
      // A retry without the deduplication record could execute the command a second time.
      if (recorded === undefined)
        throw makeUnknownError(name, "its deduplication record has expired")
      if (recorded.failure !== undefined) throw fail(recorded.failure)
      if (includesVersion(request, recorded.version)) return recorded.result
      throw makeUnknownError(name, `it has a result of version ${recorded.version}`)
    }
    return undefined
  }

  private async dispatch(request: CommandRequest): Promise<Outcome> {
    const leader = this.group.leader()
    const executedAt = findCallIndex(this.machine, request.call)
    if (executedAt !== undefined) return { kind: "executed", index: executedAt }
    if (leader === 0) return { kind: "notLeader" }
    if (leader === this.group.self) return this.executeAsLeader(request)
    // The committed entry often arrives before the leader's response, so accept either.
    const { promise, resolve } = Promise.withResolvers<Outcome>()
    this.addOutcomeListener(request.call, resolve)
    return Promise.race([promise, this.group.forward(leader, request)]).finally(() => {
      const others =
        this.outcomeListeners.get(request.call)?.filter((listener) => listener !== resolve) ?? []
      if (others.length > 0) this.outcomeListeners.set(request.call, others)
      else this.outcomeListeners.delete(request.call)
    })
  }

  private addOutcomeListener(call: string, listener: (outcome: Outcome) => void): void {
    this.outcomeListeners.set(call, [...(this.outcomeListeners.get(call) ?? []), listener])
  }

  /** Executes a local or forwarded request, provided that this replica is the leader. */
  async executeAsLeader(request: CommandRequest): Promise<Outcome> {
    const program = this.activeProgram
    const readInput = makeInputReader(findCommand(program, request.name), request)
    if (!this.hasActiveTerm && !(await this.canLead())) return { kind: "notLeader" }
    const known = this.getKnownOutcome(request)
    if (known !== undefined) return known
    // The state may have been migrated since the input was validated.
    if (program !== this.activeProgram) return { kind: "notLeader" }
    const term = this.getOrStartTerm()
    return new Promise((resolve) => {
      this.addOutcomeListener(request.call, resolve)
      const { call, name, isRetry, sinceIndex, keyTtlMs } = request
      let check = () => {}
      const run = (draft: State) => {
        if (request.fencingToken !== 0 && request.fencingToken !== term.fencingToken)
          throw new Refusal("stale fencing token: leadership has moved to another replica")
        const command = getCommand(program, name)
        checkCaller(request, program.version)
        // Decode a fresh copy: a command may mutate its input, and the watchdog may run it again.
        let input = readInput()
        if (mayHaveNewFields(request, program))
          ({ input, check } = watchInput(program, request, input))
        return invoke(program, command, draft, input)
      }
      const withCpuLimit = <A>(run: () => A): A => this.guard(name, run, isRetry)
      const observe = <A>(run: () => A): A => this.observe(request, run)
      const hooks = { withCpuLimit, observe, check: () => check() }
      term.run({ call, name, sinceIndex, keyTtlMs, run, ...hooks })
    })
  }

  /** Runs a command or a query within the CPU time limit. */
  get guard(): GroupPort["runWithCpuLimit"] {
    return this.program.guard ?? this.group.runWithCpuLimit
  }
  get observe(): ExecutionObserver {
    return this.program.observe ?? ((_, run) => run())
  }

  /** Returns the outcome of a request that has already been executed or cannot be accepted now. */
  private getKnownOutcome({ call }: CommandRequest): Outcome | undefined {
    const executedAt = findCallIndex(this.machine, call)
    if (executedAt !== undefined) return { kind: "executed", index: executedAt }
    if (this.outcomeListeners.size >= IN_FLIGHT_MAX || this.closed !== undefined)
      return { kind: "notLeader" }
    return undefined
  }

  /**
   * Runs `job` whenever this replica becomes the leader. The job's signal aborts when another term
   * begins or when this replica is partitioned. A job that is slow to stop can overlap with its
   * successor, so its commands should carry its fencing token, which increases with each term. A
   * job that returns early is not restarted while the replica remains a connected leader.
   * @param isPartitioned returns true after {@link STALENESS_MS_MAX} without contact with a quorum
   * @returns a promise that rejects with the job's error
   */
  async whileLeader(
    job: (signal: AbortSignal, fencingToken: number) => Promise<unknown>,
    stopping: AbortSignal,
    isPartitioned: () => boolean
  ): Promise<void> {
    let waitedForToken = 0
    while (!stopping.aborted) {
      const mayWork = !isPartitioned() && (this.hasActiveTerm || (await this.canLead()))
      const fencingToken = mayWork ? this.getOrStartTerm().fencingToken : undefined
      if (fencingToken === undefined) {
        await this.group.pause()
        continue
      }
      if (fencingToken > 1 && waitedForToken !== fencingToken) {
        // The previous leader may be partitioned, and takes this long to notice and abort its job.
        const { promise, resolve } = Promise.withResolvers<void>()
        const cancel = this.group.startTimer(STALENESS_MS_MAX, resolve)
        await raceSignal(promise, stopping).catch(cancel)
        waitedForToken = fencingToken
        continue
      }
      const ended = new AbortController()
      const running = job(anySignal([stopping, ended.signal]), fencingToken)
      let failed = false
      running.catch(() => (failed = true))
      while (!failed && !stopping.aborted && !isPartitioned() && this.machine.term === fencingToken)
        await this.group.pause()
      ended.abort()
      await running
    }
  }

  private get hasActiveTerm(): boolean {
    return this.term?.hasEnded === false && this.isLeader
  }

  /** Returns whether this replica may start a term, and if so, synchronizes its clock. */
  private async canLead(): Promise<boolean> {
    const { group } = this
    if (!this.isLeader || isPaused(this.machine, group.now())) return false
    await group.syncClock()
    return true
  }

  private getOrStartTerm(): Term<State> {
    if (this.term === undefined || this.term.hasEnded) this.term = this.startTerm()
    return this.term
  }

  /** Yields the current state and each later state. A slow consumer skips to the latest state. */
  states(signal?: AbortSignal): AsyncGenerator<State, void> {
    return makeCancelable(signal, (ended) => this.generateStates(ended))
  }
  private async *generateStates(signal: AbortSignal): AsyncGenerator<State, void> {
    while (this.closed === undefined) {
      const { state } = this
      yield state
      while (state === this.state && this.closed === undefined) await this.applyWaiters.wait(signal)
    }
  }

  /**
   * Yields the commands after a position, or a reset if this group cannot continue from there.
   * @throws RejectedError instead of yielding a value of a version that `reader` does not include
   */
  changes(
    after: string,
    signal?: AbortSignal,
    reader = getVersions(this.program)
  ): AsyncGenerator<ChangeEvent<State>, void> {
    return makeCancelable(signal, (ended) => this.generateChanges(after, ended, reader))
  }
  private async *generateChanges(after: string, signal: AbortSignal, reader: Versions) {
    const known = parsePosition(this.machine.lineage, after)
    // The position may come from a replica that is ahead of this replica.
    if (known === undefined || known > this.machine.index) await this.catchUpEventually(signal)
    for (let position = after; this.closed === undefined; ) {
      const { machine } = this
      const seen = parsePosition(machine.lineage, position)
      if (seen === machine.index) {
        await this.applyWaiters.wait(signal)
        continue
      }
      const record = seen === undefined ? undefined : getRecord(machine, seen + 1)
      const recorded = record?.isMigration === false ? decodeRecorded(record.outcome) : undefined
      // No command describes a migration, or a gap in the history.
      if (recorded === undefined || (record!.name && !includesVersion(reader, recorded.version))) {
        const { state } = this
        checkCaller(reader, this.version)
        position = this.position
        yield { index: machine.index, position, reset: state }
        continue
      }
      const index = seen! + 1
      position = formatPosition(machine.lineage, index)
      if (record!.name !== undefined)
        yield { index, position, command: record!.name, result: recorded.result }
    }
  }

  /** Returns whether the history still has the entries after a position of the active version. */
  canContinue(position: string): boolean {
    const { machine } = this
    const index = parsePosition(machine.lineage, position)
    const record = index === undefined ? undefined : getRecord(machine, index)
    return record !== undefined && decodeRecorded(record.outcome).version === machine.version
  }

  /** Whether this replica has a state whose version it supports, and is not shutting down. */
  get isServing(): boolean {
    const { version } = this.machine
    return version > 0 && version <= this.program.version && !this.isDraining && !this.closed
  }
  /** The leader's ID. See {@link GroupPort.leader}. */
  get leader(): number {
    return this.group.leader()
  }
  get isLeader(): boolean {
    return this.group.leader() === this.group.self
  }
  /** This replica's estimate of cluster time, which is never earlier than the last entry. */
  get now(): number {
    return Math.max(this.group.now(), this.lastEntryMs)
  }
  /** The cluster time of the last applied entry. */
  get lastEntryMs(): number {
    return this.machine.timeMs
  }
  /** Resolves when this replica next applies entries, or after `ms` milliseconds. */
  async waitForApplyWithin(ms: number): Promise<void> {
    const timeout = new AbortController()
    const cancel = this.group.startTimer(ms, () => timeout.abort())
    await this.applyWaiters.wait(timeout.signal).then(cancel, () => {})
  }

  private settle(call: string, outcome: Outcome): void {
    const listeners = this.outcomeListeners.get(call)
    this.outcomeListeners.delete(call)
    for (const listener of listeners ?? []) listener(outcome)
  }

  private startTerm(): Term<State> {
    const { group } = this
    const replica = this
    // A leader that cannot begin its term would otherwise block the group.
    this.checkProgram()
    const term: Term<State> = new Term({
      get machine() {
        return replica.machine
      },
      program: this.activeProgram,
      partBytes: ENTRY_BYTES_MAX / 2,
      now: group.now,
      stateBytesMax: group.stateBytesMax,
      makeId: group.makeId,
      propose: (entry) => {
        const settled = group.submit(entry).then((index) => this.waitForIndex(index))
        const checkForLoss = () => {
          if (!isInHistory(this.machine, entry.call) && this.closed === undefined)
            term.onLost(entry)
        }
        // Pause after a failure, because an immediate retry would fail again in a tight loop.
        settled.then(checkForLoss, () => group.pause().then(checkForLoss))
      },
      warn: this.warn,
      onDropped: (call, outcome) => this.settle(call, outcome)
    })
    return term
  }
}
