import type { FailCode } from "../../base/errorCode.ts"
import type { Metadata } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../../wire/messages/signedMessage.ts"
import type { Snapshot, SnapshotMetadata } from "./snapshot.ts"

/**
 * Identifies a client's call across nodes. A message that carries a call to another node, such as a
 * proposal, includes it as a `quorate.v1.CallId`.
 */
export interface CallId {
  /** The session's 22 bytes. */
  readonly session: Uint8Array
  readonly index: number
  /** Local name of the entry method, e.g. "submit". */
  readonly method: string
}

export interface ApplyOptions {
  /**
   * The call that the result answers; default: the one that the command names in its field of type
   * `quorate.v1.CallId`. Encoded commands name none.
   */
  readonly call?: CallId | undefined
  /**
   * Runs the command before its index is decided, after all lower indexes have run. The node undoes
   * it where another command is decided. Reads, snapshots and the log do not contain it. The state
   * of the application must be a `Table`, or an object of tables.
   */
  readonly tentative?: boolean
  /**
   * Takes a snapshot of the state after this index, offers it to members that `fetch`, and runs the
   * hook `onSnapshotTaken`. Nodes that do so at the same index can agree on its digest.
   */
  readonly snapshot?: boolean
}
/** One command of a decided index: a batch has several. */
export interface BatchItem<Command = object> extends Pick<ApplyOptions, "call"> {
  /** The command, or its encoded bytes. Bytes that do not decode change nothing on any node. */
  readonly command: Command | Uint8Array
}
export interface ReadOptions {
  readonly call?: CallId
  readonly index?: number
}
export interface FetchOptions extends SnapshotMetadata {
  /** Members that offer the state. */
  readonly from: NodeId | ReadonlyArray<NodeId>
}

export type Target = "all" | "others" | NodeId | ReadonlyArray<NodeId>

/**
 * A request of a handler to its node: plain data, which a test can compare. `DIRECTIVES` and the
 * contexts of handlers say what each one does.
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
   * Sends `message` in the phase `method`. A node sends one message per (lane, index, phase,
   * round): a second one is dropped.
   */
  | {
      readonly kind: "forward"
      readonly method: string
      readonly message: object
      readonly to: Target
    }
  /**
   * Answers a call; without `call`, that of the instance. A tentative answer leaves the call open,
   * and the final one replaces it.
   */
  | {
      readonly kind: "reply"
      readonly method?: string
      readonly message: object
      /** Only for calls without phases. */
      readonly metadata?: Metadata
      readonly call?: CallId
      readonly tentative?: true
    }
  /**
   * Ends this attempt of the call, without an effect: a step with it has no other directive. The
   * client tries again, elsewhere or later.
   */
  | { readonly kind: "refuse"; readonly code: "redirect"; readonly node: NodeId }
  | { readonly kind: "refuse"; readonly code: "resource_exhausted" }
  | {
      readonly kind: "fail"
      readonly code: FailCode
      readonly detail: string
      readonly call?: CallId
    }
  /** Gives `record` to `evolve`, and logs it before any message of the step leaves. */
  | { readonly kind: "persist"; readonly record: object }
  /** Replaces a field of the volatile state. A restart resets the field to its initial value. */
  | { readonly kind: "update"; readonly field: string; readonly value: unknown }
  /**
   * Decides the index of the instance. The application runs the commands in the order of the lane,
   * and each result answers its call.
   */
  | {
      readonly kind: "apply"
      readonly items: ReadonlyArray<BatchItem>
      readonly tentative?: boolean
      readonly snapshot?: boolean
    }
  /** The application answers `call` from its state, once `index` is applied. */
  | ({ readonly kind: "read"; readonly query: unknown } & ReadOptions)
  | { readonly kind: "install"; readonly index: number; readonly bytes: Uint8Array }
  | { readonly kind: "offer"; readonly snapshot: Snapshot }
  | ({ readonly kind: "fetch" } & FetchOptions)
  /** Gives `message` to the node's own program, in no common order, and ends the instance. */
  | { readonly kind: "deliver"; readonly message: object }
  /** Finishes the instances below `index`, in a lane with `manualWatermark: true`. Logged. */
  | { readonly kind: "setLowWatermark"; readonly lane: string; readonly index: number }
  | {
      readonly kind: "setTimer"
      readonly timer: string
      readonly ms: number
      readonly argument?: unknown
    }
  | { readonly kind: "halt"; readonly reason: string }
  | { readonly kind: "countVotes"; readonly proof: SignedMessage | Certificate }
  | { readonly kind: "admit"; readonly request: SignedRequest }

/**
 * One directive, or several, in order. A phase that returns `wait` alone runs again once something
 * that it has read has changed. In a list `wait` does nothing.
 */
export type Step = Directive | ReadonlyArray<Directive>
