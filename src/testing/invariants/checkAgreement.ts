import { LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import type { Endpoint } from "../simulator/network/endpoints.ts"
import type { Steps } from "../simulator/time/userCode.ts"
import type { CallKey } from "./callKey.ts"
import { DecisionChecker } from "./checkDecisions.ts"
import type { CheckerContext } from "./checkerContext.ts"
import { findRealTimeViolation } from "./checkRealTime.ts"
import { ReplyChecker } from "./checkReplies.ts"

/**
 * Checks that a set of nodes and clients agree on replies and decisions.
 *
 * Usually the set is the whole group. In a group with learners, faulty nodes can make two learners
 * disagree legitimately. trust.ts therefore sorts the learners into classes that must still agree,
 * and each class has its own checker.
 */
export class AgreementChecker {
  readonly replies: ReplyChecker
  readonly decisions: DecisionChecker
  private readonly run: CheckerContext
  private readonly isInClass: (end: Endpoint) => boolean

  constructor(run: CheckerContext, isInClass: (end: Endpoint) => boolean) {
    const { spec, resolveEffect, epoch, skipped } = run.options
    this.run = run
    this.isInClass = isInClass
    this.decisions = new DecisionChecker(
      run.fail,
      spec,
      resolveEffect,
      epoch?.decisions,
      skipped,
      run.formatCall
    )
    epoch?.decisions.push(this.decisions)
    this.replies = new ReplyChecker(run, this.decisions)
  }

  /** The correct nodes of the class that have never lost their state. */
  get live(): ReadonlyArray<NodeId> {
    return this.run.live.filter(this.isInClass)
  }

  /** The nodes of the class that must eventually finish every call and consensus instance. */
  get mustProgress(): ReadonlyArray<NodeId> {
    return this.run.mustProgress.filter(this.isInClass)
  }

  /** Finds a totality violation: a `wanted` call or a log index that only some nodes finished. */
  findUnfinished(wanted: (key: CallKey) => boolean): Violation | undefined {
    return (
      this.replies.checkLiveness(this.mustProgress, wanted) ??
      this.decisions.checkLiveness(this.mustProgress)
    )
  }

  /** Runs the checks that need the complete run: sequential execution and real-time order. */
  *conclude(): Steps<void> {
    yield* this.decisions.replay(
      (key) => this.replies.getResult(key),
      this.run.options.limits ?? LIMITS
    )
    const violation = this.run.violation === undefined ? this.checkRealTime() : undefined
    if (violation !== undefined) this.run.fail(violation)
  }

  private checkRealTime(): Violation | undefined {
    const positions = this.decisions.getPositions()
    const calls = this.run.calls.map((call) => {
      const isAnswered = call.result?.ok === true && this.isInClass(call.client)
      return { ...call, completedMs: isAnswered ? call.endedMs : undefined }
    })
    return findRealTimeViolation(calls, (key) => positions.get(key))
  }
}
