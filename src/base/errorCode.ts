/**
 * Connect's error codes, in the order of their numbers, which start at 1.
 * @source https://connectrpc.com/docs/protocol, "Error Codes"
 */
export const CODES = [
  "canceled",
  "unknown",
  "invalid_argument",
  "deadline_exceeded",
  "not_found",
  "already_exists",
  "permission_denied",
  "resource_exhausted",
  "failed_precondition",
  "aborted",
  "out_of_range",
  "unimplemented",
  "internal",
  "unavailable",
  "data_loss",
  "unauthenticated"
] as const

/** One of the 16 error codes that Connect and gRPC define, such as `"not_found"`. */
export type Code = (typeof CODES)[number]

/** The HTTP status with which Connect reports each code. */
export const HTTP_STATUS: { readonly [C in Code]: number } = {
  canceled: 499,
  unknown: 500,
  invalid_argument: 400,
  deadline_exceeded: 504,
  not_found: 404,
  already_exists: 409,
  permission_denied: 403,
  resource_exhausted: 429,
  failed_precondition: 400,
  aborted: 409,
  out_of_range: 400,
  unimplemented: 501,
  internal: 500,
  unavailable: 503,
  data_loss: 500,
  unauthenticated: 401
}

/**
 * The wire protocol's error codes, with the same numbers as the enum `quorate.v1.ErrorCode`. If
 * `retry` is true, the client retries the call until its deadline. Otherwise the code is the node's
 * final response. Applications see the Connect `code`, and the wire code as its *reason*.
 */
export const ERROR_CODES = {
  /** The client rejected the call's arguments or options. */
  invalid_argument: { number: 1, retry: false, code: "invalid_argument" },
  /**
   * A handler failed the call, and the reply's status contains the Connect code that it chose. All
   * such failures share this wire code, so a handler's choice can never cause a retry.
   */
  handler_failed: { number: 2, retry: false, code: "unknown" },
  /** A different request used the same session and index. */
  aborted: { number: 3, retry: false, code: "aborted" },
  unavailable: { number: 4, retry: false, code: "unavailable" },
  internal: { number: 5, retry: false, code: "internal" },
  /** A handler threw, so the node has stopped its part in the protocol run that serves the call. */
  handler_threw: { number: 6, retry: false, code: "internal" },
  already_acknowledged: { number: 7, retry: false, code: "failed_precondition" },
  session_expired: { number: 8, retry: false, code: "failed_precondition" },
  unimplemented: { number: 9, retry: false, code: "unimplemented" },
  malformed: { number: 10, retry: false, code: "invalid_argument" },
  too_large: { number: 11, retry: false, code: "resource_exhausted" },
  deadline_exceeded: { number: 12, retry: false, code: "deadline_exceeded" },
  canceled: { number: 13, retry: false, code: "canceled" },
  outcome_unknown: { number: 14, retry: false, code: "unknown" },
  resource_exhausted: { number: 20, retry: true, code: "resource_exhausted" },
  too_early: { number: 21, retry: true, code: "unavailable" },
  /** A different node handles this call. The reply identifies that node. */
  redirect: { number: 22, retry: true, code: "unavailable" },
  /** The session has too many unacknowledged calls. The client must acknowledge older calls. */
  window_full: { number: 23, retry: true, code: "resource_exhausted" },
  /** The node is starting or shutting down, or the connection to the node is down. */
  not_ready: { number: 24, retry: true, code: "unavailable" },
  wrong_group: { number: 30, retry: false, code: "failed_precondition" },
  unsupported_version: { number: 31, retry: false, code: "failed_precondition" },
  unauthenticated: { number: 32, retry: false, code: "unauthenticated" },
  link_overrun: { number: 33, retry: true, code: "unavailable" },
  replaced: { number: 34, retry: true, code: "unavailable" },
  /** A member reconnected with a different data directory, so it has lost its write-ahead log. */
  wrong_store: { number: 35, retry: false, code: "failed_precondition" },
  /** The sender's own write-ahead log lacks messages that the recipient has received. */
  stale_store: { number: 36, retry: false, code: "failed_precondition" },
  /** The node will execute this call, but later calls belong to the next epoch. */
  epoch_closing: { number: 45, retry: true, code: "unavailable" },
  /** The call's epoch has ended on this node, which will never execute the call. */
  epoch_ended: { number: 46, retry: false, code: "unavailable" },
  /** The epoch has ended on this node, which has deleted the epoch's state. */
  epoch_gone: { number: 47, retry: false, code: "unavailable" },
  /** The request lacks its client's signature, or contains an invalid proof. */
  bad_signature: { number: 50, retry: false, code: "unauthenticated" }
} as const

/**
 * The precise reason why a call failed or a connection was closed. It is `handler_failed` if a
 * handler failed the call, and Quorate produces the other reasons. The client automatically retries
 * transient reasons, such as `redirect` and `not_ready`, until the call's deadline.
 * @inline
 */
export type ErrorCode = keyof typeof ERROR_CODES

/** The codes which guarantee that the node did not execute the call. */
const NOT_RUN: ReadonlyArray<ErrorCode> = [
  "unimplemented",
  "too_early",
  "redirect",
  "window_full",
  "epoch_ended",
  "bad_signature"
]

/**
 * Whether a node executed a call. `"yes"` means that a handler replied to the call or failed it.
 * `"maybe"` means that the call may have executed or may still execute. `"no"` means that it has
 * not executed and never will.
 */
export type ExecutionStatus = "yes" | "maybe" | "no"

/**
 * Returns whether a node executed a request to which it responded with `code`. The result covers
 * only that request. If the client sent the same call before, an earlier request may have executed.
 */
export const getExecutionStatus = (code: ErrorCode): ExecutionStatus => {
  if (code === "handler_failed") return "yes"
  return NOT_RUN.includes(code) ? "no" : "maybe"
}

const byNumber = new Map<number, ErrorCode>(
  Object.entries(ERROR_CODES).map(([code, { number }]) => [number, code as ErrorCode])
)
export const toErrorNumber = (code: ErrorCode): number => ERROR_CODES[code].number
/** Returns `undefined` for a number that this version does not know. */
export const fromErrorNumber = (number: number): ErrorCode | undefined => byNumber.get(number)
/** Returns whether a client automatically retries an attempt that a node rejected with `code`. */
export const isRetryable = (code: ErrorCode): boolean => ERROR_CODES[code].retry
