import { isEffect } from "effect/Effect"
import type { NodeId } from "../../base/NodeId.ts"
import { wrapHandlers } from "../../server/engine/handlers/wrapHandlers.ts"
import type { CallView } from "../../server/engine/types/batch.ts"
import { completesOwnCall, flattenStep } from "../../server/engine/types/directive.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { CallRef } from "../../server/engine/types/reply.ts"
import type { WalEntry } from "../../server/engine/types/walRecord.ts"
import { CALL_STEP } from "../../server/engine/voting/pendingEffects.ts"
import { decodeLane } from "../../wire/messages/laneKey.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import { type CallKey, toCallKey } from "./callKey.ts"
import type { CheckerContext } from "./checkerContext.ts"

/** What one node has logged about one call. */
interface Progress {
  isPending: boolean
  readonly endedSteps: Set<string>
  /** The rule whose Effect started last, as "PHASE RULE". */
  rule?: string
  /** Whether a phase handler has returned an Effect or ended the call. */
  hasActed?: boolean
  /** Whether an Effect has succeeded with the end of the call, even if the call was closed. */
  hasFinalResult?: boolean
  outcome?: "replied" | "failed" | "abandoned"
  /** The nodes on which the epoch was already over when this node ended the call. */
  epochOverOn?: ReadonlyArray<NodeId>
}

const isFinished = (progress: Progress | undefined): boolean =>
  progress?.outcome === "replied" || progress?.outcome === "failed"

/** Returns true if a node has ended a call before the Effect that another node has run. */
const hasLeftEarly = (own: Progress, other: Progress): boolean =>
  other.rule !== undefined &&
  own.rule !== other.rule &&
  (own.hasActed !== true || (own.outcome === "failed" && other.outcome === "replied"))

const toCallRef = ({ session, index }: CallView): CallRef => ({
  session: decodeLane(session),
  index
})

/**
 * Checks the Effects of phase handlers, and the final steps of calls.
 *
 * - An Effect runs only while its votes are durable and its result is not.
 * - A restart keeps a pending Effect, although the peers' votes could often start it again.
 * - Each step's Effect succeeds exactly once.
 * - If one correct node runs a call's final step, every correct node does so or reports a gap.
 */
export class EffectChecker {
  /** The latest failure of an Effect on each node. */
  readonly lastErrors = new Map<NodeId, string>()
  readonly withGaps = new Set<NodeId>()
  private readonly epochOverOn = new Set<NodeId>()
  private readonly run: CheckerContext
  private readonly calls = new Map<CallKey, Map<NodeId, Progress>>()

  constructor(run: CheckerContext) {
    this.run = run
  }

  wrap(spec: ProtocolSpec): ProtocolSpec {
    if (Object.keys(spec.stateful?.lanes ?? {}).length > 0) return spec
    return wrapHandlers(spec, (run, info) => {
      if (info.kind !== "method" || info.method.call !== "phase") return run
      return (context) => {
        const result = run(context)
        if (isEffect(result) || flattenStep(result).some(completesOwnCall))
          this.getProgress(context.self, toCallRef(context.call)).hasActed = true
        return result
      }
    })
  }

  onLogged(node: NodeId, entry: WalEntry): void {
    if (entry.kind === "gaps") this.withGaps.add(node)
    else if (entry.kind === "epoch" && entry.state === "over") this.epochOverOn.add(node)
    else if (entry.kind === "effectStarted") {
      const progress = this.getProgress(node, entry)
      if (progress.isPending) this.fail(node, entry, "anew, because a restart forgot the first")
      progress.isPending = true
      progress.rule = `${entry.phase} ${entry.rule}`
    } else if (entry.kind === "stepEnded") {
      const progress = this.getProgress(node, entry)
      if (progress.endedSteps.has(entry.step)) this.fail(node, entry, "again after its success")
      progress.endedSteps.add(entry.step)
      if (entry.step !== CALL_STEP) progress.isPending = false
    } else if (entry.kind === "final") {
      const failure = entry.code === "handler_failed" ? "failed" : "abandoned"
      const progress = this.getProgress(node, entry)
      progress.outcome = entry.code === undefined ? "replied" : failure
      progress.epochOverOn = [...this.epochOverOn]
    }
  }

