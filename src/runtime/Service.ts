/**
 * The types of generated service classes, their clients, their handlers and handler contexts.
 * serviceClass.ts contains the implementation.
 *
 * A service declares calls, which clients make, and *phases*, which are the messages that nodes
 * exchange to serve those calls. By default, each call is one *instance* (one run) of the protocol.
 * A stateful protocol can instead declare *lanes*, which are numbered sequences of instances, such
 * as the slots of a replicated log.
 *
 * The type parameters `P0` to `P11` exist only for inference. Each captures the return type of one
 * phase's `agreeOn` function; see `Projections` in protocol/handlers.ts.
 */
import type { DescMessage, DescService, MessageInitShape } from "@bufbuild/protobuf"
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Scope } from "effect/Scope"
import type * as Stream from "effect/Stream"
import type { PeerStatus } from "../client/callTypes.ts"
import type { Group } from "../group/Group.ts"
import type { Mock, MockOptions } from "../protocol/call.ts"
import type { Value } from "../protocol/context.ts"
import type {
  AgreeOn,
  EffectsMark,
  ExhaustiveHandlers,
  Handler,
  Handlers,
  LaneKeys,
  Projections,
  Requirements,
  Results,
  ResultsWithHints,
  StreamResult
} from "../protocol/handlers.ts"
import type {
  Input,
  KeyOf,
  MethodsOf,
  Multiparty,
  OneWay,
  Phase,
  Streaming,
  Unary
} from "../protocol/method.ts"
import type { Protocol } from "../protocol/protocol.ts"
import type { HookContext, Stateful, StatefulContext } from "../protocol/stateful.ts"
import type { Step } from "../server/engine/types/directive.ts"
import * as internal from "./serviceClass.ts"
import type { Transport } from "./transport/Transport.ts"

export type {
  CallOptions,
  Mock,
  Multicast,
  MultipartyCall,
  QuorumCall,
  QuorumCallOptions,
  QuorumStream,
  RpcCall,
  RpcStream,
  Unicast
} from "../protocol/call.ts"
export type {
  BaseContext,
  CallContext,
  CallPhaseContext,
  Forward,
  ForwardOptions,
  HasApplyDirective,
  LanePhaseContext,
  MessageContext,
  OneWayContext,
  PendingCall,
  PendingCalls,
  SeenMessages,
  StreamContext,
  UnaryContext,
  Value,
  ValueVotes,
  Votes,
  VotesContext
} from "../protocol/context.ts"
export type { PhaseRules } from "../protocol/handlers.ts"
export type { MethodsOf, Multiparty, OneWay, Phase, Streaming, Unary } from "../protocol/method.ts"
export type {
  CheckpointEvent,
  EvolveOf,
  HasLanes,
  HasState,
  HasStateMachine,
  HasTimers,
  HasVolatile,
  HookContext,
  Stateful
} from "../protocol/stateful.ts"
export type { CallCursor } from "../server/engine/calls/fairQueue.ts"
export type { StateDigest } from "../server/engine/replication/stateDigests.ts"

import type { Subprotocols } from "../protocol/subprotocolTypes.ts"

/**
 * The type of a service's `protocol` function, which creates a {@link Protocol} from one handler
 * per method. A stateful protocol passes its {@link Stateful} declarations first.
 */
