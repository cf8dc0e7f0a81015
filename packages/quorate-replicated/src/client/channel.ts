/** The interface between a remote client and its group, which each mode implements. */
import type { Change } from "../../../../gen/replicated/v1/clients_pb.ts"
import { type Failure, RejectedError } from "../errors.ts"

/** The latest committed entry of a group. */
export interface Location {
  readonly index: number
  /** The entry's position in the change feed. */
  readonly position: string
}

/** One attempt of a call. See `ClientCommand` in clients.proto. */
export interface Attempt {
  readonly id: string
  readonly idempotencyKey: string | undefined
  readonly name: string
  readonly input: Uint8Array
  readonly sinceIndex: number
  readonly isRetry: boolean
  readonly traceparent: string
}

/** The group's response to an attempt. `index` is the latest index that the response reveals. */
export type Reply = { readonly index?: number } & (
  | { readonly kind: "executed"; readonly result: Uint8Array }
  /** This attempt changed nothing, but the group would still execute another attempt. */
  | { readonly kind: "rejected"; readonly failure: Failure }
  /** This attempt changed nothing, because the history no longer reaches back to `sinceIndex`. */
  | { readonly kind: "expired" }
  /** This attempt changed nothing, and a later attempt may succeed. */
  | { readonly kind: "unavailable"; readonly problem: string }
)

/**
 * `locate` and `openFeed` throw `RejectedError` if the client is misconfigured, for example because
 * the group rejects its credential. After any other error, the caller should retry.
 */
export interface Channel {
  /** False if `locate` must succeed before the next attempt. */
  readonly isConnected: boolean
  /** Finds a working replica, and returns a location that covers every acknowledged command. */
  readonly locate: () => Promise<Location>
  /** Sends an attempt once. If the promise rejects, the attempt may be executed at any time. */
  readonly execute: (attempt: Attempt) => Promise<Reply>
  /** Streams the feed until `signal` aborts. Without a position, it starts with the state. */
  readonly openFeed: (after: string | undefined, signal: AbortSignal) => AsyncIterable<Change>
  readonly close: () => Promise<void>
}

/** The maximum time that a replica spends on one client request. */
export const ATTEMPT_TIMEOUT_MS = 3_000

/** @throws RejectedError if the client has reached a different service */
export const checkService = (actual: string, expected: string): void => {
  if (actual === expected) return
  const problem = `wrong service: the group runs "${actual}", not "${expected}"`
  throw new RejectedError(`${problem}; check "nodes"`, "failed_precondition")
}
