import * as Data from "effect/Data"
import type { ErrorCode } from "../../base/errorCode.ts"
import { describeEffect, isRetryableFailure, tookEffect } from "../callOutcome.ts"
import type { MemberOutcome } from "../callTypes.ts"

/** The maximum number of nodes that {@link CallError.message} lists. `outcomes` is complete. */
const NODES_SHOWN_MAX = 16
const DETAIL_SHOWN_MAX = 200

/**
 * The error with which a client's call fails. It reports the outcome on every node that was called.
 * A failed call may still have taken effect, so check {@link tookEffect} before you retry a call
 * that is not idempotent.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { CallError } from "quorate"
 *
 * declare const call: Effect.Effect<string, CallError>
 *
 * // Retry only if the failure is transient and the call certainly had no effect.
 * export const safeRetry = Effect.retry(call, {
 *   times: 3,
 *   while: (error) => error.isRetryable && error.tookEffect === "no"
 * })
 * ```
 */
export class CallError extends Data.TaggedError("CallError")<{
  /**
   * The error code. If all failed nodes reported the same code, it is that code. Otherwise it is
   * one of the following:
   * - `unavailable`: the policy can no longer be satisfied.
   * - `deadline_exceeded`: the call timed out.
   * - `resource_exhausted`: the client has too many pending calls.
   * - `outcome_unknown`: the nodes no longer have a record of the call, which may have taken
   *   effect.
   * - `canceled`: the client was closed.
   * - `invalid_argument`: the call's arguments or options are invalid.
   * - `internal`: a policy or a codec threw an exception.
   */
  readonly code: ErrorCode
  /** The method's full name, in the form `package.Service/Method`. */
  readonly method: string
  /** The minimum number of replies that the policy requires. */
  readonly needed: number
  /** The number of replies that counted toward a result. */
  readonly received: number
  /** The outcome on each node that was called, including nodes that had not responded. */
  readonly outcomes: ReadonlyArray<MemberOutcome>
  /** A human-readable explanation of the code, if there is one. */
  readonly detail?: string
}> {
  /**
   * Whether the call took effect. `"no"` means that no node has executed the call and no node ever
   * will, so it is safe to retry. `"maybe"` means that a node may have executed the call or may
   * still execute it.
   */
  get tookEffect(): "maybe" | "no" {
    return tookEffect(this.outcomes)
  }

  /**
   * Whether the failure is transient, so that a new call may succeed. It is `false` if a handler
   * failed the call at any node, whatever the code. It does not say whether a retry is safe: unless
   * the method is idempotent, also check {@link tookEffect}.
   */
  get isRetryable(): boolean {
    return isRetryableFailure(this.code, this.outcomes)
  }

  /** A one-line summary with the code, the method and the outcomes on up to 16 nodes. */
  override get message(): string {
    const fallback = this.code === "deadline_exceeded" ? "timed out" : "call failed"
    const cause = toSingleLine(this.detail ?? fallback)
    const nodes = this.outcomes.slice(0, NODES_SHOWN_MAX).map(formatOutcome)
    const omitted = this.outcomes.length - nodes.length
    if (omitted > 0) nodes.push(`and ${omitted} more`)
    const list = nodes.length === 0 ? "no node was called" : nodes.join("; ")
    const effect = describeEffect(this.outcomes)
    const counts =
      nodes.length === 0 ? "" : ` (received ${this.received} of ${this.needed} required replies)`
    return `[${this.code}] ${this.method}: ${cause}${counts}${effect}; ${list}`
  }
}

const formatOutcome = ({ node, outcome, code, detail }: MemberOutcome): string => {
  const reasons = [code, detail === undefined ? undefined : toSingleLine(detail)].filter(
    (w) => w !== undefined
  )
  return `node ${node} ${outcome}${reasons.length === 0 ? "" : ` (${reasons.join(": ")})`}`
}

/** Truncates a peer's untrusted string and replaces its line breaks and control characters. */
const toSingleLine = (text: string): string => {
  const truncated = text.length > DETAIL_SHOWN_MAX ? `${text.slice(0, DETAIL_SHOWN_MAX)}…` : text
  return truncated.replaceAll(/[\u0000-\u001f\u007f-\u009f\u2028\u2029]+/g, " ")
}
