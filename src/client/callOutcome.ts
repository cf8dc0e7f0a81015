/**
 * Diagnoses a failed call: its error code, its outcome on each target, and whether it may have
 * taken effect.
 *
 * Callers retry non-idempotent calls based on this diagnosis, so it must be conservative. A call
 * is reported to have had no effect only if no node has executed it and no node ever will.
 *
 * Two cases need care:
 * - A node can execute a multiparty call without ever receiving the request from the client.
 * - A node responds with `epoch_ended` if the epoch ended before the node executed the call. It
 *   responds with `epoch_gone` if it has deleted the epoch's state and cannot tell whether it
 *   executed the call.
 */
import { toHex } from "../base/bytes.ts"
import { type ErrorCode, isRetryable } from "../base/errorCode.ts"
import type { Limits } from "../base/limits.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { encodeStatus, toCode } from "../wire/status.ts"
import type { CallSpec, Failure, MemberOutcome, TargetOutcome } from "./callTypes.ts"
import { DISAGREED, FAILED, type PendingCall, REPLIED, SKIPPED } from "./pendingCall.ts"

/** Returns the outcome on each target. `describeWait` explains why a target is still pending. */
export const getOutcomes = (
  call: PendingCall,
  describeWait: (call: PendingCall, slot: number) => string
): Array<TargetOutcome> => {
  const outcomes: Array<TargetOutcome> = []
  for (const [slot, node] of call.targets.nodes.entries()) {
    const state = call.states[slot]!
    if (state === SKIPPED) continue
    const ran = call.ranAt(slot)
    if (state === REPLIED) outcomes.push({ node, outcome: "replied", ran })
    else if (state === DISAGREED) outcomes.push({ node, outcome: "disagreed", ran })
    else if (state === FAILED) {
      const { code, detail, status } = call.failures![slot]!
      const failure = { code, ...(detail !== undefined && { detail }), ...(status && { status }) }
      outcomes.push({ node, outcome: "failed", ran, ...failure })
    } else
      outcomes.push({ node, outcome: "pending", ran, ...describePending(call, slot, describeWait) })
  }
  return outcomes
}

const describePending = (
  call: PendingCall,
  slot: number,
  describeWait: (call: PendingCall, slot: number) => string
): Pick<TargetOutcome, "code" | "detail"> => {
  const failure = call.failures?.[slot]
  const waitReason = describeWait(call, slot)
  if (failure === undefined) return { detail: waitReason }
  const times = failure.tries === 1 ? "rejected once" : `rejected ${failure.tries} times`
  const rejections =
    failure.detail === undefined ? times : `${times}, last error: ${failure.detail}`
  return { code: failure.code, detail: `${rejections}; ${waitReason}` }
}

type Executions = ReadonlyArray<Pick<MemberOutcome, "ran">>

/**
 * Returns `"no"` only if a failed call has not taken effect and never will, which makes it safe to
 * retry.
 */
export const tookEffect = (outcomes: Executions): "maybe" | "no" =>
  outcomes.every(({ ran }) => ran === "no") ? "no" : "maybe"

/** The codes that the client never retries automatically, although a new call may succeed. */
const TRANSIENT_CODES: ReadonlyArray<ErrorCode> = [
  "deadline_exceeded",
  "outcome_unknown",
  "unavailable"
]

/**
 * Returns whether a new call may succeed where this call failed. The overall code alone is not
 * enough: `unavailable` is not transient if a handler failed the call at one of the nodes.
 */
export const isRetryableFailure = (
  code: ErrorCode,
  nodeCodes: ReadonlyArray<ErrorCode | undefined>
): boolean =>
  (isRetryable(code) || TRANSIENT_CODES.includes(code)) &&
  !nodeCodes.some((it) => it === "handler_failed" || it === "handler_threw")

/**
 * Determines what a call reports, given its overall `code` and the failures of its targets.
 *
 * If handlers failed the call, they must have chosen the same Connect code, and the call reports
 * that code. Among several nodes that may be Byzantine, it reports a detail and a status only
 * if enough nodes to include a correct node sent identical bytes. The same rule applies to the code
 * of a multiparty call, so that faulty nodes can neither forge nor suppress its failure.
 */
