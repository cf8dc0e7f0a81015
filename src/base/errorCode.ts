/**
 * All error codes, with the same numbers as the enum `quorate.v1.ErrorCode`. If `retry` is true,
 * the client retries the call until its deadline. Otherwise the code is the node's final response.
 *
 * Some codes concern a *session*, a numbered sequence of one client's calls, or an *epoch*, the
 * period during which a group has one particular membership.
 */
export const ERROR_CODES = {
  /** The handler rejected the request's contents. */
  invalid_argument: { number: 1, retry: false },
  not_found: { number: 2, retry: false },
  /** A different request used the same session and index, or a handler reported a conflict. */
  aborted: { number: 3, retry: false },
  unavailable: { number: 4, retry: false },
  internal: { number: 5, retry: false },
  /** A handler threw, so the node has stopped its part in the protocol run that serves the call. */
  handler_threw: { number: 6, retry: false },
  already_acknowledged: { number: 7, retry: false },
  session_expired: { number: 8, retry: false },
  unimplemented: { number: 9, retry: false },
  malformed: { number: 10, retry: false },
  too_large: { number: 11, retry: false },
  deadline_exceeded: { number: 12, retry: false },
  canceled: { number: 13, retry: false },
  outcome_unknown: { number: 14, retry: false },
  resource_exhausted: { number: 20, retry: true },
  too_early: { number: 21, retry: true },
  /** A different node handles this call. The reply identifies that node. */
  redirect: { number: 22, retry: true },
  /** The session has too many unacknowledged calls. The client must acknowledge older calls. */
  window_full: { number: 23, retry: true },
  /** The node is starting or shutting down, or the connection to the node is down. */
  not_ready: { number: 24, retry: true },
  wrong_group: { number: 30, retry: false },
  unsupported_version: { number: 31, retry: false },
  unauthenticated: { number: 32, retry: false },
  link_overrun: { number: 33, retry: true },
  replaced: { number: 34, retry: true },
  /** A member reconnected with a different data directory, so it has lost its write-ahead log. */
  wrong_store: { number: 35, retry: false },
  /** A frame was modified or injected in transit. The peer is not at fault. */
  integrity_failure: { number: 37, retry: true },
  /** The node will execute this call, but later calls belong to the next epoch. */
  epoch_closing: { number: 45, retry: true },
  /** The call's epoch has ended on this node, which will never execute the call. */
  epoch_ended: { number: 46, retry: false },
  /** The epoch has ended on this node, which has deleted the epoch's state. */
  epoch_gone: { number: 47, retry: false },
  /** The request lacks its client's signature, or contains an invalid proof. */
  bad_signature: { number: 50, retry: false }
} as const

/**
 * The reason why a call failed or a connection was closed. Handlers choose a {@link FailCode}, and
 * Quorate produces the other codes. The client automatically retries transient codes, such as
 * `redirect` and `not_ready`, until the call's deadline.
 */
export type ErrorCode = keyof typeof ERROR_CODES

/**
 * The error codes with which a handler may fail a call. The failure is final, so the client does
 * not retry it. To request a retry, return `refuse.overloaded()` or `refuse.redirect(node)`.
 */
export type FailCode = "invalid_argument" | "not_found" | "aborted" | "unavailable" | "internal"
const FAIL_CODES: ReadonlySet<ErrorCode> = new Set<FailCode>([
  "invalid_argument",
  "not_found",
  "aborted",
  "unavailable",
  "internal"
])
export const isFailCode = (code: ErrorCode): boolean => FAIL_CODES.has(code)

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
  if (isFailCode(code)) return "yes"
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