interface ProtocolFactory<Self, M> {
  /**
   * Creates a protocol without state of its own, in which each call is a separate instance. The
   * definition is validated when a node or simulation starts.
   *
   * @param handlers one handler for each method of the service
   */
  <
    A extends ResultsWithHints<M, A> = Results<M, Partial<M>>,
    P0 extends Value = Value,
    P1 extends Value = Value,
    P2 extends Value = Value,
    P3 extends Value = Value,
    P4 extends Value = Value,
    P5 extends Value = Value,
    P6 extends Value = Value,
    P7 extends Value = Value,
    P8 extends Value = Value,
    P9 extends Value = Value,
    P10 extends Value = Value,
    P11 extends Value = Value
  >(
    this: ExhaustiveHandlers<M, A>,
    handlers: Handlers<
      M,
      unknown,
      never,
      never,
      A,
      Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>
    > &
      AgreeOn<M, Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>>
  ): Protocol<Self, Requirements<A>[keyof A]> & EffectsMark<M, A>
  /**
   * Creates a stateful protocol. The definition is validated when a node or simulation starts.
   *
   * @param stateful the protocol's state, lanes, timers, hooks and state machine
   * @param handlers one handler for each method of the service
   */
  <
    Declared = never,
    A extends ResultsWithHints<M, A, State | L | Vol | Subs> = Results<M, Partial<M>, unknown>,
    State = never,
    Rec extends DescMessage = never,
    L extends string = never,
    T extends string = never,
    Cmd extends DescMessage = never,
    App = undefined,
    R = never,
    Q = never,
    Vol extends object = never,
    N extends string = never,
    Params extends object = never,
    Subs extends Subprotocols = never,
    P0 extends Value = Value,
    P1 extends Value = Value,
    P2 extends Value = Value,
    P3 extends Value = Value,
    P4 extends Value = Value,
    P5 extends Value = Value,
    P6 extends Value = Value,
    P7 extends Value = Value,
    P8 extends Value = Value,
    P9 extends Value = Value,
    P10 extends Value = Value,
    P11 extends Value = Value
  >(
    this: ExhaustiveHandlers<M, A, Subs> | UntilInferred<NoInfer<Declared>>,
    stateful:
      | Stateful<M, State, Rec, L, T, Cmd, App, R, Q, Vol, N, Params, Subs>
      | UntilInferred<Declared>,
    handlers:
      | (Handlers<
          M,
          StatefulContext<M, State, Rec, L, T, Cmd, Q, Vol, N, Params, Subs>,
          L,
          MessageInitShape<Cmd>,
          A,
          Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>,
          NoInfer<N>,
          NoInfer<Params>,
          NoInfer<Subs>
        > &
          AgreeOn<M, Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>> &
          LaneKeys<M, L>)
      | UntilInferred<NoInfer<Declared>>
  ): Protocol<Self, Requirements<A>[keyof A] | Exclude<R, Scope>> &
    EffectsMark<M, A> &
    ([Params] extends [never] ? unknown : { readonly "~quorate/Parameters": Params })
}

/**
 * Accepts any argument until the type of the declarations is known, and is `never` afterward.
 * TypeScript first checks a call without the functions whose parameters have no annotation, such as
 * `state: ({ system }) => …`. If that check failed, it would never infer their types, and the
 * resulting errors would hide the mistake.
 */
type UntilInferred<Declared> = [Declared] extends [never] ? Declared | object : never

/**
 * A service class, as generated by `protoc-gen-quorate`. It is the Effect context key of the
 * service's client, and it creates the service's server-side {@link Protocol}.
 *
 * @typeParam Self the generated class
 * @typeParam M the service's methods
 * @typeParam C the client interface
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { NodeGroup } from "quorate/platform-node"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * export const program = Effect.gen(function* () {
 *   const client = yield* ReliableBroadcast
 *   return yield* client.broadcast({ text: "hello" })
 * }).pipe(
 *   Effect.provide(ReliableBroadcast.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json"))
 * )
 * ```
 */
export interface Class<Self, M, C> extends Context.Service<Self, C> {
  /** Allows generated code to extend this class. Do not instantiate it. */
  new (
    _: never
  ): Context.ServiceClass.Shape<string, C> & {
    readonly "~quorate/Service": { readonly methods: M }
  }
  /** The Protobuf descriptor of the service. */
  readonly descriptor: DescService
  /**
   * Implements the service for nodes, with one handler per method. A stateful protocol passes its
   * declarations first: `protocol(stateful, handlers)`.
   */
  readonly protocol: ProtocolFactory<Self, M>
  /**
   * Provides a client for the `Group` in the context. Clients of the same group share connections.
   */
  readonly layer: Layer.Layer<Self, never, Group | Transport>
  /** Returns the client's view of each node. Connected nodes come first, ordered by latency. */
  readonly nodes: Effect.Effect<ReadonlyArray<PeerStatus>, never, Self>
  /**
   * Emits the current value of {@link nodes}, then a new value whenever the order or the
   * connectivity changes. A slow consumer skips intermediate values but always receives the latest
   * value.
   */
  readonly nodeChanges: Stream.Stream<ReadonlyArray<PeerStatus>, never, Self>
  /**
   * Provides a client that calls the given functions instead of real nodes, for testing code that
   * uses the service. Policies run as usual.
   */
  readonly mock: (nodes: Mock<M>, options?: MockOptions) => Layer.Layer<Self>
  /**
   * Returns a service class with a separate context key, so that one program can call the same
   * service in several groups. The same name always returns the same class.
   */
  readonly named: <const Name extends string>(name: Name) => Class<Named<Self, Name>, M, C>
}
/** The context identifier of a client class that {@link Class.named} created. */
export interface Named<Self, Name extends string> {
  /** A brand that exists only at the type level. */
  readonly "~quorate/Named": { readonly self: (self: Self) => Self; readonly name: Name }
  /** The service's methods. This property exists only at the type level. */
  readonly "~quorate/Service": { readonly methods: MethodsOf<Self> }
}
/**
 * A type-level summary of a stateful protocol's declarations. Write it once and pass it to
 * {@link HandlerOf} and {@link HookOf} to split a protocol across files.
 */