  onRun(node: NodeId, call: CallRef): void {
    if (this.run.options.durable && !this.getProgress(node, call).isPending)
      this.fail(node, call, "before its votes were durable, or after its result was")
  }

  onResult(node: NodeId, call: CallRef, result: unknown): void {
    // A directive with a cause is the Effect's error, after which the node retries.
    const isFinal = flattenStep(result).some((it) => completesOwnCall(it) && !("cause" in it))
    if (isFinal) this.getProgress(node, call).hasFinalResult = true
  }

  /** Records a success that is never logged, because the epoch ends before the node has started. */
  onHeld(node: NodeId, call: CallRef, isFinal: boolean): void {
    const progress = this.getProgress(node, call)
    progress.isPending = false
    if (isFinal) progress.outcome = "replied"
  }

  /** Returns true if another node has run an Effect that this node has not. */
  hasMissed(node: NodeId): boolean {
    return [...this.calls.values()].some((nodes) => {
      const own = nodes.get(node)
      return !isFinished(own) && [...nodes.values()].some((it) => it.rule !== own?.rule)
    })
  }

  /** Describes an Effect that has not succeeded yet. */
  findPending(): Violation | undefined {
    for (const [key, nodes] of this.calls) {
      const node = this.run.live.find((it) => nodes.get(it)?.isPending)
      if (node === undefined) continue
      const cause = this.lastErrors.get(node) ?? "it is still running; does it need a stub?"
      const call = this.run.formatCall(key)
      const detail = `the Effect of ${call} never succeeded on node ${node}: ${cause}`
      return { property: "liveness", nodes: [node], instance: key, detail }
    }
    return undefined
  }

  /**
   * Describes a call whose final step has run on only some of these nodes.
   *
   * @param mayBeLost returns true if a limit excuses a gap, which a Byzantine member can provoke
   */
  findPartial(
    among: ReadonlyArray<NodeId>,
    mayBeLost: (key: CallKey) => boolean
  ): Violation | undefined {
    for (const [key, nodes] of this.calls) {
      // Other nodes need not learn of a reply from the call's own handler.
      const finishers = among.filter((it) => isFinished(nodes.get(it)) && nodes.get(it)!.hasActed)
      const first = finishers.find((it) => nodes.get(it)!.outcome === "replied") ?? finishers[0]
      if (first === undefined) continue
      const done = nodes.get(first)!
      const laggard = among.find((node) => {
        const own = nodes.get(node)
        const { outcome, rule } = own ?? {}
        if (isFinished(own)) return hasLeftEarly(own!, done)
        // A Byzantine member can withhold its vote until a node deletes the epoch. The node must
        // then report the gap in a later epoch, unless it has left the group.
        const isLate = finishers.every((it) => nodes.get(it)!.epochOverOn!.includes(node))
        if (isLate && !this.run.options.epoch!.continuesWithoutGap(node)) return false
        if (outcome !== "abandoned" && !mayBeLost(key)) return true
        // An Effect that outlives its call leaves no final reply. With roles or versions, it may
        // belong to a different rule than on the other nodes.
        const hasRun = own?.hasFinalResult === true || (rule !== undefined && rule === done.rule)
        return !hasRun && !this.withGaps.has(node)
      })
      if (laggard === undefined) continue
      const finished = `node ${first} finished ${this.run.formatCall(key)}`
      const early = `node ${laggard} ended it earlier with reply or fail`
      const detail = isFinished(nodes.get(laggard))
        ? `${finished} after the Effect of ${done.rule}, but ${early}`
        : `${finished}, but node ${laggard} never did`
      return { property: "totality", nodes: [first, laggard], instance: key, detail }
    }
    return undefined
  }

  private getProgress(node: NodeId, { session, index }: CallRef): Progress {
    const key = toCallKey(session, index)
    const nodes = this.calls.get(key) ?? new Map<NodeId, Progress>()
    const progress = nodes.get(node) ?? { isPending: false, endedSteps: new Set() }
    this.calls.set(key, nodes.set(node, progress))
    return progress
  }

  private fail(node: NodeId, { session, index }: CallRef, when: string): void {
    const call = this.run.formatInstance(session, index)
    const detail = `node ${node} ran an Effect of ${call} ${when}`
    this.run.fail({ property: "P11", nodes: [node], instance: toCallKey(session, index), detail })
  }
}
