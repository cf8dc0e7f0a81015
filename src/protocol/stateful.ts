/** The types of stateful protocols, which keep state across calls. */

import type { DescMessage, Message, MessageInitShape, MessageShape } from "@bufbuild/protobuf"
import type * as Effect from "effect/Effect"
import type { NodeId } from "../base/NodeId.ts"
import type { Quorum } from "../quorum/quorumPredicate.ts"
import type { Directives } from "../server/engine/handlers/directives.ts"
import type { Directive, ReadOptions, Step } from "../server/engine/types/directive.ts"
import type * as Spec from "../server/engine/types/protocol.ts"
import type { Snapshot } from "../server/engine/types/snapshot.ts"
import type { LaneView } from "../server/engine/voting/lanes.ts"
import type { Table } from "../state/Table.ts"
import type { Certificate } from "../wire/messages/signedMessage.ts"
import type {
  BaseContext,
  CallIdentity,
  ForwardOptions,
  HasApplyDirective,
  LaneReply,
  PendingCalls
} from "./context.ts"
import type { Input, InputInit, KeyOf, OutputInit, WithAnyStep } from "./method.ts"
import type { HasSubprotocols, Subprotocols } from "./subprotocolTypes.ts"
import type { OnlyVerified, Verified, VerifiedMark } from "./verified.ts"

/**
 * The optional first argument of a service's `protocol` function. It declares everything that a
 * protocol needs beyond votes: durable and volatile state, lanes, timers, hooks and a replicated
 * state machine. Each declaration adds the corresponding directives to the handlers' contexts.
 *
 * @example
 * ```ts
 * import { SimpleCounter, SlotSchema } from "./gen/counter/v1/simple_quorate.ts"
 *
 * const slots = { lane: "slots", index: (message: { slot: number }) => message.slot } as const
 *
 * // A replicated counter with a fixed leader.
 * export const Counter = SimpleCounter.protocol(
 *   {
 *     lanes: { slots: { window: 1024 } },
 *     stateMachine: {
 *       command: SlotSchema,
 *       initial: () => ({ sum: 0 }),
 *       apply: (state, { amount }) => ({ sum: (state.sum += amount) })
 *     }
 *   },
 *   {
 *     add: ({ message: { amount }, call, self, system, lanes, forward, wait }) =>
 *       self === system.member(0)
 *         ? forward.accept({ slot: lanes.slots.next, call, amount })
 *         : wait,
 *     accept: { ...slots, each: ({ message, forward }) => forward.accepted(message) },
 *     accepted: {
 *       ...slots,
 *       agreed: ({ votes, forward, apply }) => [forward.accepted(votes.value), apply(votes.value)]
 *     }
 *   }
 * )
 * ```
 */
export interface Stateful<
  M,
  State,
  Rec extends DescMessage,
  L extends string,
  T extends string,
  Cmd extends DescMessage,
  App,
  R,
  Q,
  Vol = never,
  N extends string = never,
  Params = never,
  Subs extends Subprotocols = never