export const selectFailure = (
  code: ErrorCode,
  outcomes: ReadonlyArray<TargetOutcome>,
  system: QuorumSystem,
  isMultiparty: boolean
): Failure => {
  const isByzantine = system.model === "byzantine"
  const needsVotes = isByzantine && isMultiparty
  if (code !== "handler_failed" && !(needsVotes && code === "unavailable")) {
    const status = outcomes.length === 1 && !needsVotes ? outcomes[0]!.status : undefined
    return { code, ...(status && { status }) }
  }
  const failures = outcomes.filter((it) => it.code === "handler_failed")
  const includesCorrect = (group: ReadonlyArray<TargetOutcome>): boolean =>
    system.oneCorrect.has(
      RankSet.of(
        system.size,
        group.map(({ node }) => system.rank(node))
      )
    )
  const sameCode = groupBy(failures, ({ status }) => toCode("handler_failed", status)).find(
    (group) => (needsVotes ? includesCorrect(group) : group.length === failures.length)
  )
  if (sameCode === undefined) return { code: "unavailable" }
  const identical =
    isByzantine && outcomes.length > 1
      ? groupBy(sameCode, toFailureKey).find(includesCorrect)
      : sameCode
  const { detail = "", status } = (identical ?? sameCode)[0]!
  return identical === undefined
    ? { code: "handler_failed", status: encodeStatus({ code: toCode("handler_failed", status) }) }
    : { code: "handler_failed", detail, ...(status && { status }) }
}

const groupBy = <A>(items: ReadonlyArray<A>, getKey: (item: A) => string): Array<Array<A>> => [
  ...Map.groupBy(items, getKey).values()
]
const toFailureKey = ({ status, detail = "" }: TargetOutcome): string =>
  `${status && toHex(status)} ${detail}`

/**
 * Returns an error message suffix that states whether the call took effect. The suffix is empty if
 * some node executed the call and no node is in doubt, because the outcomes already show that.
 */
export const describeEffect = (outcomes: Executions): string => {
  if (outcomes.some(({ ran }) => ran === "maybe"))
    return "; the call may have taken effect or may still do so"
  return tookEffect(outcomes) === "no" ? "; the call had no effect" : ""
}

/**
 * Names the unreachable nodes if the call cannot succeed without them. A multiparty call needs a
 * quorum of the whole group, even if its policy accepts a single reply.
 */
export const describeMissingQuorum = (
  call: PendingCall,
  system: QuorumSystem,
  isUp: (rank: number) => boolean
): string | undefined => {
  if (call.oneWay || (!call.multiparty && call.targets.nodes.length === 1)) return undefined
  const pending = call.pendingSet()
  const down = new RankSet(system.size)
  for (const rank of pending.ranks()) if (!isUp(rank)) down.add(rank)
  if (down.count === 0) return undefined
  const groupHasQuorum = !call.multiparty || system.quorum.has(down.complement())
  if (groupHasQuorum && canSucceedWith(call, pending.minus(down))) return undefined
  return formatUnreachable(Array.from(down.ranks(), system.member))
}

export const formatUnreachable = ([...nodes]: ReadonlyArray<number>): string => {
  const last = nodes.pop()
  const subject =
    nodes.length === 0 ? `node ${last} is` : `nodes ${nodes.join(", ")} and ${last} are`
  return `no quorum: ${subject} unreachable`
}

const canSucceedWith = (call: PendingCall, pending: RankSet): boolean => {
  try {
    return call.collector!.canSucceed(pending)
  } catch {
    // A policy that throws is no evidence that the quorum is missing.
    return true
  }
}

/**
 * Returns the error code of a call that cannot succeed. The first of these cases applies:
 * 1. `epoch_ended`, if the call is safe to retry in the next epoch.
 * 2. `outcome_unknown`, if nodes have discarded the state that would show the call's result.
 * 3. The code that all failed targets reported, or `unavailable` if their codes differ.
 */
export const getErrorCode = (call: PendingCall, system: QuorumSystem): ErrorCode => {
  if (hasEpochEnded(call, system)) return "epoch_ended"
  const endedOrEvicted = findFailedWith(call, system, ["epoch_ended", ...EVICTED_CODES])
  if (call.multiparty && system.oneCorrect.has(endedOrEvicted)) return "outcome_unknown"
  if (findEvicted(call, system) !== undefined) return "outcome_unknown"
  let common: ErrorCode | undefined
  let allSame = true
  for (const [slot, state] of call.states.entries()) {
    if (state !== FAILED) continue
    const { code } = call.failures![slot]!
    if (common !== undefined && common !== code) allSame = false
    common = code
  }
  return common !== undefined && allSame ? common : "unavailable"
}

