/** Runs one Effect per node concurrently, and feeds their results to a policy. */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import { LIMITS } from "../../base/limits.ts"
import { isNodeId, NODE_ID_MAX, type NodeId } from "../../base/NodeId.ts"
import { RankSet } from "../../base/rankSet.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import type { Collector, Policy } from "../../quorum/Policy.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { NoQuorumError } from "./NoQuorumError.ts"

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
  { system, faults = "crash" }: { readonly system?: QuorumSystem; readonly faults?: FaultModel }
): QuorumSystem => {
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
  return makeQuorumSystem(nodes, faults)
}

/**
 * Succeeds with the policy's result, or fails as soon as the policy cannot be satisfied.
 *
 * @param effects the Effects by node ID. Every ID must be a member of `system`.
 * @param finishIn the scope in which the remaining Effects continue once the policy has decided.
 * Without a scope, they are interrupted.
 */
export const quorumOfEffects = <A, E, R, B>(
  effects: ReadonlyMap<NodeId, Effect.Effect<A, E, R>>,
  policy: Policy<A, B>,
  system: QuorumSystem,
  finishIn: Scope.Scope | undefined
): Effect.Effect<B, NoQuorumError<E>, R> =>
  Effect.uninterruptibleMask(
    Effect.fnUntraced(function* (restore) {
      const decision = new Decision<A, E, B>(policy, system, effects.keys())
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
      if (finishIn === undefined || !isDecided) yield* Fiber.interruptAll(fibers)
      return yield* exit
    })
  )

const isExpectedFailure = (cause: Cause.Cause<unknown>): boolean =>
  Cause.hasFails(cause) && !Cause.hasDies(cause)

/** Counts the exits of the Effects until the policy has a result or can no longer have one. */
class Decision<A, E, B> {
  readonly result = Deferred.makeUnsafe<B, NoQuorumError<E>>()
  private readonly system: QuorumSystem
  private readonly pending: RankSet
  private readonly collector: Collector<A, B>
  private readonly failures: Array<{ readonly from: NodeId; readonly error: E }> = []

  constructor(policy: Policy<A, B>, system: QuorumSystem, nodes: Iterable<NodeId>) {
    this.system = system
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
    this.pending.remove(this.system.rank(from))
    try {
      this.complete(this.count(from, exit) ?? this.checkProgress())
    } catch (defect) {
      // The policy threw. This runs in a fiber's observer, where nothing else would catch it.
      this.complete(Exit.die(defect))
    }
  }

  private count(from: NodeId, exit: Exit.Exit<A, E>): Exit.Exit<B> | undefined {
    if (Exit.isSuccess(exit)) {
      const done = this.collector.add(from, exit.value)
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
    this.failures.push({ from, error: reasons.find(Cause.isFailReason)!.error })
    return undefined
  }

  private checkProgress(): Exit.Exit<never, NoQuorumError<E>> | undefined {
    const { collector, pending, system } = this
    if (pending.count > 0 && collector.canSucceed(pending)) return undefined
    return Exit.fail(
      new NoQuorumError<E>({
        needed: collector.needed,
        received: collector.received(),
        failures: this.failures.toSorted((a, b) => a.from - b.from),
        pending: Array.from(pending.ranks(), system.member)
      })
    )
  }

  private complete(exit: Exit.Exit<B, NoQuorumError<E>> | undefined): void {
    if (exit !== undefined) Deferred.doneUnsafe(this.result, exit)
  }
}