> extends Spec.Declarations<
    Rec,
    State,
    ReadOnly<Combined<NoInfer<State>, NoInfer<Vol>>>,
    HookContext<
      M,
      NoInfer<State>,
      NoInfer<Rec>,
      NoInfer<L>,
      NoInfer<T>,
      NoInfer<Cmd>,
      NoInfer<Q>,
      NoInfer<Vol>,
      NoInfer<N>,
      NoInfer<Params>,
      NoInfer<Subs>
    >,
    Step,
    L,
    T,
    Vol,
    N,
    Params
  > {
  /**
   * Applies a persisted record to the durable state, in place. It must be deterministic, because a
   * restarting node replays its records through it. If it throws, the node halts.
   *
   * If the record consists of a single `oneof`, it is an object with one function per case. For
   * any other record, it is a function of the state and the record. A node also halts if its log
   * has a case that the record lacks.
   */
  readonly evolve?: Evolve<NoInfer<State>, NoInfer<Rec>>
  /** The replicated state machine that executes the commands passed to the `apply` directive. */
  readonly stateMachine?: StateMachine<M, L, Cmd, App, R, Q>
  /**
   * Runs once a checkpoint is stable and this node has reached it, by execution or by state
   * transfer, and again after a restart. Discard what `index` covers, and continue from `position`
   * if the protocol is behind it. The node halts if this hook throws or returns an invalid step.
   *
   * With this hook, the node certifies the checkpoints that `apply` requests, advances the low
   * watermark of the state machine's lane, and catches up by itself. It reserves the phases
   * `Checkpoint` and `Stable` and the lane `checkpoints`, and requires a group with keys.
   *
   * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 4.3
   */
  readonly onCheckpoint?: (
    context: HookContext<
      M,
      NoInfer<State>,
      NoInfer<Rec>,
      NoInfer<L>,
      NoInfer<T>,
      NoInfer<Cmd>,
      NoInfer<Q>,
      NoInfer<Vol>,
      NoInfer<N>,
      NoInfer<Params>,
      NoInfer<Subs>
    > &
      CheckpointEvent<PositionOf<ReadOnly<NoInfer<State>>, undefined>>
  ) => Step
  /**
   * The protocols that run inside this protocol, by name. Create each with `subprotocol`. A handler
   * of the same name, or an array of handlers, runs for each output, and again after a restart. The
   * protocol inherits the requirements of its subprotocols.
   */
  readonly subprotocols?: Subs
}

/**
 * The type of the state's field `position`, or `Otherwise` if it has no such field.
 * @inline
 */
export type PositionOf<State, Otherwise> = [State] extends [never]
  ? Otherwise
  : State extends { readonly position: infer Position }
    ? Position
    : Otherwise

/**
 * A stable checkpoint that this node has reached.
 * @typeParam Position the type of the state's field `position`
 */
export interface CheckpointEvent<Position = undefined> {
  /** The last index that the checkpoint includes. */
  readonly index: number
  /**
   * What `apply` received as `checkpoint`. A state that a membership change or a backup has
   * supplied is a checkpoint without a position.
   */
  readonly position: Position | undefined
  /** Proves that the checkpoint at `certificate.round`, which is at least `index`, is stable. */
  readonly certificate: Verified<Certificate>
}

/**
 * The context of hooks and timers. They are not triggered by a message or a call, so the context
 * has no `message` or `votes`. They do not run again, so it has no `wait` either.
 */
export type HookContext<
  M,
  State,
  Rec extends DescMessage,
  L extends string,
  T extends string,
  Cmd extends DescMessage,
  Q,
  Vol = never,
  N extends string = never,
  Params = never,
  Subs extends Subprotocols = never
> = BaseContext &
  StatefulContext<M, State, Rec, L, T, Cmd, Q, Vol, N, Params, Subs> &
  ([Cmd] extends [never]
    ? unknown
    : HasApplyDirective<MessageInitShape<Cmd>, PositionOf<ReadOnly<State>, true>>) & {
    /**
     * Sends a message in any phase, by default to all members: `forward.PHASE(message, { to })`.
     * Available only in a protocol with lanes.
     */
    readonly forward: HookForward<M, L>
    /** Sends this node's final reply to a multiparty call: `reply(message, { call })`. */
    readonly reply: LaneReply<WithAnyStep<M>, "~any">
    /**
     * Returns true if this node is connected to the member, or is that member. Use it only as a
     * hint that shortens a timeout: a connected member may be unresponsive, and a disconnected
     * member may be running. The model checker does not model connections, so it reports every
     * other member as disconnected.
     */
    readonly isConnected: (node: NodeId) => boolean
    /**
     * Returns how many bytes of messages above 64 KiB have arrived from another member since this
     * node started, including those of an incomplete message. Pass it to
     * `Replication.pauseTimeout`. In the model checker, it is always 0.
     */
    readonly arrivedBytes: (node: NodeId) => number
  }
/**
 * The `forward` directive in hooks and timers, with one function for every phase. It is empty in a
 * protocol without lanes, where each phase message must belong to a call.
 */
export type HookForward<M, L extends string> = [L] extends [never]
  ? {}
  : {
      readonly [P in KeyOf<M, "phase">]: (
        message: InputInit<M, P> & OnlyVerified<Input<M, P>>,
        options?: ForwardOptions
      ) => Directive
    }

