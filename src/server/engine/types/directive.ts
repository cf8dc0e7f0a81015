import type { Code } from "../../../base/errorCode.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../../../wire/messages/signedMessage.ts"
import type { ErrorDetail } from "../../../wire/status.ts"
import type { Snapshot, SnapshotMetadata } from "./snapshot.ts"

/**
 * Identifies a client's call across nodes. A message that carries a call to another node, such as a
 * proposal, includes it as a `quorate.v1.CallId`.
 */
export interface CallId {
  /** The ID of the client's session (22 bytes). */
  readonly session: Uint8Array
  /** The call's sequence number within its session, starting at 1. */
  readonly index: number
  /** The local name of the method that the client called, such as `"submit"`. */
  readonly method: string
}

/** Where a phase message counts as a vote. `lane` is the key of a lane or of a session. */
export interface Position {
  readonly lane: string
  readonly index: number
  readonly round: number
}

/**
 * Options for the `apply` directive.
 * @typeParam Checkpoint the type of the protocol's position, or `true` if it has none
 */
export interface ApplyOptions<Checkpoint = true> {
  /**
   * The index to decide in the state machine's lane, from 1 to `lanes.NAME.last`. It is required
   * everywhere except in the phase handlers of that lane. One step may decide several different
   * indexes, in any order.
   *
   * @defaultValue the index of the instance for which the handler is running
   */
  readonly index?: number
  /**
   * The call that receives the command's result. An encoded command needs this option, because the
   * node does not look inside it for a call.
   *
   * @defaultValue the call in the command's `quorate.v1.CallId` field
   */
  readonly call?: CallId | undefined
  /**
   * Executes the command before its index is decided, once all lower indexes have executed. The
   * node rolls it back if a different command is decided. Reads, snapshots and the write-ahead log
   * never include tentative commands. The state machine must enable `tentative`, and its state must
   * be a `Table` or an object of tables.
   *
   * @defaultValue false
   */
  readonly tentative?: boolean
  /**
   * Takes a checkpoint after this index, which requires the hook `onCheckpoint`. All nodes must
   * choose the same indexes, at least one in each half of the window. If the durable state has a
   * field `position`, pass the value of that field after this index instead of `true`. It must be
   * the same on all nodes, and encode to at most 4,000 bytes.
   *
   * @defaultValue false
   */
  readonly checkpoint?: false | Checkpoint
}
/** One command in a batch that is decided at a single index. */
export interface BatchItem<Command = object> extends Pick<ApplyOptions, "call"> {
  /** The command, or its encoded bytes. Bytes that fail to decode are a no-op on every node. */
  readonly command: Command | Uint8Array
}
/** Options for the `read` directive. */
export interface ReadOptions {
  /**
   * The call to reply to. Required in lanes, hooks and timers.
   *
   * @defaultValue the call for which the handler is running
   */
  readonly call?: CallId
  /**
   * Delays the read until this index has been applied.
   *
   * @defaultValue the current applied index
   */
  readonly index?: number
}
/** The argument of the `fetch` directive: which snapshot to download, and from where. */
export interface FetchOptions extends SnapshotMetadata {
  /** The members that offer the snapshot. */
  readonly from: NodeId | ReadonlyArray<NodeId>
}

/**
 * The recipients of a forwarded message: `"all"` members including this node, all `"others"`, one
 * node ID or a list of node IDs.
 * @inline
 */
export type Target = "all" | "others" | NodeId | ReadonlyArray<NodeId>

/**
 * An instruction that a handler returns to its node. Create directives with the functions in the
 * handler's context. They are plain data, so tests can compare them, and they have no effect unless
 * the handler returns them.
 *
 * | Directive | Effect |
 * | --- | --- |
 * | `forward.PHASE(message)` | Sends a phase message, by default to all members. |
 * | `reply(message)` | Sends this node's reply to a call. |
 * | `fail(code, detail)` | Fails the handler's call on this node. |
 * | `reject(call, detail)` | Fails a pending call from within a lane. |
 * | `refuse.redirect(node)` | Makes the client retry at another node. |
 * | `refuse.overloaded()` | Makes the client retry later. |
 * | `wait` | Reruns a phase handler when something that it read changes. |
 * | `ignore(reason)` | Drops the message and counts it in a metric. |
 * | `report(event, detail)` | Logs a warning. |
 * | `persist.FIELD(value)` | Replaces a field of the durable state through the write-ahead log. |
 * | `update.FIELD(value)` | Replaces a field of the volatile state. |
 * | `setTimer(timer, ms)` | Starts or restarts a timer. |
 * | `apply(command)` | Decides an index, and executes its command in log order. |
 * | `read(query)` | Replies from the state machine without deciding an index. |
 * | `start.NAME(key, input)` | Gives an instance of a subprotocol its input. |
 * | `setLowWatermark(lane, index)` | Discards the instances below an index. |
 * | `offer`, `fetch` | Transfer a snapshot to a lagging node. |
 * | `adoptCheckpoint(certificate)` | Catches up with a stable checkpoint. |
 * | `countVotes(proof)` | Counts relayed signed messages as votes. |
 * | `admit(request)` | Starts a call from a relayed client request. |
 * | `halt(reason)` | Shuts the node down. |
 */
