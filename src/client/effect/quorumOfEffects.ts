/** Runs one Effect per node concurrently, and feeds their results to a policy. */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import type { Code } from "../../base/errorCode.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { LIMITS } from "../../base/limits.ts"
import { isNodeId, NODE_ID_MAX, type NodeId } from "../../base/NodeId.ts"
import { RankSet } from "../../base/rankSet.ts"
import { type FaultModel, resolveFaults } from "../../quorum/FaultModel.ts"
import type { Collector, Policy } from "../../quorum/Policy.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { CALL_TIMEOUT_MS } from "../../wire/messages/message.ts"
import type { MemberOutcome } from "../callTypes.ts"
import { CallError } from "./CallError.ts"

/** Assigns the IDs 1, 2, 3 and so on to the elements of an array. A Map already has its IDs. */
export const byNode = <A>(
  values: ReadonlyArray<A> | ReadonlyMap<NodeId, A>
): ReadonlyMap<NodeId, A> =>
  "get" in values ? values : new Map(values.map((value, i) => [i + 1, value]))

/**
 * Returns `options.system`, or else creates a quorum system whose members are `nodes`.
 *
 * @throws RangeError if the nodes cannot form a group, or are not members of `options.system`
 */
export const resolveSystem = (
  nodes: ReadonlyArray<NodeId>,
  options: { readonly system?: QuorumSystem; readonly faults?: FaultModel; readonly f?: number }
): QuorumSystem => {
  const { system, faults } = options
  const { membersMax } = LIMITS
  if (nodes.length === 0 || nodes.length > membersMax)
    throw new RangeError(`invalid number of nodes ${nodes.length}: expected 1 to ${membersMax}`)
  if (system !== undefined) {
    for (const node of nodes) {
      if (system.rank(node) >= 0) continue
      throw new RangeError(`unknown node ${node}: expected one of ${system.members.join(", ")}`)
    }
    return system
  }
  for (const node of nodes) {
    if (isNodeId(node)) continue
    throw new RangeError(`invalid node ID ${node}: expected an integer from 1 to ${NODE_ID_MAX}`)
  }
  if (faults === undefined && options.f === undefined) return makeQuorumSystem(nodes, "crash")
  const model = faults ?? "crash"
  if (model !== "crash" && model !== "byzantine")
    throw new RangeError(`invalid faults "${model}": expected "crash" or "byzantine"`)
  if (options.f !== undefined && !(Number.isSafeInteger(options.f) && options.f >= 0))
    throw new RangeError(`invalid f ${options.f}: expected a non-negative integer`)
  const f = resolveFaults(model, Array(nodes.length).fill(1), options.f)
  if (typeof f !== "number") throw new RangeError(`${f.reason}; ${f.hint}`)
  return makeQuorumSystem(nodes, model, f)
}

export interface QuorumOptions<E> {
  /** Every Effect's ID must be a member. */
  readonly system: QuorumSystem
  /** The scope in which the remaining Effects continue. Without one, they are interrupted. */
  readonly finishIn: Scope.Scope | undefined
  /** See {@link CallError.method}. */
  readonly method: string
  /** Returns the Connect code of an Effect's error. */
  readonly getCode?: (error: E) => Code
}

/** Succeeds with the policy's result, or fails as soon as the policy cannot be satisfied. */
export const quorumOfEffects = <A, E, R, B>(
  effects: ReadonlyMap<NodeId, Effect.Effect<A, E, R>>,
  policy: Policy<A, B>,
  options: QuorumOptions<E>
): Effect.Effect<B, CallError<E>, R> =>
  Effect.uninterruptibleMask(
    Effect.fnUntraced(function* (restore) {
      // A finalizer's scope is already closed, and would interrupt the Effects before they start.
      const isFinalizer = options.finishIn?.state._tag === "Closed"
      const finishIn = isFinalizer ? undefined : options.finishIn
      const decision = new Decision<A, E, B>(policy, options, effects.keys())
      const fibers: Array<Fiber.Fiber<A, E>> = []
      for (const [node, effect] of decision.isDone ? [] : effects) {
        // After the decision, no caller awaits this Effect, so only the log can report its defect.
        const logged = Effect.onError(effect, (cause) =>
          decision.isDone && Cause.hasDies(cause)
            ? Effect.logError(`defect after the quorum was decided: node ${node}`, cause)
            : Effect.void
        )
        const fiber = yield* finishIn ? Effect.forkIn(logged, finishIn) : Effect.forkChild(logged)
        // Unlike a finalizer, an observer also runs if the fiber is interrupted before it starts.
        fiber.addObserver((exit) => decision.add(node, exit))
        fibers.push(fiber)
      }
      const exit = yield* Effect.exit(restore(Deferred.await(decision.result)))
      // If the caller was interrupted before the policy decided, record the interruption as the
      // result, so that Effects which finish later cannot run the policy again.
      Deferred.doneUnsafe(decision.result, exit)
      const isDecided = Exit.isSuccess(exit) || isExpectedFailure(exit.cause)
      if (isFinalizer && isDecided)
        yield* Effect.timeoutOption(Fiber.awaitAll(fibers), CALL_TIMEOUT_MS)
      if (finishIn === undefined || !isDecided) yield* Fiber.interruptAll(fibers)
      return yield* exit
    })
  )

