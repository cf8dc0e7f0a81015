/**
 * The Effects that phase handlers return, from the quorum until their results are logged.
 *
 * When a handler returns an Effect, the node logs the call's votes. Every run, even the first,
 * calls the handler again with the votes from that entry. A failure leads to a retry: failing the
 * call would lose a decision, and halting would let one call stop every node.
 *
 * An Effect may also crash the process, which looks like any other crash. The node therefore counts
 * the processes that have started each Effect, and *parks* it for longer after each of them. Parked
 * Effects start one at a time, so that only the culprit's count keeps growing.
 *
 * Invariants:
 * - An Effect starts only once its entry is durable, because the host holds the `run` output.
 * - Its directives and its `stepEnded` entry are in one record, after which it never runs again.
 * - A call has at most one pending Effect, and its other rules wait for it. A `reply` could
 *   otherwise overtake a `forward` that the peers need.
 * - A pending Effect outlives its call and its session. Only its result or an operator removes it.
 * - A restarted node logs an Effect's new count before the Effect runs. The first run logs none.
 * - An Effect needs no quorum to run, because the other members may have left permanently. Until
 *   the node has passed its startup barrier, its WAL may be stale, so the result is only held.
 * - An Effect that is due always becomes pending, however full its account is, because only the
 *   Effect can end its call. A client holds only a fair share of those that are running.
 */

import { assert } from "../../../base/assert.ts"
import { toHex } from "../../../base/bytes.ts"
import { mark } from "../../../base/coverageMark.ts"
import { copyStart, formatThrown } from "../../../base/errorMessage.ts"
import { Usage } from "../../../base/fairShare.ts"
import type { Limits } from "../../../base/limits.ts"
import { OVERHEAD } from "../../../base/memory.ts"
import { sha256 } from "../../../base/sha256.ts"
import { encodeState } from "../../../state/stateCodec.ts"
import { formatLane } from "../../../wire/messages/laneKey.ts"
import { recordGap } from "../calls/gaps.ts"
import { giveUp } from "../calls/replies.ts"
import type { EngineState } from "../engineState.ts"
import { makeRuleContext } from "../handlers/contexts.ts"
import { getFailure, InvalidStepError } from "../handlers/directives.ts"
import {
  completesOwnCall,
  type Directive,
  flattenStep,
  isWait,
  type Step
} from "../types/directive.ts"
import type { Input } from "../types/input.ts"
import type { CallRef } from "../types/reply.ts"
import type { EffectStartedEntry, WalEntry } from "../types/walRecord.ts"
import type { Instance } from "./lanes.ts"
import { captureRun, divideCharges, restoreRun } from "./loggedVotes.ts"
import { type Plan, planStep } from "./plan.ts"
import { isHandlerBug, resumeRules } from "./steps.ts"
import type { LoggedCharge } from "./voteBudget.ts"
import { dropRepeatedVotes } from "./votedSteps.ts"
import type { RuleRun } from "./waits.ts"

const RETRY_MS_MIN = 100
const RETRY_MS_MAX = 10_000
/** How long a restart parks an Effect that one, two or more processes have started. */
const PARKED_MS = [0, 1_000, 10_000, 60_000, 600_000, 3_600_000]
const ERROR_LENGTH_MAX = 256

export interface PendingEffect {
  readonly entry: EffectStartedEntry
  /** What the client pays, and what the members pay. */
  readonly bytes: number
  readonly charges: ReadonlyArray<LoggedCharge>
  /** The local time of the next run, or `Infinity` once that run has begun. */
  dueMs: number
  /** When this process first considered the Effect, and when its latest run began. */
  sinceMs: number | undefined
  runMs: number
  /** The runs in this process, and the error of the last one that failed. */
  attempts: number
  lastError: string | undefined
  /** The number of processes that have started the Effect, and whether this one has yet to. */
  starts: number
  isRecovered: boolean
}