/**
 * The `stateMachine` declaration of a stateful protocol. Every node executes the commands that the
 * `apply` directive decides, in index order.
 *
 * To replicate a service, use `StateMachine.make` instead, and pass its `spec` here.
 *
 * @source Schneider, Implementing Fault-Tolerant Services Using the State Machine Approach, 1990
 * @inline
 */
export interface StateMachine<M, L extends string, Cmd extends DescMessage, App, R, Q>
  extends Spec.StateMachineOptions<
    Cmd,
    App,
    ReadOnly<NoInfer<App>>,
    Q,
    OutputInit<M, KeyOf<M, "multiparty" | "unary">>,
    NoInfer<L>
  > {
  /**
   * Executes one command, modifying `state` in place, and returns the reply to the command's call.
   * It must be deterministic. Calls are deduplicated: if a call is decided at two indexes, it
   * executes once and its client receives the same reply. An exception halts the node.
   *
   * For asynchronous work, return an Effect. The Effect must not modify `state`, and must succeed
   * with a function that modifies it and returns the reply. Effects run one at a time, each after
   * its decision is durable, while voting continues.
   */
  readonly apply: (
    state: NoInfer<App>,
    command: MessageShape<NoInfer<Cmd>>,
    context: ApplyContext
  ) => CallReply<M> | Effect.Effect<(state: NoInfer<App>) => CallReply<M>, never, R>
}
/** The reply to the command's call, or `undefined` if there is no reply. */
type CallReply<M> = OutputInit<M, KeyOf<M, "multiparty">> | undefined
/** Describes the command that a protocol's state machine is executing: its lane, index and call. */
export interface ApplyContext extends Spec.ApplyContext<CallIdentity> {}

/**
 * The properties that a stateful protocol adds to the context of its handlers, hooks and timers. It
 * always includes {@link HasState}. Depending on the protocol's declarations, it also includes
 * {@link HasVolatile}, {@link HasLanes}, {@link HasTimers} and {@link HasStateMachine}.
 */
export type StatefulContext<
  M,
  State,
  Rec extends DescMessage,
  L extends string,
  T extends string,
  Cmd,
  Q,
  Vol = never,
  N extends string = never,
  Params = never,
  Subs extends Subprotocols = never
> = HasState<Combined<State, Vol>, Rec, L, State> &
  ([Vol] extends [never] ? {} : HasVolatile<Vol>) &
  ([L] extends [never] ? {} : HasLanes<M, L>) &
  ([T] extends [never] ? {} : HasTimers<T>) &
  ([Cmd] extends [never] ? {} : HasStateMachine<Q>) &
  DeclaredContext<N, Params, Subs>
/** The context properties that the `quorums`, `parameters` and `subprotocols` declarations add. */
type DeclaredContext<N extends string, Params, Subs extends Subprotocols> = ([N] extends [never]
  ? unknown
  : {
      /** The protocol's own quorums, by name. */
      readonly quorums: { readonly [Name in N]: Quorum }
    }) &
  ([Params] extends [never]
    ? unknown
    : {
        /** The protocol's parameters, some of which its parent may have replaced. */
        readonly parameters: Params
      }) &
  ([Subs] extends [never] ? unknown : HasSubprotocols<Subs>)
/** The durable and volatile fields, which handlers read through one object. */
type Combined<State, Vol> = [Vol] extends [never]
  ? State
  : [State] extends [undefined]
    ? Vol
    : State & Vol
/**
 * A deeply read-only view of `T`, and the type of `state` in handlers. Use it for the parameters of
 * helper functions that receive the state. Protobuf messages and proofs are read-only at the top
 * level only, so that a handler can forward them.
 *
 * @example
 * ```ts
 * import type { ReadOnly } from "quorate"
 *
 * interface State {
 *   accepted: Map<number, { ballot: number }>
 * }
 *
 * export const getBallot = (state: ReadOnly<State>, slot: number): number =>
 *   state.accepted.get(slot)?.ballot ?? 0
 * ```
 */
export type ReadOnly<T> = DeepReadOnly<T, { readonly $typeName: string } | VerifiedMark>
/**
 * Makes `T` read-only at every depth, but a `Shallow` type only at its top level.
 * @inline
 */