export interface Declaration {
  /** The type of the durable state. */
  readonly state: unknown
  /** The type of the volatile state, if the protocol has any. */
  readonly volatile?: object
  /** The type of the schema that is passed as `record`, such as `typeof RecordSchema`. */
  readonly record: DescMessage
  /** The union of the lane names. */
  readonly lanes: string
  /** The union of the timer names, or `never` if there are no timers. */
  readonly timers: string
  /** The type of the state machine's command schema, or `never` if there is no state machine. */
  readonly command: DescMessage
  /** The query type of the state machine's `read` function, or `never` if there is none. */
  readonly query: unknown
  /** The union of the names in `quorums`, if the protocol declares any. */
  readonly quorums?: string
  /** The type of `parameters`, if the protocol declares any. */
  readonly parameters?: object
  /** The type of `subprotocols`, if the protocol declares any. */
  readonly subprotocols?: Subprotocols
}
type QuorumsOf<D> = D extends { readonly quorums: infer N extends string } ? N : never
type ParametersOf<D> = D extends { readonly parameters: infer Params } ? Params : never
type SubprotocolsOf<D> = D extends { readonly subprotocols: infer Subs extends Subprotocols }
  ? Subs
  : never
type VolatileOf<D> = D extends { readonly volatile: infer Vol } ? Vol : never
/**
 * The type of a handler that is defined outside the call to `protocol`, such as in its own file.
 *
 * @typeParam Self the service class
 * @typeParam D the protocol's {@link Declaration}
 * @typeParam K the method's local name
 */
export type HandlerOf<Self, D extends Declaration, K extends keyof MethodsOf<Self>> = Handler<
  MethodsOf<Self>,
  K,
  StatefulContext<
    MethodsOf<Self>,
    D["state"],
    D["record"],
    D["lanes"],
    D["timers"],
    MessageInitShape<D["command"]>,
    D["query"],
    VolatileOf<D>,
    QuorumsOf<D>,
    ParametersOf<D>,
    SubprotocolsOf<D>
  >,
  D["lanes"],
  MessageInitShape<D["command"]>,
  K extends KeyOf<MethodsOf<Self>, "stream"> ? StreamResult<MethodsOf<Self>, K> : Step,
  Value,
  QuorumsOf<D>,
  ParametersOf<D>
> &
  (MethodsOf<Self>[K] extends { readonly call: "phase" }
    ? { readonly lane: D["lanes"]; readonly index: (message: Input<MethodsOf<Self>, K>) => number }
    : unknown)

/**
 * The type of a hook or timer handler that is defined outside the call to `protocol`.
 *
 * @typeParam Self the service class
 * @typeParam D the protocol's {@link Declaration}
 * @typeParam Event the hook's extra context properties, such as `{ lane: string }` for `onLagging`
 */
export type HookOf<Self, D extends Declaration, Event = unknown> = (
  context: HookContext<
    MethodsOf<Self>,
    D["state"],
    D["record"],
    D["lanes"],
    D["timers"],
    D["command"],
    D["query"],
    VolatileOf<D>,
    QuorumsOf<D>,
    ParametersOf<D>,
    SubprotocolsOf<D>
  > &
    Event
) => Step

/** The type-level description of any method of a service. */
type Method =
  | Multiparty<any, any, any>
  | Phase<any, any, any>
  | Unary<any, any>
  | Streaming<any, any>
  | OneWay<any>

/**
 * Creates the base class of a generated service from its Protobuf descriptor. Code generated by
 * `protoc-gen-quorate` calls this function, so applications do not need to.
 *
 * @typeParam Self the generated class
 * @typeParam M the service's methods
 * @typeParam C the client interface
 */
export const make: <Self, M extends { readonly [K in keyof M]: Method }, C>() => (
  descriptor: DescService
) => Class<Self, M, C> = internal.make as any