/** Returns how long the Effect waits before this process first runs it. */
export const getParkedMs = ({ starts, isRecovered }: PendingEffect): number =>
  isRecovered ? PARKED_MS[Math.min(starts, PARKED_MS.length) - 1]! : 0

const toKey = ({ session, index }: CallRef): string => `${session}/${index}`

export class PendingEffects {
  readonly byCall = new Map<string, PendingEffect>()
  readonly running = new Map<number, { readonly pending: PendingEffect; readonly run: RuleRun }>()
  /** The Effects that succeeded before the node started. */
  readonly held: Array<readonly [PendingEffect, RuleRun, result: unknown]> = []
  /** The parked Effect that started last. The others wait for its result, or until `untilMs`. */
  probe: { readonly pending: PendingEffect; readonly untilMs: number } | undefined
  private readonly runs = new Usage()
  private readonly runsMax: number

  constructor({ handlerRunsMax }: Limits) {
    this.runsMax = handlerRunsMax
  }

  /** The number of calls whose Effects have yet to succeed. */
  get count(): number {
    return this.byCall.size - this.held.length
  }

  /** Lists the Effects that have succeeded before the node started, and whether they end a call. */
  listHeld(): ReadonlyArray<{ readonly call: CallRef; readonly isFinal: boolean }> {
    return this.held.map(([{ entry }, , result]) => ({
      call: entry,
      isFinal: flattenStep(result).some(completesOwnCall)
    }))
  }

  /** Returns true if another of the client's Effects may run now. */
  canRun(client: string): boolean {
    return this.runs.hasRoom(client, this.runsMax)
  }

  beginRun(token: number, pending: PendingEffect, run: RuleRun): void {
    this.running.set(token, { pending, run })
    this.runs.add(pending.entry.client, 1)
  }

  /** Returns `undefined` if the token is not that of a pending Effect. */
  endRun(token: number) {
    const running = this.running.get(token)
    this.running.delete(token)
    if (running === undefined) return undefined
    this.runs.add(running.pending.entry.client, -1)
    if (this.probe?.pending === running.pending) this.probe = undefined
    return running
  }

  get(call: CallRef): PendingEffect | undefined {
    return this.byCall.get(toKey(call))
  }

  isHeld(pending: PendingEffect): boolean {
    return this.held.some(([it]) => it === pending)
  }

  has(call: CallRef): boolean {
    return this.byCall.has(toKey(call))
  }

  add(state: EngineState, entry: EffectStartedEntry): PendingEffect {
    assert(!this.has(entry), "a call must have at most one pending Effect")
    const { clientBytes, charges } = divideCharges(state, entry)
    for (const charge of charges) state.sessions.voteBudget.chargeLogged(charge, 1)
    const bytes = OVERHEAD.effect + clientBytes
    const pending = {
      entry,
      bytes,
      charges,
      dueMs: Number.NEGATIVE_INFINITY,
      sinceMs: undefined,
      runMs: 0,
      attempts: 0,
      lastError: undefined,
      starts: 1,
      isRecovered: !state.booted && state.parksEffects
    }
    this.byCall.set(toKey(entry), pending)
    state.memory.charge(entry.client, "effects", bytes)
    return pending
  }

  delete({ sessions, memory }: EngineState, call: CallRef): void {
    const pending = this.byCall.get(toKey(call))
    if (pending === undefined) return
    this.byCall.delete(toKey(call))
    memory.charge(pending.entry.client, "effects", -pending.bytes)
    for (const charge of pending.charges) sessions.voteBudget.chargeLogged(charge, -1)
  }

  /** Moves an Effect to the back, so that those that keep failing cannot starve the others. */
  requeue(pending: PendingEffect): void {
    this.byCall.delete(toKey(pending.entry))
    this.byCall.set(toKey(pending.entry), pending)
  }

  get entries(): ReadonlyArray<WalEntry> {
    return [...this.byCall.values()].flatMap((it) =>
      it.starts === 1 ? it.entry : [it.entry, toResumedEntry(it)]
    )
  }
}

