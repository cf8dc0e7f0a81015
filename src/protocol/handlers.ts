/**
 * The types of a protocol's handlers, and the helpers that TypeScript needs to infer them.
 *
 * {@link Handlers} documents the type parameters that recur throughout this file.
 */
import type * as Effect from "effect/Effect"
import type { Scope } from "effect/Scope"
import type * as Stream from "effect/Stream"
import type { VoteValue } from "../quorum/tally.ts"
import type { Step } from "../server/engine/types/directive.ts"
import type { PhaseSpec, Rules } from "../server/engine/types/protocol.ts"
import type {
  CallContext,
  CallPhaseContext,
  HasApplyDirective,
  LanePhaseContext,
  MessageContext,
  OneWayContext,
  StreamContext,
  UnaryContext,
  Value,
  VotesContext
} from "./context.ts"
import type { HandlerError } from "./HandlerError.ts"
import type { KeyOf, OutputInit, Received, WithAnyStep } from "./method.ts"
import type { PositionOf } from "./stateful.ts"
import type { HasOutput, Subprotocols } from "./subprotocolTypes.ts"

/**
 * The return type of a handler for a client's call or message: directives, or an Effect that
 * succeeds with directives. The Effect may fail only with `HandlerError`.
 */
export type Result = Step | Effect.Effect<Step, HandlerError, any>
/**
 * The return type of a server-streaming method's handler: a `Stream` of responses, or an Effect
 * that succeeds with such a stream. Both may fail only with `HandlerError`.
 */
export type StreamResult<M, K> =
  | Stream.Stream<OutputInit<M, K>, HandlerError, any>
  | Effect.Effect<Stream.Stream<OutputInit<M, K>, HandlerError, any>, HandlerError, any>
/**
 * Maps each handler in `A` to its allowed return type. Used for type inference.
 *
 * @typeParam Stateful `never` if the protocol has no lanes, subprotocols or state. Only then may a
 * phase handler return an Effect, because a second run must see what the first saw.
 */
export type Results<M, A, Stateful = never> = {
  readonly [K in keyof A]: K extends KeyOf<M, "phase">
    ? Step | ([Stateful] extends [never] ? Effect.Effect<Step, unknown, any> : never)
    : K extends KeyOf<M, "stream">
      ? StreamResult<M, K>
      : K extends keyof M
        ? Result
        : Step
}
/**
 * Like {@link Results}, but the compiler's error for an `async` handler or a misplaced Effect
 * explains the fix. Used for type checking.
 */
export type ResultsWithHints<M, A, Stateful = never> = {
  readonly [K in keyof A]: Results<M, A, Stateful>[K] | Hint<Results<M, A, Stateful>[K], A[K]>
}
type Hint<Allowed, Returned> = [Allowed] extends [Step]
  ? Returned extends Promise<unknown> | Effect.Effect<unknown, unknown, any>
    ? "with lanes, subprotocols or state, do I/O in a call handler or a state machine's apply"
    : never
  : Returned extends Promise<unknown>
    ? "a handler cannot be async: return an Effect, such as Effect.tryPromise"
    : never
// If a handler has a type error, TypeScript infers its required services as `any`. That `any` would
// spread to the protocol and cause a second error wherever the protocol is run. Mapping it to
// `never` leaves only the original error, in the handler.
type RequirementsOf<A> =
  | (A extends Effect.Effect<infer B, any, infer R> ? AnyToNever<R> | StreamRequirements<B> : never)
  | StreamRequirements<A>
type StreamRequirements<A> = A extends Stream.Stream<any, any, infer R> ? AnyToNever<R> : never
type AnyToNever<R> = 0 extends 1 & R ? never : R
/**
 * Maps each handler in `A` to the Effect services that it requires, other than the `Scope` that
 * every call receives from its node. Used for type inference.
 */
export type Requirements<A> = { readonly [K in keyof A]-?: Exclude<RequirementsOf<A[K]>, Scope> }

/**
 * Marks a protocol whose calls or phases return Effects, which `subprotocol` rejects. A protocol
 * that requires services needs no mark, because it is rejected for that reason.
 */
