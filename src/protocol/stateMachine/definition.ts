/** What an application writes to have its service replicated, and what a protocol passes to it. */
import type { DescService, MessageInitShape, MessageShape } from "@bufbuild/protobuf"
import type { Recovery } from "../../server/engine/types/walRecord.ts"
import type { Table } from "../../state/Table.ts"
import type { DeepReadOnly } from "../stateful.ts"

/**
 * The state as a read sees it, and any value in the state. Unlike `ReadOnly`, it also covers the
 * inside of Protobuf messages. Use it for the parameters of helper functions.
 */
export type Immutable<T> = DeepReadOnly<T, never>

/**
 * The state as a write sees it. A write may set and delete the entries of tables, and assign the
 * other fields. The values themselves are immutable, because a mutation could not be undone.
 */
export type Writable<State> = {
  readonly [Key in TableName<State>]: Table<Immutable<TableValue<State[Key]>>>
} & { [Key in keyof State as Exclude<Key, TableName<State>>]: Immutable<State[Key]> }

/** @inline */
type TableName<State> = {
  [Key in keyof State]-?: State[Key] extends { readonly copy: () => unknown } ? Key : never
}[keyof State]
/** @inline */
type TableValue<Field> = Field extends Table<infer Value> ? Value : never

/** @inline */
type Methods<Service extends DescService, State, Context, Waits = never> = {
  readonly [Name in keyof Service["method"]]?: (
    state: State,
    request: MessageShape<Service["method"][Name]["input"]>,
    context: Context
  ) => Immutable<MessageInitShape<Service["method"][Name]["output"]>> | Waits
}

/** The state and the methods of a service. Every function must be deterministic and synchronous. */
export interface Definition<Service extends DescService, State extends object> {
  /**
   * Creates the initial state: an object whose fields are tables or plain data. An upgrade may add
   * an empty table, but must not change anything else.
   */
  readonly initial: () => State
  /**
   * The methods that change the state. Each call is a transaction: if it throws, its changes are
   * undone. The caller receives a `ConnectError` as it was thrown. Any other exception is logged,
   * and the caller receives `internal`.
   */
  readonly writes: Methods<Service, Writable<NoInfer<State>>, WriteContext<NoInfer<State>>>
  /**
   * The methods with `idempotency_level = NO_SIDE_EFFECTS`. Return `undefined` to make the caller
   * wait until a change of the state gives the method a response.
   */
  readonly reads?: Methods<Service, Immutable<NoInfer<State>>, Caller, undefined>
  /**
   * Lets PBFT execute a write as soon as it is prepared, which saves one message delay, and roll it
   * back if a different write commits. Every field of the state must be a table or a primitive.
   * Multi-Paxos and Heterogeneous Paxos ignore this option.
   *
   * @defaultValue false
   * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 5.1
   */
  readonly tentative?: boolean
  /**
   * Returns the size of the state in bytes, in constant time. A write that grows the state beyond
   * the group's `stateBytesMax` is undone, and fails with `resource_exhausted`. Expiry runs none of
   * your code, so count the entries of a table that uses `setUntil` by its `size`.
   *
   * @defaultValue the size of the state's encoding, which every write updates
   */
  readonly size?: (state: Immutable<NoInfer<State>>) => number
  /** Returns application-specific gauges, keyed by metric name, such as `shop_open_orders`. */
  readonly gauges?: (state: Immutable<NoInfer<State>>) => { readonly [metric: string]: number }
  /**
   * Called after a disaster recovery or a restore, when the state may be missing recent writes.
   * Change the state so that identifiers that clients already hold, such as fencing tokens, are not
   * issued again.
   */
  readonly onRecovered?: (state: Writable<NoInfer<State>>, recovery: Recovery) => void
}

/** The identity of the client that made a call. */
export interface Caller {
  /**
   * The client's authenticated public key. It is empty if the client is not authenticated, for
   * example because links are plaintext. For a call through `routes`, it is the key of the process
   * that serves the routes.
   */
  readonly clientKey: Uint8Array
  /**
   * Whether the client is authenticated as an operator. A call through `routes` never is. In a
   * Byzantine group, no ordered call is, because replicas could not verify the leader's word.
   */
  readonly isOperator: boolean
}

/** Describes the call that a write is executing. It is identical on every replica. */
export interface WriteContext<State = {}> extends Caller {
  /** A permanently unique identifier for the call. */
  readonly call: string
  /**
   * The agreed time, in milliseconds since the Unix epoch. Use it instead of `Date.now()`. It is
   * the leader's estimate of cluster time, so it can jump back with a new leader.
   */
  readonly timeMs: number
  /** The group's limit on the size of the state, in bytes. */
  readonly stateBytesMax: number
  /**
   * Sets an entry of the named table, and deletes it when the agreed time reaches `expiresMs`. A
   * later `set` or `delete` of the same key cancels the expiry.
   */
  readonly setUntil: <Name extends TableName<State>>(
    table: Name,
    key: string,
    value: Immutable<TableValue<State[Name]>>,
    expiresMs: number
  ) => void
}

/** The argument of the `read` directive, which `Replication.toQuery` creates. */
export interface Query extends Caller {
  /** The content of the operation. */
  readonly content: Uint8Array
  /** The replica's estimate of the agreed time, which decides only whether to order the read. */
  readonly nowMs: number
  /** Whether the client is an operator, which on a plaintext link needs no key. */
  readonly mayBackUp: boolean
}
