import type { DescMessage, MessageShape } from "@bufbuild/protobuf"
import * as Schema from "effect/Schema"
import { CODES, ERROR_CODES, type ErrorCode } from "../../base/errorCode.ts"
import { findDetails, joinHeaders, readStatus, toCode } from "../../wire/status.ts"
import { describeEffect, isRetryableFailure, tookEffect } from "../callOutcome.ts"
import type { FailedCall, MemberOutcome, TargetOutcome } from "../callTypes.ts"

// These bounds keep the message of an error that concerns many nodes on one short line.
const NODES_SHOWN_MAX = 16
const DETAIL_SHOWN_MAX = 200

const Code = Schema.Literals(CODES)
const Reason = Schema.Literals(Object.keys(ERROR_CODES) as ReadonlyArray<ErrorCode>)
const Headers = Schema.Record(Schema.String, Schema.String)
export const ErrorDetails = Schema.Array(
  Schema.Struct({ type: Schema.String, value: Schema.Uint8Array })
)
const Outcome: Schema.Codec<MemberOutcome> = Schema.Struct({
  node: Schema.Number,
  outcome: Schema.Literals(["replied", "pending", "failed", "disagreed"]),
  ran: Schema.Literals(["yes", "maybe", "no"]),
  code: Schema.optionalKey(Code),
  reason: Schema.optionalKey(Reason),
  detail: Schema.optionalKey(Schema.String)
})

/**
 * The error with which a client's call fails. It reports the outcome on every node that was called.
 * A failed call may still have taken effect, so check {@link tookEffect} before you retry a call
 * that is not idempotent.
 *
 * The class is also a `Schema`, so it can be encoded and decoded.
 *
 * @typeParam E the error type of the Effects of `Quorum.collect` and `Quorum.race`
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
export class CallError<out E = unknown> extends Schema.TaggedError<CallError>()("CallError", {
  /**
   * The Connect error code. If all failed nodes reported the same error, it is that error's code.
   * Otherwise it is one of the following:
   * - `unavailable`: the policy can no longer be satisfied.
   * - `deadline_exceeded`: the call timed out.
   * - `resource_exhausted`: the client has too many pending calls.
   * - `unknown`: the nodes no longer have a record of the call, which may have taken effect.
   * - `canceled`: the client was closed.
   * - `invalid_argument`: the call's arguments or options are invalid.
   * - `internal`: a policy or a codec threw an exception.
   */
  code: Code,
  /**
   * The precise reason for the code, such as `too_large` or `wrong_group`. It is `handler_failed`
   * if a handler or an interceptor chose the code.
   */
  reason: Reason,
  /** The method's full name, in the form `package.Service/Method`, or `Quorum.collect`. */
  method: Schema.String,
  /** The minimum number of replies that the policy requires. */
  needed: Schema.Number,
  /** The number of replies that counted toward a result. */
  received: Schema.Number,
  outcomes: Schema.Array(Outcome),
  /** A human-readable explanation, if there is one. With `handler_failed`, it is the handler's. */
  detail: Schema.optionalKey(Schema.String),
  /** The handler's encoded error details, if any. Read them with `findDetails`. */
  details: Schema.optionalKey(ErrorDetails),
  /** The handler's response headers, if any. The values of a repeated name are joined by ", ". */
  headers: Schema.optionalKey(Headers),
  /** The handler's response trailers, if any, in the same form as the headers. */
  trailers: Schema.optionalKey(Headers)
}) {
  /**
   * The outcome on each node that was called, including nodes that had not responded. With
   * `Quorum.collect`, `Quorum.race` and `ConnectQuorum`, a failed node's `error` is the original
   * error, which the schema does not encode.
   */
  declare readonly outcomes: ReadonlyArray<MemberOutcome & { readonly error?: E }>

  /**
   * Returns the handler's error details of one message type, decoded. If several nodes of a
   * Byzantine group were called, details are reported only if enough nodes to include a correct
   * node sent identical errors.
   */
  findDetails<Desc extends DescMessage>(desc: Desc): Array<MessageShape<Desc>> {
    return findDetails(this.details ?? [], desc)
  }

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
    return isRetryableFailure(
      this.reason,
      this.outcomes.map(({ reason }) => reason)
    )
  }

  /** A one-line summary with the code, the method and the outcomes on up to 16 nodes. */
  override get message(): string {
    const fallback = this.code === "deadline_exceeded" ? "timed out" : "call failed"
    // The list of nodes already shows a handler's text.
    const isListed = this.reason === "handler_failed" && this.outcomes.some((it) => it.reason)
    const cause = toSingleLine((isListed ? undefined : this.detail) ?? fallback)
    const nodes = listNodes(this.outcomes, formatOutcome)
    const list = nodes.length === 0 ? "no node was called" : nodes.join("; ")
    const effect = describeEffect(this.outcomes)
    const { received, needed } = this
    // With weights, learners or custom quorums, the number of replies alone does not decide.
    const progress = received < needed ? ` of ${needed} required` : ""
    const counts = nodes.length === 0 ? "" : ` (received ${received}${progress} replies)`
    return `[${this.code}] ${this.method}: ${cause}${counts}${effect}; ${list}`
  }
}

/** Converts a failed call from the terms of the wire protocol to those of applications. */
export const toCallError = (method: string, failure: Omit<FailedCall, "ok">): CallError => {
  const { code: reason, detail, status, needed, received } = failure
  const { details, headers, trailers } = readStatus(status)
  return new CallError({
    code: toCode(reason, status),
    reason,
    method,
    needed,
    received,
    outcomes: failure.outcomes.map(toMemberOutcome),
    ...(detail !== undefined && { detail }),
    ...(details.length > 0 && { details }),
    ...(headers.length > 0 && { headers: joinHeaders(headers) }),
    ...(trailers.length > 0 && { trailers: joinHeaders(trailers) })
  })
}

const toMemberOutcome = ({ code: reason, status, ...rest }: TargetOutcome): MemberOutcome =>
  reason === undefined ? rest : { ...rest, code: toCode(reason, status), reason }

const formatOutcome = ({ node, outcome, code, reason, detail }: MemberOutcome): string => {
  const name = reason === "handler_failed" ? code : reason
  const reasons = [name, detail === undefined ? undefined : toSingleLine(detail)].filter(
    (w) => w !== undefined
  )
  return `node ${node} ${outcome}${reasons.length === 0 ? "" : ` (${reasons.join(": ")})`}`
}

/** Formats the first entries of a list with one entry per node, and counts the omitted entries. */
const listNodes = <A>(
  entries: ReadonlyArray<A>,
  format: (entry: A) => string
): ReadonlyArray<string> => {
  const shown = entries.slice(0, NODES_SHOWN_MAX).map(format)
  const omitted = entries.length - shown.length
  return omitted > 0 ? [...shown, `and ${omitted} more`] : shown
}

/** Truncates a peer's untrusted string and replaces its line breaks and control characters. */
const toSingleLine = (text: string): string => {
  const truncated = text.length > DETAIL_SHOWN_MAX ? `${text.slice(0, DETAIL_SHOWN_MAX)}…` : text
  return truncated.replaceAll(/[\u0000-\u001f\u007f-\u009f\u2028\u2029]+/g, " ")
}