export type EffectsMark<M, A> = [Requirements<A>[keyof A]] extends [never]
  ? [EffectsIn<A[keyof A & KeyOf<M, "multiparty" | "phase">]>] extends [never]
    ? unknown
    : { readonly "~quorate/Effects": true }
  : unknown
/** Ignores a handler whose type was not inferred, as `RequirementsOf` does. */
type EffectsIn<A> = A extends Effect.Effect<any, any, infer R> ? AnyToNever<R | A> : never

// A phase's definition has the same shape whether or not the protocol has lanes. Selecting the
// shape with a conditional type would make TypeScript settle on a return type for `agreeOn` before
// it has seen the function. The difference is expressed elsewhere: `PhaseScope` selects the
// handler's context, and `LaneKeys` makes `lane` and `index` required.
type PhaseScope<M, K extends keyof M, S, L extends string, E> = [L] extends [never]
  ? CallPhaseContext<M, K>
  : LanePhaseContext<M, K, E, PositionIn<S>>
type AppliesOf<E, S> = [E] extends [never] ? unknown : HasApplyDirective<E, PositionIn<S>>
type PositionIn<S> = S extends { readonly state: infer State } ? PositionOf<State, true> : true

/** A phase's handlers share `A`, which TypeScript infers from only one of them. */
type Widened<A> = [A] extends [Step] ? NoInfer<Step> : A
type MessageRule<M, K extends keyof M, S, L extends string, E, A, P> = (
  context: MessageContext<M, K, P> & PhaseScope<M, K, S, L, E> & S
) => Widened<A>
type VotesRule<M, K extends keyof M, S, L extends string, E, A, P> = (
  context: VotesContext<M, K, P> & PhaseScope<M, K, S, L, E> & S
) => Widened<A>
/**
 * The definition of a phase: its handlers (`each`, `agreed` and `heard`), and the options that
 * control how its messages are validated and tallied.
 */
export interface PhaseRules<
  M,
  K extends keyof M,
  S,
  L extends string,
  E,
  A,
  P,
  N extends string = never,
  Params = never
> extends PhaseSpec<
    Received<M, K>,
    P,
    NoInfer<L>,
    MessageRule<M, K, S, L, E, A, P>,
    VotesRule<M, K, S, L, E, A, P>,
    N,
    Params
  > {}
/** A phase definition, or a function as shorthand for `{ each }`. */
type PhaseHandler<M, K extends keyof M, S, L extends string, E, A, P, N extends string, Params> =
  PhaseRules<M, K, S, L, E, A, P, N, Params> | MessageRule<M, K, S, L, E, A, P>

/**
 * Requires every phase to specify `lane` and `index` if the protocol declares lanes. Used for type
 * checking.
 */
export type LaneKeys<M, L extends string> = {
  readonly [K in KeyOf<M, "phase">]?: [L] extends [never] ? unknown : LaneBinding<M, K, L>
}
interface LaneBinding<M, K extends keyof M, L extends string> {
  readonly lane: NoInfer<L>
  readonly index: (message: Received<M, K>) => number
}
/**
 * Infers the return type of each phase's `agreeOn`, which TypeScript cannot infer through
 * {@link Handlers}.
 */
export type AgreeOn<M, P> = {
  readonly [K in keyof P & keyof M]?: { readonly agreeOn?: (message: Received<M, K>) => P[K] }
}

/**
 * The handler for method `K`. For a phase, it is a {@link PhaseRules} object, or a function as
 * shorthand for `{ each }`. For any other method, it is a function of the context. To annotate a
 * handler that is defined separately, use `Service.HandlerOf`.
 */
export type Handler<
  M,
  K extends keyof M,
  S,
  L extends string,
  E,
  A,
  P,
  N extends string,
  Params
> = M[K] extends {
  readonly call: "phase"
}
  ? PhaseHandler<M, K, S, L, E, A, P, N, Params>
  : M[K] extends { readonly call: "oneway" }
    ? (context: OneWayContext<M, K> & S & AppliesOf<E, S>) => A
    : M[K] extends { readonly call: "unary" }
      ? (context: UnaryContext<M, K> & S & AppliesOf<E, S>) => A
      : M[K] extends { readonly call: "stream" }
        ? (context: StreamContext<M, K> & StreamState<S>) => A
        : (context: CallContext<M, K> & S & AppliesOf<E, S>) => A