export type Directive =
  | { readonly kind: "wait" }
  | { readonly kind: "ignore"; readonly reason: string }
  | {
      readonly kind: "report"
      readonly event: string
      readonly detail: string
      readonly peer?: NodeId
    }
  /**
   * Sends `message` in the phase `method`. A node sends at most one value for each phase, instance
   * and round (and recipient, in a `perNode` phase), and drops a different value.
   */
  | {
      readonly kind: "forward"
      readonly method: string
      readonly message: object
      readonly to: Target
      /** @internal For a subprotocol's phase, any position in the instance that sends it. */
      readonly at?: Position
    }
  /**
   * Replies to `call`, which defaults to the instance's call. After a tentative reply, the call
   * stays pending until the final reply replaces it.
   */
  | {
      readonly kind: "reply"
      readonly method?: string
      readonly message: object
      readonly call?: CallId
      readonly tentative?: true
    }
  /** Rejects this attempt without any effect. The client retries at another node or later. */
  | { readonly kind: "refuse"; readonly code: "redirect"; readonly node: NodeId }
  | { readonly kind: "refuse"; readonly code: "resource_exhausted" }
  | {
      readonly kind: "fail"
      readonly code: Code
      readonly detail: string
      readonly details?: ReadonlyArray<ErrorDetail>
      readonly call?: CallId
      /** Set if the directive stands for an Effect that failed with a `HandlerError`. */
      readonly cause?: unknown
    }
  /** Passes `record` to `evolve`, and persists it before the step's messages are sent. */
  | { readonly kind: "persist"; readonly record: object }
  /** Replaces a field of the volatile state. A restart resets the field to its initial value. */
  | { readonly kind: "update"; readonly field: string; readonly value: unknown }
  /**
   * Decides `index`, or else the instance's index. The state machine executes the commands in index
   * order, and each result becomes the reply to the command's call.
   */
  | {
      readonly kind: "apply"
      readonly items: ReadonlyArray<BatchItem>
      readonly tentative?: boolean
      readonly checkpoint?: unknown
      readonly index?: number
    }
  /** Replies to `call` from the state machine's state, once `index` has been applied. */
  | ({ readonly kind: "read"; readonly query: unknown } & ReadOptions)
  | { readonly kind: "adoptCheckpoint"; readonly certificate: Certificate }
  | { readonly kind: "offer"; readonly snapshot: Snapshot }
  | ({ readonly kind: "fetch" } & FetchOptions)
  /** Durably finishes the instances below `index`, in a lane with `manualWatermark: true`. */
  | {
      readonly kind: "setLowWatermark"
      readonly lane: string
      readonly index: number
      readonly owner?: NodeId
    }
  | {
      readonly kind: "setTimer"
      readonly timer: string
      readonly ms: number
      readonly argument?: unknown
      /** @internal Names the instance of a subprotocol, each of which has its own timers. */
      readonly key?: ReadonlyArray<string>
    }
  | { readonly kind: "halt"; readonly reason: string }
  | { readonly kind: "countVotes"; readonly proof: SignedMessage | Certificate }
  | { readonly kind: "admit"; readonly request: SignedRequest }

/**
 * The result of a handler: a directive, or an array of steps. Return `[]` to do nothing, also
 * inside an array, as in `[forward.vote(vote), isNew ? persist.voted(vote) : []]`.
 *
 * The node validates the whole step before it executes any part, and treats an invalid step as if
 * the handler had thrown. It processes the step's messages first, so a directive that ends the
 * instance does not suppress them. A step that contains `wait` may otherwise only `forward` and
 * `start`, which have no effect when the handler repeats them.
 *
 * @example
 * ```ts
 * import type { Service, Step } from "quorate"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * type Context = Service.CallContext<Service.MethodsOf<ReliableBroadcast>, "broadcast">
 *
 * export const broadcast = ({ message, forward, fail }: Context): Step =>
 *   message.text === "" ? fail("invalid_argument", "missing text") : forward.echo(message)
 * ```
 */
export type Step = Directive | ReadonlyArray<Step>

/** Returns a step's directives in order. It does not check that they are directives. */
export const flattenStep = (
  step: unknown,
  into: Array<Directive> = []
): ReadonlyArray<Directive> => {
  // `Array.prototype.flat` is ten times slower, and this runs for every step.
  if (Array.isArray(step)) for (const part of step) flattenStep(part, into)
  else into.push(step as Directive)
  return into
}

export const isWait = (directive: unknown): boolean =>
  (directive as Directive | undefined)?.kind === "wait"

export const completesOwnCall = (directive: Directive): boolean =>
  (directive?.kind === "fail" && directive.call === undefined) ||
  (directive?.kind === "read" && directive.call === undefined) ||
  (directive?.kind === "reply" && directive.call === undefined && directive.tentative !== true)