const toResumedEntry = ({ entry: { session, index }, starts }: PendingEffect): WalEntry => ({
  kind: "effectResumed",
  session,
  index,
  starts
})

/** The name of the step in which a call's own handler runs. */
export const CALL_STEP = "call"

/** Names one firing of a rule within its call, regardless of the order in which votes arrived. */
export const getStepName = ({ rule, received, group }: RuleRun): string => {
  const name = `${received.method.spec.name}.${rule.name} ${received.round}`
  if (rule.trigger === "agreed")
    return `${name} ${(group.digest ??= toHex(sha256(encodeState(group.value))))}`
  return rule.trigger === "heard" ? name : `${name} ${received.rank}`
}

/** Records that a step's Effect has ended, including during replay. */
export const endStep = (state: EngineState, { session, index }: CallRef, step: string): void => {
  state.outbox.log({ kind: "stepEnded", session, index, step })
  if (step !== CALL_STEP) state.pendingEffects.delete(state, { session, index })
  const instance = state.sessions.get(session)?.open.get(index)
  if (instance !== undefined) instance.endedSteps = [...(instance.endedSteps ?? []), step]
}

/** Pauses the call of a rule that has returned an Effect, and starts the Effect. */
export const beginEffect = (state: EngineState, run: RuleRun): void => {
  const { pendingEffects } = state
  const { instance } = run.received
  instance.postponed = []
  const entry = captureRun(state, run)
  state.outbox.log(entry)
  startIfDue(state, pendingEffects.add(state, entry))
}

/** Starts the Effects that have failed, that a restart interrupted, or that waited their turn. */
export const startDueEffects = (state: EngineState): void => {
  for (const pending of state.pendingEffects.byCall.values()) startIfDue(state, pending)
}

/** Interrupts the Effect's current run, if there is one. */
export const interruptPending = (
  { pendingEffects, outbox }: EngineState,
  pending: PendingEffect
) => {
  for (const [token, running] of pendingEffects.running) {
    if (running.pending !== pending) continue
    pendingEffects.endRun(token)
    outbox.emit({ kind: "interrupt", token })
  }
}

const park = ({ atMs, outbox }: EngineState, pending: PendingEffect): void => {
  const { session: lane, index, phase } = pending.entry
  const parkedMs = getParkedMs(pending)
  pending.dueMs = atMs + parkedMs
  const cause = `the node has stopped ${pending.starts} times before it ended`
  const detail = `the Effect of ${phase} is parked for ${parkedMs / 1_000} s, because ${cause}`
  outbox.report("effect_parked", detail, { lane, index })
}

/** Counts this process's start of a recovered Effect. Returns false if it must wait its turn. */
const resume = ({ pendingEffects, atMs, outbox }: EngineState, pending: PendingEffect): boolean => {
  if (getParkedMs(pending) > 0 && atMs < (pendingEffects.probe?.untilMs ?? atMs)) return false
  mark("P20: a restart interrupted an Effect")
  pending.starts++
  pending.isRecovered = false
  outbox.log(toResumedEntry(pending))
  return true
}

const startIfDue = (state: EngineState, pending: PendingEffect): void => {
  const { atMs, pendingEffects } = state
  const parkedMs = getParkedMs(pending)
  if (pending.sinceMs === undefined && parkedMs > 0) park(state, pending)
  pending.sinceMs ??= atMs
  if (pending.dueMs > atMs || !pendingEffects.canRun(pending.entry.client)) return
  if (pending.isRecovered && !resume(state, pending)) return
  pending.dueMs = Number.POSITIVE_INFINITY
  pending.runMs = atMs
  mark("feature: Effects")
  pending.attempts++
  const { session: lane, index } = pending.entry
  let run: RuleRun
  let effect: unknown
  try {
    run = restoreRun(state, pending.entry)
    state.running = run.received.instance
    effect = run.rule.run(makeRuleContext(run))
  } catch (thrown) {
    return retryLater(state, pending, thrown)
  }
  // A newer version of the handler may return its directives directly.
  if (!state.isEffect(effect)) return endEffect(state, pending, run, effect)
  const token = state.outbox.nextToken()
  state.pendingEffects.beginRun(token, pending, run)
  // An Effect that hangs must not block the others forever.
  if (parkedMs > 0) pendingEffects.probe = { pending, untilMs: atMs + parkedMs }
  state.outbox.emit({ kind: "run", token, effect, about: { lane, index } })
}

