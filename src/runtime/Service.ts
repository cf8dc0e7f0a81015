/** Service classes, which `protoc-gen-quorate` makes with {@link make}. */
import type { DescMessage, DescService, MessageInitShape } from "@bufbuild/protobuf"
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type * as Stream from "effect/Stream"
import type { CallPort, PeerStatus } from "../client/callTypes.ts"
import type { Step } from "../server/types/directive.ts"
import type { ProtocolSpec } from "../server/types/protocol.ts"
import type { Group } from "./group/Group.ts"
import type { Mock, MockOptions } from "./protocol/call.ts"
import type { StateMachineInputs, Value } from "./protocol/context.ts"
import type {
  AgreeOn,
  ExhaustiveHandlers,
  Handler,
  Handlers,
  LaneKeys,
  Projections,
  Requirements,
  Results,
  StreamResult
} from "./protocol/handlers.ts"
import type { Input, KeyOf, Method } from "./protocol/method.ts"
import type { CaseReducers, HookContext, Stateful, StatefulContext } from "./protocol/stateful.ts"
import * as internal from "./serviceClass.ts"
import type { Transport } from "./transport/Transport.ts"

export type { StateDigest } from "../server/stateDigests.ts"
export type { SnapshotMetadata } from "../server/types/snapshot.ts"
export type * from "./protocol/call.ts"
export type * from "./protocol/context.ts"
export type * from "./protocol/handlers.ts"
export type * from "./protocol/method.ts"
export type * from "./protocol/stateful.ts"

/** The handlers of the service `Self`, for its nodes. `R`: the services that these need. */
export interface Protocol<in out Self, out R> {
  readonly "~quorate/Protocol": {
    readonly self: (self: Self) => Self
    readonly requirements: () => R
    /** A client that makes its calls through `port`. */
    readonly client: (port: CallPort) => Context.Context<never>
  }
  readonly descriptor: DescService
  /**
   * The compiled protocol. Throws {@link ProtocolDefinitionError} for mistakes that types do not
   * show.
   */
  readonly spec: ProtocolSpec
}

/** Makes a protocol from its handlers; one with state takes a {@link Stateful} object first. */
export interface ProtocolFactory<Self, M> {
  <
    A extends Results<M, A> = Results<M, Partial<M>>,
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
      StateMachineInputs<never, never>,
      A,
      Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>
    > &
      AgreeOn<M, Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>>
  ): Protocol<Self, Requirements<A>[keyof A]>
  <
    A extends Results<M, A> = Results<M, Partial<M>>,
    State = undefined,
    Rec extends DescMessage = never,
    L extends string = never,
    T extends string = never,
    Cmd extends DescMessage = never,
    App = undefined,
    R = never,
    Q = never,
    Del extends DescMessage = never,
    Vol extends object = never,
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
    stateful: Stateful<M, State, Rec, L, T, Cmd, App, R, Q, Del, Vol>,
    handlers: Handlers<
      M,
      StatefulContext<M, State, Rec, L, T, Cmd, Q, Vol>,
      L,
      StateMachineInputs<MessageInitShape<Cmd>, MessageInitShape<Del>>,
      A,
      Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>
    > &
      AgreeOn<M, Projections<M, [P0, P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11]>> &
      LaneKeys<M, L>
  ): Protocol<Self, Requirements<A>[keyof A] | R>
}

/** A service class: the key and layers of its client, and the constructor of its protocols. */
export interface Class<Self, M, C> extends Context.Service<Self, C> {
  new (
    _: never
  ): Context.ServiceClass.Shape<string, C> & {
    readonly "~quorate/Service": { readonly methods: M }
  }
  readonly descriptor: DescService
  /** Makes a protocol for the nodes: one handler per method. */
  readonly protocol: ProtocolFactory<Self, M>
  /** A client of the group in the context. */
  readonly layer: Layer.Layer<Self, never, Group | Transport>
  /** What the client knows of each node: those with a link first, and of these the nearest. */
  readonly nodes: Effect.Effect<ReadonlyArray<PeerStatus>, never, Self>
  /**
   * Emits the same at once, and again when the order or a link has changed. A slow consumer misses
   * states in between, but never the latest.
   */
  readonly nodeChanges: Stream.Stream<ReadonlyArray<PeerStatus>, never, Self>
  /** A client with mocked nodes, for tests of code that calls the service. */
  readonly mock: (nodes: Mock<M>, options?: MockOptions) => Layer.Layer<Self>
  /** The client class for a second group, with its own key and links. */
  readonly named: <const Name extends string>(name: Name) => Class<Named<Self, Name>, M, C>
}
/** The key of a client that {@link Class.named} made. */
export interface Named<Self, Name extends string> {
  readonly "~quorate/Named": { readonly self: (self: Self) => Self; readonly name: Name }
  readonly "~quorate/Service": { readonly methods: MethodsOf<Self> }
}
export type MethodsOf<Self> = Self extends {
  readonly "~quorate/Service": { readonly methods: infer M }
}
  ? M
  : never

/** The declarations of a protocol, for the types of handlers that stand outside of it. */
export interface Declaration {
  readonly state: unknown
  /** The volatile state, if the protocol has any. */
  readonly volatile?: object
  readonly record: DescMessage
  /** Names of the lanes. */
  readonly lanes: string
  /** Names of the timers; `never`: none. */
  readonly timers: string
  /** The command and the query of the application; `never`: it has none. */
  readonly command: DescMessage
  readonly query: unknown
}
type VolatileOf<D> = D extends { readonly volatile: infer Vol } ? Vol : never
/**
 * The type of a handler that stands outside of its protocol, for example in a file of its own.
 * `Self`: the service; `D`: what the protocol declares; `K`: the method.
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
    VolatileOf<D>
  >,
  D["lanes"],
  StateMachineInputs<MessageInitShape<D["command"]>, never>,
  K extends KeyOf<MethodsOf<Self>, "stream"> ? StreamResult<MethodsOf<Self>, K> : Step,
  Value
> &
  (MethodsOf<Self>[K] extends { readonly call: "phase" }
    ? { readonly lane: D["lanes"]; readonly index: (message: Input<MethodsOf<Self>, K>) => number }
    : unknown)
/** The functions of `evolve`, where they stand outside of their protocol. `Rec`: its `record`. */
export type EvolveOf<State, Rec extends DescMessage> = CaseReducers<State, Rec>

/** The type of a hook or timer that stands outside of its protocol. `Event`: what it adds. */
export type HookOf<Self, D extends Declaration, Event = unknown> = (
  context: HookContext<
    MethodsOf<Self>,
    D["state"],
    D["record"],
    D["lanes"],
    D["timers"],
    D["command"],
    D["query"],
    VolatileOf<D>
  > &
    Event
) => Step

/** Makes a service class. `M`: types of the methods; `C`: type of the client. */
export const make: <Self, M extends { readonly [K in keyof M]: Method }, C>() => (
  descriptor: DescService
) => Class<Self, M, C> = internal.make as any
