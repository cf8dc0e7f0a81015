/** Explains a call without an answer: its error code, and the outcome at every target. */
import type { ErrorCode } from "../base/errorCode.ts"
import { NodeSet } from "../base/nodeSet.ts"
import type { System } from "../quorum/QuorumSystem.ts"
import type { CallSpec, NodeOutcome } from "./callTypes.ts"
import { DISAGREED, FAILED, type OpenCall, REPLIED, SKIPPED, type Targets } from "./openCall.ts"

/** Returns the outcome at every target. @param waitsFor tells what a pending target waits for */
export const outcomesOf = (
  call: OpenCall,
  waitsFor: (call: OpenCall, slot: number) => string
): Array<NodeOutcome> => {
  const outcomes: Array<NodeOutcome> = []
  for (const [slot, node] of call.targets.nodes.entries()) {
    const state = call.states[slot]!
    if (state === SKIPPED) continue
    const ran = call.ranAt(slot)
    if (state === REPLIED) outcomes.push({ node, outcome: "replied", ran })
    else if (state === DISAGREED) outcomes.push({ node, outcome: "disagreed", ran })
    else if (state === FAILED) {
      const { code, detail } = call.troubles![slot]!
      const why = { code, ...(detail === undefined ? {} : { detail }) }
      outcomes.push({ node, outcome: "failed", ran, ...why })
    } else outcomes.push({ node, outcome: "pending", ran, ...waiting(call, slot, waitsFor) })
  }
  return outcomes
}

const waiting = (
  call: OpenCall,
  slot: number,
  waitsFor: (call: OpenCall, slot: number) => string
): Pick<NodeOutcome, "code" | "detail"> => {
  const trouble = call.troubles?.[slot]
  const waits = waitsFor(call, slot)
  if (trouble === undefined) return { detail: waits }
  const times = trouble.tries === 1 ? "refused once" : `refused ${trouble.tries} times`
  const why = trouble.detail === undefined ? times : `${times}, last: ${trouble.detail}`
  return { code: trouble.code, detail: `${why}; ${waits}` }
}

/**
 * Returns `no` only if a call without an answer certainly has no effect, now and later. Then it is
 * safe to make it again.
 */
export const tookEffect = (outcomes: ReadonlyArray<NodeOutcome>): "maybe" | "no" =>
  outcomes.every(({ ran }) => ran === "no") ? "no" : "maybe"

/** The same for people; empty if the answers of the nodes say it. */
export const effectText = (outcomes: ReadonlyArray<NodeOutcome>): string => {
  if (outcomes.some(({ ran }) => ran === "maybe"))
    return "; it may have taken effect, or may still do so"
  return tookEffect(outcomes) === "no" ? "; it had no effect" : ""
}

/** Returns the error code that all nodes share, or `unavailable`. */
export const codeOf = (call: OpenCall, system: System): ErrorCode => {
  if (hasEnded(call, system)) return "epoch_ended"
  const over = failedWith(call, system, ["epoch_ended", ...FORGOTTEN])
  if (call.multiparty && system.oneCorrect.has(over)) return "outcome_unknown"
  if (forgotten(call, system) !== undefined) return "outcome_unknown"
  let common: ErrorCode | undefined
  let alike = true
  for (const [slot, state] of call.states.entries()) {
    if (state !== FAILED) continue
    const { code } = call.troubles![slot]!
    if (common !== undefined && common !== code) alike = false
    common = code
  }
  return common !== undefined && alike ? common : "unavailable"
}

/** The epoch of the call has ended, and the call may be made in the next one. */
export const hasEnded = (call: OpenCall, system: System): boolean => {
  // Two quorums share a correct member, so a call that a quorum refuses runs nowhere. A member that
  // has deleted the epoch refuses the channel, and cannot tell whether it has had the call before.
  if (call.multiparty) return system.quorum.has(refusedFor(call, system))
  if (call.spec.readOnly !== true) return false
  return system.oneCorrect.has(failedWith(call, system, ["epoch_ended", "epoch_gone"]))
}

/**
 * No answer is possible, but these members may still show that the call runs nowhere. The epoch
 * ends at one member after the other. If one of them is down, the call waits until its deadline.
 * @param hopeful members that have not answered, and may be down
 */
export const mayHaveEnded = (call: OpenCall, system: System, hopeful: NodeSet): boolean => {
  if (!call.multiparty || hasEnded(call, system)) return false
  const refused = refusedFor(call, system)
  if (!system.oneCorrect.has(refused)) return false
  for (const rank of hopeful.ranks()) refused.add(rank)
  return system.quorum.has(refused)
}

/** The members at which the call has not run, and never will. */
const refusedFor = (call: OpenCall, system: System): NodeSet => {
  const refused = failedWith(call, system, ["epoch_ended"])
  for (const rank of failedWith(call, system, ["epoch_gone"]).ranks())
    if (call.ranAt(call.targets.slot(rank)) === "no") refused.add(rank)
  return refused
}

const FORGOTTEN: ReadonlyArray<ErrorCode> = ["session_expired", "epoch_gone"]

/**
 * Returns the nodes that evicted the call's session or epoch, and cannot tell whether the call took
 * effect. Returns `undefined` if there are none, or if all of them may be faulty in a multiparty
 * call.
 */
export const forgotten = (call: OpenCall, system: System): NodeSet | undefined => {
  const expired = failedWith(call, system, FORGOTTEN)
  const enough = call.multiparty ? system.oneCorrect.has(expired) : expired.count > 0
  return enough ? expired : undefined
}

const failedWith = (call: OpenCall, system: System, codes: ReadonlyArray<ErrorCode>): NodeSet => {
  const nodes = new NodeSet(system.size)
  for (const [slot, state] of call.states.entries()) {
    if (state !== FAILED || !codes.includes(call.troubles![slot]!.code)) continue
    nodes.add(call.targets.ranks[slot]!)
  }
  return nodes
}

export const gotOf = (call: OpenCall): { readonly needed: number; readonly got: number } => {
  const { count } = call
  if (count === undefined) {
    const skipped = call.states.filter((state) => state === SKIPPED).length
    const got = call.states.filter((state) => state === REPLIED).length
    return { needed: call.states.length - skipped, got }
  }
  try {
    return { needed: count.needed, got: count.got() }
  } catch {
    return { needed: count.needed, got: call.got }
  }
}

/** Fails a call that the table does not take. */
export const refuse = (
  spec: CallSpec<unknown, unknown>,
  targets: Targets,
  code: ErrorCode,
  detail: string
): 0 => {
  const outcomes = targets.nodes.map(
    (node): NodeOutcome => ({ node, outcome: "pending", ran: "no", detail: "not sent" })
  )
  spec.done({ ok: false, code, needed: targets.nodes.length, got: 0, outcomes, detail })
  return 0
}