/** Returns false if the result is not that of a pending Effect. */
export const handlePendingResult = (
  state: EngineState,
  { token, result }: Extract<Input, { kind: "effectResult" }>
): boolean => {
  const { probe } = state.pendingEffects
  const running = state.pendingEffects.endRun(token)
  if (running === undefined) return false
  const failure = getFailure(result) ?? getHandlerError(result as Directive | undefined)
  if (failure === undefined) endEffect(state, running.pending, running.run, result)
  else retryLater(state, running.pending, failure)
  if (probe?.pending === running.pending) startDueEffects(state)
  return true
}

const getHandlerError = (result: Directive | undefined): Error | undefined =>
  result?.kind === "fail" && result.cause !== undefined
    ? new Error(result.detail, { cause: result.cause })
    : undefined

const retryLater = (state: EngineState, pending: PendingEffect, thrown: unknown): void => {
  const { session: lane, index, phase, rule } = pending.entry
  pending.dueMs = state.atMs + Math.min(RETRY_MS_MIN * 2 ** (pending.attempts - 1), RETRY_MS_MAX)
  pending.lastError = copyStart(formatThrown(thrown), ERROR_LENGTH_MAX)
  mark("P20: an Effect failed")
  state.pendingEffects.requeue(pending)
  const detail = `the Effect of ${phase} (${rule}) failed and will be retried`
  state.outbox.report(
    "effect_failed",
    `${detail}: ${formatThrown(thrown)}`,
    { lane, index },
    thrown
  )
}

/** Carries out the results of the Effects that succeeded before the node started. */
export const endHeldEffects = (state: EngineState): void => {
  for (const held of state.pendingEffects.held.splice(0)) endEffect(state, ...held)
}

const endEffect = (state: EngineState, pending: PendingEffect, run: RuleRun, result: unknown) => {
  if (!state.booted) return void state.pendingEffects.held.push([pending, run, result])
  const { session, index } = pending.entry
  const open = state.sessions.get(session)?.open.get(index)
  const { received } = run
  const { method, instance } = received
  const step = result as Step
  let plan: Plan
  try {
    if (flattenStep(step).some(isWait))
      throw new InvalidStepError("succeeded with wait; wait before you return the Effect")
    plan = planStep(
      state,
      { method, instance, call: undefined, received },
      dropRepeatedVotes(method.protocol, open, run, step)
    )
  } catch (thrown) {
    return rejectResult(state, pending, run, open, thrown)
  }
  endStep(state, pending.entry, getStepName(run))
  plan.execute(state.outbox)
  if (open === undefined && !flattenStep(step).some(completesOwnCall))
    recordGap(state, `call ${formatLane(session)}/${index} was closed before its last step`)
  resumeRules(state, open)
}

/** Ends an Effect whose directives are invalid. Its I/O has succeeded, so a retry cannot help. */
const rejectResult = (
  state: EngineState,
  { entry }: PendingEffect,
  run: RuleRun,
  open: Instance | undefined,
  thrown: unknown
): void => {
  const { session: lane, index, phase } = entry
  const error = state.outbox.reportThrow(phase, thrown, { lane, index })
  endStep(state, entry, getStepName(run))
  // One member's message triggers an `each` rule, and a Byzantine member must not end the call.
  const endsCall =
    open !== undefined &&
    (run.rule.trigger !== "each" || isHandlerBug(state, { ...run.received, instance: open }))
  if (endsCall) return giveUp(state, open.lane, index, error, "its Effect's result is invalid")
  recordGap(state, `an Effect's result is invalid in call ${formatLane(lane)}/${index}`)
  resumeRules(state, open)
}