export type DeepReadOnly<T, Shallow> = T extends Shallow
  ? Readonly<T>
  : T extends Table<infer Value>
    ? Pick<Table<DeepReadOnly<Value, Shallow>>, "size" | "get" | "has" | "entries">
    : T extends ReadonlyMap<infer Key, infer Value>
      ? ReadonlyMap<Key, DeepReadOnly<Value, Shallow>>
      : T extends ReadonlySet<infer Value>
        ? ReadonlySet<DeepReadOnly<Value, Shallow>>
        : T extends ArrayBufferView | Date | ((...args: never) => unknown)
          ? Restored<T>
          : // A mapped type would expand a recursive array, as in `JsonValue`, without end.
            [T, number] extends [ReadonlyArray<infer Item>, T["length" & keyof T]]
            ? ReadonlyArray<DeepReadOnly<Item, Shallow>>
            : { readonly [Key in keyof T]: DeepReadOnly<T[Key], Shallow> }
/**
 * A snapshot restores a `Buffer` as a plain byte array.
 * @inline
 */
type Restored<T> = T extends Uint8Array & { readonly equals: unknown } ? Uint8Array : T
// If a record consists of a single `oneof`, `evolve` and `persist` have one function per case.
interface Case {
  readonly case: string
  readonly value?: unknown
}
/** The cases of the only field in `Fields`, or `never` if there are other fields. */
type CasesIn<Fields> = {
  [Name in keyof Fields]-?: [keyof Fields] extends [Name] ? Extract<Fields[Name], Case> : never
}[keyof Fields]
/** The `oneof` cases of a decoded record, or `never` if the record is not a single `oneof`. */
type CasesOf<Rec extends DescMessage> = CasesIn<Omit<Verified<MessageShape<Rec>>, keyof Message>>
type InitsOf<Rec extends DescMessage> = CasesIn<
  Omit<Exclude<MessageInitShape<Rec>, Message>, keyof Message>
>

/** A message that appears in the compiler error if a protocol does not declare `record`. */
type Undeclared = "missing record schema: declare `record: …Schema`, or use persist.FIELD(value)"
type ExpectedCases = "expected one function per case: { name: (state, value) => … }"
type ExpectedFunction = "expected a function: (state, record) => …"

// `Evolve` is a union of both forms, because selecting one form with a conditional type would keep
// TypeScript from inferring `State`. The form that does not suit the record contains one of the
// strings above, so a user who writes that form sees the string in the compiler error.
type Evolve<State, Rec extends DescMessage> =
  ((state: State, record: WholeRecord<Rec>) => void) | EvolveOf<State, Rec>
/**
 * The type of `evolve` for a record that consists of a single `oneof`: one reducer per case. Use it
 * to define `evolve` outside the call to `protocol`. A reducer modifies the state in place.
 *
 * @typeParam State the durable state
 * @typeParam Rec the type of the record schema
 */
export type EvolveOf<State, Rec extends DescMessage> = {
  readonly [Name in CasesOf<Rec>["case"]]: (state: State, value: ValueOf<Rec, Name>) => void
} & { readonly [Name in [CasesOf<Rec>] extends [never] ? ExpectedFunction : never]: unknown }
type WholeRecord<Rec extends DescMessage> = [Rec] extends [never]
  ? Undeclared
  : [CasesOf<Rec>] extends [never]
    ? Verified<MessageShape<Rec>>
    : ExpectedCases
type ValueOf<Rec extends DescMessage, Name> = Extract<
  CasesOf<Rec>,
  { readonly case: Name }
>["value"]

type PersistDirective<Rec extends DescMessage> = [Rec] extends [never]
  ? (record: Undeclared) => Directive
  : [InitsOf<Rec>] extends [never]
    ? (record: MessageInitShape<Rec> & OnlyVerified<MessageShape<Rec>>) => Directive
    : {
        readonly [One in InitsOf<Rec> as One["case"]]: (
          value: One["value"] & OnlyVerified<ValueOf<Rec, One["case"]>>
        ) => Directive
      }

