/**
 * Keeps a step from voting twice in a client's call, in a protocol without state.
 *
 * After a restart, retransmissions trigger a call's steps again. A newer handler, or a `heard`
 * handler with another quorum, could then vote in a second phase, and the node would belong to two
 * quorums that were meant to exclude each other. The node therefore logs the name of a step with
 * its votes. The step still runs again, because its timers and tentative replies are not logged.
 */

import type { Session } from "../calls/sessions.ts"
import type { EngineState } from "../engineState.ts"
import type { Invocation, Method, Protocol } from "../handlers/method.ts"
import { flattenStep, type Step } from "../types/directive.ts"
import type { VotedEntry } from "../types/walRecord.ts"
import type { Instance } from "./lanes.ts"
import { CALL_STEP, getStepName } from "./pendingEffects.ts"
import type { RuleRun } from "./waits.ts"

const getName = (run: RuleRun | undefined): string => (run ? getStepName(run) : CALL_STEP)

/** Records that a step has just voted. */
export const recordVoted = (
  state: EngineState,
  { method, instance, waiting }: Invocation
): void => {
  if (state.isVolatile || !method.protocol.isStateless || instance?.ended !== false) return
  // After a restart, votes arrive in another order, so any run may be the one that sees enough.
  if (waiting?.rule.trigger === "each" && method.protocol.waits.hasReadVotes) return
  const entry: VotedEntry = {
    kind: "voted",
    session: instance.lane.key,
    index: instance.index,
    method: method.id,
    rule: waiting?.rule.name ?? "",
    step: getName(waiting)
  }
  state.outbox.log(entry)
  instance.voted = [...(instance.voted ?? []), entry]
}

/**
 * Returns a handler's result, without new votes if the step has voted before.
 * @param run the step's rule, unless it is the call's own handler
 */
export const dropRepeatedVotes = (
  { methods }: Protocol,
  instance: Instance | undefined,
  run: RuleRun | undefined,
  result: Step
): Step => {
  const rule = run?.rule.name ?? ""
  const hasVoted = instance?.voted?.some((it) => it.rule === rule && it.step === getName(run))
  if (instance === undefined || hasVoted !== true) return result
  const sent = instance.sentMessages()
  // votes.ts compares a repeated vote with the first one, and counts a different value.
  const isRepeated = (phase: Method | undefined) =>
    phase?.phaseSpec.round === undefined && sent.some(({ method }) => method === phase?.id)
  return flattenStep(result).filter(
    (it) => it?.kind !== "forward" || isRepeated(methods.get(it.method))
  )
}

/** If this version has replaced the step's rule, it cannot tell which rule must not vote. */
export const replayVoted = (state: EngineState, session: Session, entry: VotedEntry): void => {
  const { index, method, rule } = entry
  const instance = session.instance(index, session.replayAccount)
  instance.voted = [...(instance.voted ?? []), entry]
  const rules = state.handlers.byId.get(method)?.rules
  if (rule !== "" && rules?.some(({ name }) => name === rule) === false)
    state.stranded.push({ session, index, reason: "it has voted by a handler that it now lacks" })
}