const isExpectedFailure = (cause: Cause.Cause<unknown>): boolean =>
  Cause.hasFails(cause) && !Cause.hasDies(cause)

/** Counts the exits of the Effects until the policy has a result or can no longer have one. */
class Decision<A, E, B> {
  readonly result = Deferred.makeUnsafe<B, CallError<E>>()
  private readonly options: QuorumOptions<E>
  private readonly pending: RankSet
  private readonly collector: Collector<A, B>
  /** The outcomes of the Effects that have finished. */
  private readonly outcomes: Array<MemberOutcome & { readonly error?: E }> = []

  constructor(policy: Policy<A, B>, options: QuorumOptions<E>, nodes: Iterable<NodeId>) {
    const { system } = options
    this.options = options
    this.pending = new RankSet(system.size)
    for (const node of nodes) this.pending.add(system.rank(node))
    this.collector = policy.start(system, this.pending.clone())
    this.complete(this.checkProgress())
  }

  get isDone(): boolean {
    return Deferred.isDoneUnsafe(this.result)
  }

  add(from: NodeId, exit: Exit.Exit<A, E>): void {
    if (this.isDone) return
    this.pending.remove(this.options.system.rank(from))
    try {
      this.complete(this.count(from, exit) ?? this.checkProgress())
    } catch (defect) {
      // The policy threw. This runs in a fiber's observer, where nothing else would catch it.
      this.complete(Exit.die(defect))
    }
  }

  private count(from: NodeId, exit: Exit.Exit<A, E>): Exit.Exit<B> | undefined {
    if (Exit.isSuccess(exit)) {
      const before = this.collector.received()
      const done = this.collector.add(from, exit.value)
      const outcome = this.collector.received() > before ? "replied" : "disagreed"
      this.outcomes.push({ node: from, outcome, ran: "yes" })
      return done && Exit.succeed(done.result)
    }
    const { reasons } = exit.cause
    if (!isExpectedFailure(exit.cause)) {
      // An error that accompanies a defect becomes a defect, because the result cannot hold an `E`.
      const unexpected = reasons.map((reason) =>
        Cause.isFailReason(reason) ? Cause.makeDieReason(reason.error) : reason
      )
      return Exit.failCause(Cause.fromReasons<never>(unexpected))
    }
    const { error } = reasons.find(Cause.isFailReason)!
    const code = this.options.getCode?.(error) ?? "unknown"
    const reason = code === "unavailable" || code === "deadline_exceeded" ? code : "handler_failed"
    const detail = getErrorMessage(error)
    this.outcomes.push({ node: from, outcome: "failed", ran: "maybe", code, reason, detail, error })
    return undefined
  }

  private checkProgress(): Exit.Exit<never, CallError<E>> | undefined {
    const { collector, pending, options } = this
    if (pending.count > 0 && collector.canSucceed(pending)) return undefined
    // A policy that could never succeed has started no Effect.
    const ran = this.outcomes.length === 0 ? "no" : "maybe"
    const outcomes = Array.from(pending.ranks(), options.system.member)
      .map((node): MemberOutcome => ({ node, outcome: "pending", ran }))
      .concat(this.outcomes)
      .sort((a, b) => a.node - b.node)
    const [failed, ...others] = outcomes.filter(({ outcome }) => outcome === "failed")
    const isCommon = options.getCode && others.every(({ code }) => code === failed?.code)
    const common = isCommon ? failed : undefined
    const error = new CallError<E>({
      code: common?.code ?? "unavailable",
      reason: common?.reason ?? "unavailable",
      method: options.method,
      detail: common?.detail ?? "no quorum",
      needed: collector.needed,
      received: collector.received(),
      outcomes
    })
    // The constructor keeps only what the schema can encode, which excludes the Effects' errors.
    return Exit.fail(Object.assign(error, { outcomes }))
  }

  private complete(exit: Exit.Exit<B, CallError<E>> | undefined): void {
    if (exit !== undefined) Deferred.doneUnsafe(this.result, exit)
  }
}
