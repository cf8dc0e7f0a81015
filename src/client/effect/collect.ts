/** Combinators that apply a policy to ordinary Effects. quorumOfEffects.ts implements them. */
import * as Effect from "effect/Effect"
import { dual } from "effect/Function"
import type * as Scope from "effect/Scope"
import type { NodeId } from "../../base/NodeId.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import { matching, type Policy, type PolicyResult } from "../../quorum/Policy.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { VoteValue } from "../../quorum/tally.ts"
import type { CallError } from "./CallError.ts"
import { byNode, quorumOfEffects, resolveSystem } from "./quorumOfEffects.ts"

type AnyEffect = Effect.Effect<unknown, unknown, unknown>
type RestMode = "interrupt" | "finish"
type ScopeFor<Rest extends RestMode> = Rest extends "finish" ? Scope.Scope : never
type Collected<B, Eff extends AnyEffect, Rest extends RestMode> = Effect.Effect<
  B,
  CallError<Effect.Error<Eff>>,
  Effect.Services<Eff> | ScopeFor<Rest>
>

/**
 * One Effect per node, for 1 to 1,024 nodes. The elements of an array have the node IDs 1, 2, 3 and
 * so on. The keys of a Map are the node IDs.
 * @inline
 */
type Effects<Eff> = ReadonlyArray<Eff> | ReadonlyMap<NodeId, Eff>

/**
 * Options for {@link collect} and {@link race}.
 * @inline
 */
export interface CollectOptions<Rest extends RestMode = RestMode> {
  /**
   * The fault model from which the quorum sizes follow. The quorums tolerate as many faults as the
   * number of Effects allows. As in a group file, that must be at least one, unless `f` is 0. This
   * option is ignored if `system` is set.
   *
   * @defaultValue majority quorums, for any number of Effects
   */
  readonly faults?: FaultModel
  /** The number of faults to tolerate. @defaultValue the maximum */
  readonly f?: number
  /**
   * The quorum system of a group, such as `group.system`, for custom quorums or for Effects that
   * cover only some of the members. Every Effect's ID must be a member.
   *
   * @defaultValue a system with one member per Effect
   */
  readonly system?: QuorumSystem
  /**
   * What happens to the Effects that are still running when the policy succeeds or fails.
   * `"interrupt"` interrupts them and waits for their finalizers. `"finish"` lets them continue in
   * the caller's `Scope`, which interrupts them when it closes. Use `"finish"` for a write that
   * should reach every node. In a finalizer, whose scope is already closed, it instead waits up to
   * five seconds for them.
   *
   * @defaultValue `"interrupt"`
   */
  readonly rest?: Rest
}

const isDataFirst = ([first]: IArguments): boolean =>
  typeof first === "object" && first !== null && Symbol.iterator in first

/**
 * Runs the Effects concurrently, and succeeds as soon as their results satisfy the policy. It
 * accepts the same policies as a generated quorum call, but adds no timeout, retries or
 * deduplication.
 *
 * - An Effect that fails counts as a failed node. As soon as the remaining Effects cannot satisfy
 *   the policy, the result fails with a `CallError` that contains each error.
 * - Like `Effect.race`, it interrupts the remaining Effects, unless `rest` is `"finish"`.
 * - As in `Effect.all`, a defect or an interruption ends the whole operation and interrupts every
 *   Effect. A defect that occurs after the policy has decided is logged.
 * - The result dies with a `RangeError` if there are too few Effects or an ID is invalid.
 *
 * @example
 * ```ts
 * import { type Effect, pipe } from "effect"
 * import { Quorum } from "quorate"
 *
 * declare const reads: ReadonlyArray<Effect.Effect<string, Error>>
 *
 * export const votes = Quorum.collect(reads, Quorum.majority())
 * export const fastest = pipe(reads, Quorum.collect(Quorum.first()))
 * ```
 */
export const collect: {
  // The data-first signature must come first. TypeScript types the callbacks of an inline policy
  // only once, against the first signature that has a matching number of parameters.
  <Eff extends AnyEffect, B, Kind = unknown, Rest extends RestMode = "interrupt">(
    effects: Effects<Eff>,
    policy: Policy<Effect.Success<Eff>, B, Kind>,
    options?: CollectOptions<Rest>
  ): Collected<PolicyResult<Effect.Success<Eff>, B, Kind>, Eff, Rest>
  <A, B, Kind = unknown, Rest extends RestMode = "interrupt">(
    policy: Policy<A, B, Kind>,
    options?: CollectOptions<Rest>
  ): <A2 extends A, E, R>(
    effects: Effects<Effect.Effect<A2, E, R>>
  ) => Effect.Effect<PolicyResult<A2, B, Kind>, CallError<E>, R | ScopeFor<Rest>>
} = dual(
  isDataFirst,
  Effect.fnUntraced(function* (
    effects: Effects<AnyEffect>,
    policy: Policy<unknown, unknown>,
    options: CollectOptions = {}
  ) {
    const nodes = byNode(effects)
    const system = resolveSystem([...nodes.keys()], options)
    const finishIn = options.rest === "finish" ? yield* Effect.scope : undefined
    return yield* quorumOfEffects(nodes, policy, { system, finishIn, method: "Quorum.collect" })
  })
)

/**
 * Runs the Effects concurrently, and succeeds with the first result on which enough of them agree:
 * one Effect by default, or f + 1 Effects with `faults: "byzantine"`. It is {@link collect} with
 * the policy `Quorum.matching(key)`, and fails and interrupts in the same way.
 *
 * Only the keys are compared, so any part of the result that `key` omits is the unverified claim of
 * a single node.
 *
 * @example
 * ```ts
 * import type { Effect } from "effect"
 * import { Quorum } from "quorate"
 *
 * declare const mirrors: ReadonlyArray<Effect.Effect<{ checksum: string }, Error>>
 *
 * // With four mirrors, two must report the same checksum.
 * export const release = Quorum.race(mirrors, (it) => it.checksum, { faults: "byzantine" })
 * ```
 */
export const race: {
  <A, Rest extends RestMode = "interrupt">(
    key: (result: A) => VoteValue,
    options?: CollectOptions<Rest>
  ): <E, R>(
    effects: Effects<Effect.Effect<A, E, R>>
  ) => Effect.Effect<A, CallError<E>, R | ScopeFor<Rest>>
  <Eff extends AnyEffect, Rest extends RestMode = "interrupt">(
    effects: Effects<Eff>,
    key: (result: Effect.Success<Eff>) => VoteValue,
    options?: CollectOptions<Rest>
  ): Collected<Effect.Success<Eff>, Eff, Rest>
} = dual(
  isDataFirst,
  (effects: Effects<AnyEffect>, key: (result: unknown) => VoteValue, options?: CollectOptions) =>
    collect(effects, matching(key), options)
)