/** Returns true if the call's epoch has ended and the call is safe to retry in the next epoch. */
export const hasEpochEnded = (call: PendingCall, system: QuorumSystem): boolean => {
  // A multiparty call needs the votes of a quorum, and any two quorums share a correct member. Once
  // a quorum has rejected the call, no other quorum can therefore execute it.
  // A rejection with a detail comes from a stopped state machine, whose history all members share.
  if (call.multiparty)
    return (
      system.quorum.has(findRejecting(call, system)) ||
      system.oneCorrect.has(findFailedWith(call, system, ["epoch_ended"], true))
    )
  if (call.spec.readOnly !== true) return false
  return system.oneCorrect.has(findFailedWith(call, system, ["epoch_ended", "epoch_gone"]))
}

/**
 * Returns true if a call that cannot succeed in this epoch should nevertheless keep waiting.
 * Members end an epoch at different times, so their rejections arrive one by one. Failing the call
 * now would leave its outcome in doubt, whereas a quorum of rejections would prove that it is safe
 * to retry in the next epoch. If that quorum needs a member that is down, the call waits until its
 * deadline.
 *
 * @param viable the members that have not responded yet, including those that are unreachable
 */
export const mayEpochHaveEnded = (
  call: PendingCall,
  system: QuorumSystem,
  viable: RankSet
): boolean => {
  if (!call.multiparty || hasEpochEnded(call, system)) return false
  const rejecting = findRejecting(call, system)
  if (!system.oneCorrect.has(rejecting)) return false
  for (const rank of viable.ranks()) rejecting.add(rank)
  return system.quorum.has(rejecting)
}

/**
 * Returns the members that have ended the epoch without executing the call. A member that responds
 * with `epoch_gone` no longer knows whether it executed the call, so that member counts only if the
 * client's own records show that it did not. Those records alone are not enough if a different
 * member received the request, because a leader can make the whole group execute it. A correct
 * member must then have confirmed that the epoch ended without the call.
 */
const findRejecting = (call: PendingCall, system: QuorumSystem): RankSet => {
  const rejecting = findFailedWith(call, system, ["epoch_ended"])
  if (!call.isUnexecuted && !system.oneCorrect.has(rejecting)) return rejecting
  for (const rank of findFailedWith(call, system, ["epoch_gone"]).ranks())
    if (call.ranAt(call.targets.slot(rank)) === "no") rejecting.add(rank)
  return rejecting
}

const EVICTED_CODES: ReadonlyArray<ErrorCode> = ["session_expired", "epoch_gone"]

/**
 * Returns the nodes that have discarded the call's session or its epoch, and therefore cannot tell
 * whether the call took effect. Returns `undefined` if there are no such nodes. For a multiparty
 * call, it also returns `undefined` if there are so few that they could all be Byzantine.
 */
export const findEvicted = (call: PendingCall, system: QuorumSystem): RankSet | undefined => {
  const expired = findFailedWith(call, system, EVICTED_CODES)
  const enough = call.multiparty ? system.oneCorrect.has(expired) : expired.count > 0
  return enough ? expired : undefined
}

const findFailedWith = (
  call: PendingCall,
  system: QuorumSystem,
  codes: ReadonlyArray<ErrorCode>,
  needsDetail?: boolean
): RankSet => {
  const nodes = new RankSet(system.size)
  for (const [slot, state] of call.states.entries()) {
    if (state !== FAILED) continue
    const { code, detail } = call.failures![slot]!
    if (codes.includes(code) && (detail || !needsDetail)) nodes.add(call.targets.ranks[slot]!)
  }
  return nodes
}

export const getProgress = (
  call: PendingCall
): { readonly needed: number; readonly received: number } => {
  const { collector } = call
  if (collector === undefined) {
    const skipped = call.states.filter((state) => state === SKIPPED).length
    const received = call.states.filter((state) => state === REPLIED).length
    return { needed: call.states.length - skipped, received }
  }
  try {
    return { needed: collector.needed, received: collector.received() }
  } catch {
    return { needed: collector.needed, received: call.received }
  }
}

/** Fails a call before it enters the call table. Returns 0, which is never a valid call ID. */
export const rejectCall = (
  { targets, done }: CallSpec<unknown, unknown>,
  code: ErrorCode,
  detail: string
): 0 => {
  const outcomes = targets.map(
    (node): TargetOutcome => ({ node, outcome: "pending", ran: "no", detail: "not sent" })
  )
  done({ ok: false, code, needed: targets.length, received: 0, outcomes, detail })
  return 0
}

export const rejectExcessCall = (spec: CallSpec<unknown, unknown>, { callsOpenMax }: Limits): 0 => {
  const detail = `too many pending calls (limit: ${callsOpenMax}); reduce the concurrency`
  return rejectCall(spec, "resource_exhausted", detail)
}