/** A streaming handler has no directives. It can read the state, which may change while it runs. */
type StreamState<S> = Pick<S, keyof S & "state">

type OutputRule<
  M extends { readonly "~any": unknown },
  S,
  L extends string,
  E,
  Sub extends Subprotocols[string],
  A
> = (
  context: Omit<VotesContext<M, "~any", never>, "votes"> &
    HasOutput<Sub> &
    PhaseScope<M, "~any", S, L, E> &
    S
) => Widened<A>

type UnknownMethod<K> = `"${K & string}" is not a method of this service`
/**
 * Checks at compile time that every method in `M` has a handler in `A`. It is the `this` type of
 * `protocol`, and evaluates to the error text `no handler for METHOD` if a handler is missing.
 * Requiring the methods in {@link Handlers} instead would break inference for the other handlers.
 * An empty object passes this check, but its node fails to start.
 */
export type ExhaustiveHandlers<M, A, Subs = never> = [Exclude<keyof M, keyof A>] extends [never]
  ? unknown
  : [Exclude<keyof A, keyof M | ([Subs] extends [never] ? never : keyof Subs)>] extends [never]
    ? `no handler for ${Exclude<keyof M, keyof A> & string}`
    : unknown // A name is misspelled, which the error at that handler shows better.
/**
 * An object with one handler for each method of a service. TypeScript infers the type parameters.
 *
 * @typeParam M the service's methods
 * @typeParam S the context properties that a stateful protocol adds
 * @typeParam L the lane names
 * @typeParam E the argument type of `apply`
 * @typeParam A the return type of each handler
 * @typeParam P the return type of each phase's `agreeOn`
 * @typeParam N the names of the protocol's own quorums
 * @typeParam Params the protocol's parameters
 * @typeParam Subs the subprotocols, whose handlers are optional
 */
export type Handlers<
  M,
  S,
  L extends string,
  E,
  A,
  P,
  N extends string = never,
  Params = never,
  Subs extends Subprotocols = never
> = {
  readonly [K in keyof A]: K extends keyof M
    ? Handler<M, K, S, L, E, A[K], K extends keyof P ? P[K] : Value, N, Params>
    : K extends ([Subs] extends [never] ? never : keyof Subs)
      ? Rules<OutputRule<WithAnyStep<M>, S, L, E, Subs[K], A[K]>>
      : UnknownMethod<K>
}

// The context of a phase's `agreed` handler depends on the return type of that phase's `agreeOn`.
// TypeScript fixes a type parameter as a whole when it first needs it. With one parameter for all
// phases, typing the first `agreed` would fix it before the later `agreeOn` functions were seen.
// The types below therefore assign each phase one of twelve separate type parameters, in an
// arbitrary order. Any further phases use `VoteValue`. A wrapper such as `phase({ ... })` would
// avoid these types, but would add boilerplate to every handler.
type ToIntersection<U> = (U extends unknown ? (u: U) => void : never) extends (i: infer I) => void
  ? I
  : never
type LastOf<U> =
  ToIntersection<U extends unknown ? () => U : never> extends () => infer Last ? Last : never
type TupleOf<U, T extends ReadonlyArray<unknown> = []> = [U] extends [never]
  ? T
  : TupleOf<Exclude<U, LastOf<U>>, readonly [LastOf<U>, ...T]>
type Zip<Names extends ReadonlyArray<unknown>, P extends ReadonlyArray<unknown>> = {
  readonly [I in keyof Names as I extends `${number}`
    ? Names[I] & string
    : never]: I extends keyof P ? P[I] : VoteValue
}
/**
 * Maps each phase name to the return type of its `agreeOn`. Types are inferred for up to 12 phases,
 * and any further phases use `VoteValue`.
 */
export type Projections<M, P extends ReadonlyArray<unknown>> = Zip<TupleOf<KeyOf<M, "phase">>, P>