/** An optional field may be absent from the initial state, so only `evolve` can set it. */
type PersistFields<State, Rec extends DescMessage> = {
  readonly [Field in RequiredKeys<State> as Exclude<Field, CasesOf<Rec>["case"]>]: (
    value: ReadOnly<State[Field]>
  ) => Directive
}
type RequiredKeys<T> = { [K in keyof T]-?: {} extends Pick<T, K> ? never : K }[keyof T]

/** The context properties that every stateful protocol has. */
export interface HasState<State, Rec extends DescMessage, L extends string, Durable = State> {
  /**
   * The protocol's durable and volatile fields, as one read-only object. Change them by returning
   * `persist` or `update`.
   */
  readonly state: ReadOnly<State>
  /** The progress of each lane on this node, by name. */
  readonly lanes: { readonly [Name in L]: LaneView }
  /**
   * Changes the durable state through the write-ahead log. `persist.FIELD(value)` replaces a field,
   * and logs the whole value. With a `record`, `persist.CASE(value)` passes a case of its `oneof`
   * to `evolve`, and `persist(record)` passes any other record.
   *
   * The messages of the same step are sent only once the record is durable. In a group with
   * `"durable": false`, the state changes but nothing is written to disk.
   */
  readonly persist: PersistDirective<Rec> & PersistFields<Durable, Rec>
}
/** The context properties of a protocol that declares `volatile` state. */
export interface HasVolatile<Vol> {
  /**
   * Replaces a field of the volatile state: `update.FIELD(value)`. Nothing is logged, and a restart
   * resets the field to its initial value.
   */
  readonly update: { readonly [Field in keyof Vol]-?: (value: ReadOnly<Vol[Field]>) => Directive }
}
/** The context properties of a protocol that declares `lanes`. */
export interface HasLanes<M, L extends string> {
  /** The calls that this node has accepted but not yet replied to. */
  readonly calls: PendingCalls<M>
  /**
   * Finishes and discards the instances below `index`, which advances the lane's window. Return it
   * in the same step as the `persist` that makes those instances unnecessary, such as a checkpoint
   * record, so that a crash cannot leave the node with neither the instances nor the record.
   *
   * The lane must have `manualWatermark: true`. In the state machine's lane, `index` may be at most
   * the applied index plus 1. In a `perMember` lane, `owner` selects the sequence.
   */
  readonly setLowWatermark: (lane: L, index: number, owner?: NodeId) => Directive
}
/**
 * The context properties of a protocol that declares a `stateMachine`.
 *
 * @typeParam Q the query type of the state machine's `read` function
 */
export interface HasStateMachine<Q> extends Pick<Directives, "offer" | "fetch" | "halt"> {
  /**
   * Replies to a call with the result of `stateMachine.read(state, query)`, without deciding an
   * index. The read uses the current local state, which may be stale, unless `options.index` delays
   * it until that index has been applied. In lanes, hooks and timers, `options.call` must identify
   * the call.
   */
  readonly read: (query: Q, options?: ReadOptions) => Directive
  /**
   * Returns an encoded snapshot whose index is at least `least`, ready to be offered. Encoding runs
   * in the background and can take seconds for a large state. Until it finishes, the function
   * returns `undefined`, and you must call it again later: completion does not wake a waiting
   * handler.
   */
  readonly recentSnapshot: (least: number) => Snapshot | undefined
  /**
   * Passes the certificate of a stable checkpoint from one of the protocol's own messages to the
   * node, which catches up with it. It requires `onCheckpoint`. The node ignores a certificate that
   * is invalid or old.
   */
  readonly adoptCheckpoint: (certificate: Verified<Certificate>) => Directive
}
/** The context properties of a protocol that declares `timers`. */
export interface HasTimers<T extends string> {
  /**
   * Schedules a timer to fire once. Setting a pending timer again replaces its delay and argument.
   * Timers do not survive a restart.
   *
   * @param timer the name of a handler in the protocol's `timers`
   * @param ms the delay in milliseconds, which must be finite and at least 0
   * @param argument plain data for the handler's second parameter, such as the view for which the
   * timer was set, so that the handler can detect a stale timeout
   */
  readonly setTimer: (timer: T, ms: number, argument?: unknown) => Directive
}
