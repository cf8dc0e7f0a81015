/** The handlers that a protocol has per method, and how their types are inferred. */
import type * as Effect from "effect/Effect"
import type * as Stream from "effect/Stream"
import type { VoteValue } from "../../quorum/tally.ts"
import type { Step } from "../../server/types/directive.ts"
import type { PhaseSpec } from "../../server/types/protocol.ts"
import type {
  CallContext,
  CallPhaseContext,
  HasDeliverDirective,
  LanePhaseContext,
  MessageContext,
  OneWayContext,
  StateMachineInputs,
  StreamContext,
  UnaryContext,
  Value,
  VotesContext
} from "./context.ts"
import type { HandlerError } from "./HandlerError.ts"
import type { Input, KeyOf, OutputInit } from "./method.ts"

/** The result of an entry handler: directives, or an Effect that ends with them. */
export type Result = Step | Effect.Effect<Step, HandlerError, any>
/** The result of a handler whose method returns a stream: the stream, or an Effect of it. */
export type StreamResult<M, K> =
  | Stream.Stream<OutputInit<M, K>, HandlerError, any>
  | Effect.Effect<Stream.Stream<OutputInit<M, K>, HandlerError, any>, HandlerError, any>
/** What the handlers in `A` may return. A phase handler is synchronous: it returns directives. */
export type Results<M, A> = {
  readonly [K in keyof A]: K extends KeyOf<M, "phase">
    ? Step
    : K extends KeyOf<M, "stream">
      ? StreamResult<M, K>
      : Result
}
// A handler that does not compile leaves `any` here. `never` keeps the error at that handler: `any`
// would add one wherever the protocol runs.
type RequirementsOf<A> =
  | (A extends Effect.Effect<infer B, any, infer R> ? AnyToNever<R> | StreamRequirements<B> : never)
  | StreamRequirements<A>
type StreamRequirements<A> = A extends Stream.Stream<any, any, infer R> ? AnyToNever<R> : never
type AnyToNever<R> = 0 extends 1 & R ? never : R
/** The services that the handlers' Effects need, method by method. */
export type Requirements<A> = { readonly [K in keyof A]-?: RequirementsOf<A[K]> }

// A conditional type in a handler's own shape would fix the result of `agreeOn` before inference.
// So calls and lanes share one shape; contexts and LaneKeys tell them apart.
type PhaseScope<M, K extends keyof M, L extends string, E> = DeliversOf<E> &
  ([L] extends [never]
    ? CallPhaseContext<M, K>
    : LanePhaseContext<M, K, E extends StateMachineInputs<infer C, any> ? C : never>)
type DeliversOf<E> =
  E extends StateMachineInputs<any, infer D>
    ? [D] extends [never]
      ? unknown
      : HasDeliverDirective<D>
    : unknown

type MessageRule<M, K extends keyof M, S, L extends string, E, A, P> = (
  context: MessageContext<M, K, P> & PhaseScope<M, K, L, E> & S
) => A
type VotesRule<M, K extends keyof M, S, L extends string, E, A, P> = (
  context: VotesContext<M, K, P> & PhaseScope<M, K, L, E> & S
) => A
/** What a phase does, and upon what. */
export interface PhaseRules<M, K extends keyof M, S, L extends string, E, A, P>
  extends PhaseSpec<
    Input<M, K>,
    P,
    NoInfer<L>,
    MessageRule<M, K, S, L, E, A, P>,
    VotesRule<M, K, S, L, E, A, P>
  > {}
/** A function alone is `each`. */
type PhaseHandler<M, K extends keyof M, S, L extends string, E, A, P> =
  | PhaseRules<M, K, S, L, E, A, P>
  | MessageRule<M, K, S, L, E, A, P>

/** Makes each phase of a protocol with lanes name its lane, and how to find the index. */
export type LaneKeys<M, L extends string> = {
  readonly [K in KeyOf<M, "phase">]?: [L] extends [never] ? unknown : LaneBinding<M, K, L>
}
interface LaneBinding<M, K extends keyof M, L extends string> {
  readonly lane: NoInfer<L>
  readonly index: (message: Input<M, K>) => number
}
/** Repeats the type of `agreeOn`, because inference from {@link Handlers} ends at `A`. */
export type AgreeOn<M, P> = {
  readonly [K in keyof P & keyof M]?: { readonly agreeOn?: (message: Input<M, K>) => P[K] }
}

/** The handler of method `K`: a function of each message, or of the votes of a phase. */
export type Handler<M, K extends keyof M, S, L extends string, E, A, P> = M[K] extends {
  readonly call: "phase"
}
  ? PhaseHandler<M, K, S, L, E, A, P>
  : M[K] extends { readonly call: "oneway" }
    ? (context: OneWayContext<M, K> & S) => A
    : M[K] extends { readonly call: "unary" }
      ? (context: UnaryContext<M, K> & S) => A
      : M[K] extends { readonly call: "stream" }
        ? (context: StreamContext<M, K> & StreamState<S>) => A
        : (context: CallContext<M, K> & S) => A
/** A stream has no directives. It may read the protocol's state, which changes meanwhile. */
type StreamState<S> = Pick<S, keyof S & ("state" | "offeredSnapshot")>

type UnknownMethod<K> = `"${K & string}" is not a method of this service`
/**
 * The `this` of `protocol`: anything, or the text of a compiler error where `A` lacks methods of
 * `M`. If {@link Handlers} required them instead, the error would name the method at its end, and
 * the other handlers would lose their types. `{}` compiles, but its node does not start.
 */
export type ExhaustiveHandlers<M, A> = [Exclude<keyof M, keyof A>] extends [never]
  ? unknown
  : `no handler for ${Exclude<keyof M, keyof A> & string}`
/**
 * One handler per method. `S`: additions of a stateful protocol to all contexts; `L`: its lanes;
 * `E`: arguments of `apply` and `deliver`; `A`: results of the handlers; `P`: results of `agreeOn`.
 */
export type Handlers<M, S, L extends string, E, A, P> = {
  readonly [K in keyof A]: K extends keyof M
    ? Handler<M, K, S, L, E, A[K], K extends keyof P ? P[K] : Value>
    : UnknownMethod<K>
}

// TypeScript infers one type parameter at a time, and `agreed` needs the result of `agreeOn` of the
// same phase. So each phase gets one of twelve parameters of its own, in any order; a service with
// more phases sees `VoteValue` in the others.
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
/** The result of `agreeOn`, by name of the phase. */
export type Projections<M, P extends ReadonlyArray<unknown>> = Zip<TupleOf<KeyOf<M, "phase">>, P>
