import type { NodeId } from "../../base/NodeId.ts"
import type { Endpoint } from "../simulator/network/simNetwork.ts"
import { DecisionChecker } from "./checkDecisions.ts"
import type { Checkers } from "./checkers.ts"
import { findLateCall } from "./checkRealTime.ts"
import { AnswerChecker, type CallKey } from "./checkResults.ts"

/** Compares the nodes and clients of one class of src/testing/invariants/trust.ts. */
export class AgreementChecker {
  readonly answers: AnswerChecker
  readonly decisions: DecisionChecker
  private readonly run: Checkers
  private readonly has: (end: Endpoint) => boolean

  constructor(run: Checkers, has: (end: Endpoint) => boolean) {
    const { spec, end, epoch, skipped } = run.options
    const fail = (what: string): void => run.fail(what)
    this.run = run
    this.has = has
    this.decisions = new DecisionChecker(fail, spec, end, epoch?.decisions, skipped)
    epoch?.decisions.push(this.decisions)
    this.answers = new AnswerChecker(run, this.decisions)
  }

  /** Correct nodes of the class that lost no memory. */
  get live(): ReadonlyArray<NodeId> {
    return this.run.live.filter(this.has)
  }

  /** Those that must finish everything in the end. */
  get served(): ReadonlyArray<NodeId> {
    return this.run.served.filter(this.has)
  }

  /** Finds a call, among those `wanted`, or an index that only some nodes finished. */
  partlyFinished(wanted: (key: CallKey) => boolean): string | undefined {
    return this.answers.missing(this.served, wanted) ?? this.decisions.missing(this.served)
  }

  /** Makes the checks that need the whole run. */
  conclude(): void {
    this.decisions.replay((key) => this.answers.answer(key))
    const late = this.run.failure === undefined ? this.findLateCall() : undefined
    if (late !== undefined) this.run.fail(late)
  }

  private findLateCall(): string | undefined {
    const places = this.decisions.places()
    const calls = this.run.calls.map((call) => {
      const isAnswered = call.result?.ok === true && this.has(call.client)
      return { ...call, answeredMs: isAnswered ? call.endedMs : undefined }
    })
    return findLateCall(calls, (key) => places.get(key))
  }
}
