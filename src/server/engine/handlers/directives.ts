/** The functions with which handlers create directives, and the errors for invalid directives. */
import { NO_BYTES } from "../../../base/bytes.ts"
import { CODES, type Code } from "../../../base/errorCode.ts"
import type { Limits } from "../../../base/limits.ts"
import { METADATA_BYTES_MAX } from "../../../base/metadata.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { truncateUtf8 } from "../../../base/utf8.ts"
import { DETAIL_BYTES_MAX } from "../../../wire/envelope.ts"
import type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../../../wire/messages/signedMessage.ts"
import { type ErrorDetailInit, encodeDetail, encodeStatus } from "../../../wire/status.ts"
import { TURN_END } from "../timers.ts"
import {
  type ApplyOptions,
  type BatchItem,
  type CallId,
  type Directive,
  type FetchOptions,
  isWait,
  type ReadOptions,
  type Target
} from "../types/directive.ts"
import type { RecordCases } from "../types/protocol.ts"
import type { FinalReply } from "../types/reply.ts"
import type { Snapshot } from "../types/snapshot.ts"
import { isPlainObject } from "../voting/waits.ts"

/** The directive constructors that are the same for every method. */
export const DIRECTIVES = {
  /**
   * Takes no action yet. A client's call stays pending, and a phase handler runs again when
   * something that it read has changed. In an array, only `forward` and `start` may accompany it.
   */
  wait: /* @__PURE__ */ Object.freeze({ kind: "wait" }) as Directive,
  /**
   * Takes no action, and counts the message in the metric `quorate_node_dropped_total` as
   * `ignored: REASON`. Unlike `wait`, it does not run the handler again.
   *
   * @param reason a fixed phrase. A node tracks 64 distinct reasons of up to 100 characters, and
   * counts the rest as `ignored`.
   */
  ignore: (reason: string): Directive => ({ kind: "ignore", reason }),
  /**
   * Logs the warning `EVENT: DETAIL`, at most once a minute for each event and peer, and counts it
   * in `quorate_node_events_total`. It does not change the state of the node.
   *
   * @param event A fixed phrase that operators can search for, such as "view change". A node counts
   * 64 distinct events, and the rest as `other`.
   * @param options.peer The member that the event concerns.
   */
  report: (event: string, detail: string, options?: { readonly peer?: NodeId }): Directive => ({
    kind: "report",
    event,
    detail,
    ...options
  }),
  /**
   * Fails the call on this node. The failure is final, so the client does not retry it, whatever
   * the code. To request a retry, use `refuse`. If the call's own handler fails a call that has
   * phases, the node only abstains: it still runs the phases if the other members vote.
   *
   * @param code any of Connect's error codes
   * @param detail a human-readable explanation. Beyond 512 bytes, it is truncated and ends in "…".
   * @param details up to 4 KiB of Protobuf messages that describe the error to programs, each in
   * the form `{ desc, value }`. The client reads them with `findDetails`.
   */
  fail: (code: Code, detail: string, details?: ReadonlyArray<ErrorDetailInit>): Directive => ({
    kind: "fail",
    code,
    detail,
    ...(details !== undefined && details.length > 0 && { details: details.map(encodeDetail) })
  }),
  /**
   * Fails a pending call on this node with the code `invalid_argument`, without deciding it. Use it
   * in a lane, where a handler has no call of its own.
   *
   * @param detail a human-readable explanation
   */
  reject: (call: CallId, detail: string): Directive => ({
    kind: "fail",
    code: "invalid_argument",
    detail,
    call
  }),
  /**
   * Rejects this attempt but not the call. The client retries with backoff until its deadline, and
   * the handler then runs again. Clients assume that a refused attempt had no effect, so `refuse`
   * cannot be combined with other directives.
   */
  refuse: /* @__PURE__ */ Object.freeze({
    /** Directs the client to another member, typically the leader. */
    redirect: (node: NodeId): Directive => ({ kind: "refuse", code: "redirect", node }),
    /** Applies backpressure: the client receives `resource_exhausted` and retries later. */
    overloaded: (): Directive => ({ kind: "refuse", code: "resource_exhausted" })
  }),
  persist: (record: object): Directive => ({ kind: "persist", record }),
  apply: (
    command: object | ReadonlyArray<BatchItem>,
    options?: ApplyOptions<unknown>
  ): Directive => ({
    kind: "apply",
    items: Array.isArray(command) ? command : [{ command, call: options?.call }],
    ...(options?.tentative && { tentative: true }),
    ...((options?.checkpoint ?? false) !== false && { checkpoint: options?.checkpoint }),
    ...(options?.index !== undefined && { index: options.index })
  }),
  read: (query: unknown, options?: ReadOptions): Directive => ({
    kind: "read",
    query,
    ...options
  }),
  adoptCheckpoint: (certificate: Certificate): Directive => ({
    kind: "adoptCheckpoint",
    certificate
  }),
  /**
   * Makes a snapshot available for state transfer. Send its `index`, `digest` and `length` to the
   * members that should `fetch` it. The newest offer stays available, and an older offer expires
   * after a minute without requests.
   */
  offer: (snapshot: Snapshot): Directive => ({ kind: "offer", snapshot }),
  /**
   * Starts a state transfer: downloads a snapshot from the members in `from`, verifies it against
   * `digest` and installs it. The `onSnapshotInstalled` hook runs on success, and `onLagging` runs
   * if no member supplies the snapshot. In a Byzantine group, trust a digest only if it comes with
   * a certificate or from a `oneCorrect` quorum.
   *
   * While a transfer is running, another `fetch` with the same digest adds sources, and a `fetch`
   * with a different digest is ignored. A transfer does not survive a restart.
   */
  fetch: ({ index, digest, length, from }: FetchOptions): Directive => ({
    kind: "fetch",
    index,
    digest,
    length,
    from
  }),
  /**
   * Shuts the node down with an error. Return it only if continuing would be unsafe, and never on
   * evidence that faulty nodes could forge.
   */
  halt: (reason: string): Directive => ({ kind: "halt", reason }),
  setLowWatermark: (lane: string, index: number, owner?: NodeId): Directive => ({
    kind: "setLowWatermark",
    lane,
    index,
    ...(owner !== undefined && { owner })
  }),
  setTimer: (timer: string, ms: number, argument?: unknown): Directive => ({
    kind: "setTimer",
    timer,
    ms,
    ...(argument !== undefined && { argument })
  }),
  countVotes: (proof: SignedMessage | Certificate): Directive => ({ kind: "countVotes", proof }),
  admit: (request: SignedRequest): Directive => ({ kind: "admit", request })
} as const
export type Directives = typeof DIRECTIVES

/** The key of a record that replaces one field of the durable state. */
export const FIELD = "~field"

/** Returns `persist`, which has a function for each durable field and each case of the record. */
export const makePersist = (cases: RecordCases | undefined, durable: unknown): object => {
  const { persist } = DIRECTIVES
  const functions = cases ? {} : (record: object) => persist(record)
  // A field can have the name of a function's read-only property, such as `length`.
  const define = (name: string, toRecord: (value: unknown) => object) =>
    Object.defineProperty(functions, name, {
      value: (value: unknown) => persist(toRecord(value)),
      configurable: true,
      enumerable: true
    })
  if (isPlainObject(durable))
    for (const name of Object.keys(durable)) define(name, (value) => ({ [FIELD]: [name, value] }))
  for (const name of cases?.names ?? [])
    define(name, (value) => ({ [cases!.oneof]: { case: name, value } }))
  return functions
}

/** Returns the functions of `update`, such as `update.role(...)`: one for each volatile field. */
export const makeUpdateFields = (fields: ReadonlyArray<string>): object =>
  Object.fromEntries(
    fields.map((field) => [
      field,
      (value: unknown): Directive => ({ kind: "update", field, value })
    ])
  )

/** Returns the functions of `forward`, such as `forward.echo(...)`: one per permitted phase. */
export const makeForward = (names: ReadonlyArray<string>): object =>
  Object.fromEntries(
    names.map((method) => [
      method,
      (message: object, options?: { readonly to?: Target }): Directive => ({
        kind: "forward",
        method,
        message,
        to: options?.to ?? "all"
      })
    ])
  )

const makeMethodReply = (method: string): object => {
  const reply =
    (flags: { readonly tentative?: true }) =>
    (message: object, options?: { readonly call?: CallId }): Directive => ({
      kind: "reply",
      method,
      message,
      ...options,
      ...flags
    })
  return Object.assign(reply({}), { tentative: reply({ tentative: true }) })
}

/** Returns `reply(...)` for a single method, or an object such as `reply.put(...)` for several. */
export const makeReply = (names: ReadonlyArray<string>): unknown => {
  const [only] = names
  return names.length === 1 && only !== undefined
    ? makeMethodReply(only)
    : Object.fromEntries(names.map((name) => [name, makeMethodReply(name)]))
}

/** Thrown for a step that cannot be executed. It is treated as if the handler had thrown. */
export class InvalidStepError extends Error {
  override readonly name = "InvalidStepError"
}

/** Thrown for a message beyond a lane's window. If a request caused it, the client retries. */
export class LaneFullError extends InvalidStepError {}

/** @throws InvalidStepError if the body exceeds `bodyBytesMax` */
export const checkBodySize = (
  { limits }: { readonly limits: Limits },
  body: Uint8Array
): Uint8Array => {
  if (body.length <= limits.bodyBytesMax) return body
  throw makeTooLargeError(limits, body.length)
}
export const makeTooLargeError = ({ bodyBytesMax }: Limits, bytes: number): InvalidStepError =>
  new InvalidStepError(`sent a message that is too large: ${bytes} bytes (limit: ${bodyBytesMax})`)

/** @throws InvalidStepError if a handler that waits would repeat an action on each run */
export const checkWait = (list: ReadonlyArray<Directive>): void => {
  const repeated = list.some(isWait) ? list.find((it) => !isRepeatable(it)) : undefined
  if (repeated !== undefined) {
    throw new InvalidStepError(
      `combined wait with ${repeated.kind}, which only forward and start may accompany; ` +
        "to do nothing, use [] instead of wait"
    )
  }
}

/** `start` is a message to this node. A subprotocol schedules its hook whenever a handler runs. */
const isRepeatable = (directive: Directive): boolean =>
  isWait(directive) ||
  directive?.kind === "forward" ||
  (directive?.kind === "setTimer" && directive.timer.endsWith(TURN_END))

/** How a handler or a state machine fails a call. */
export interface Failure {
  readonly code: Code
  readonly detail: string
  readonly details?: ReadonlyArray<ErrorDetailInit> | undefined
}

/** @throws InvalidStepError if the failure is invalid or too large */
export const toFailureReply = ({ code, detail, details = [] }: Failure): FinalReply => {
  if (!CODES.includes(code))
    throw new InvalidStepError(`failed the call with invalid error code "${code}"`)
  if (typeof detail !== "string")
    throw new InvalidStepError("failed the call with a non-string detail")
  const status = encodeStatus({ code, details: details.map(encodeDetail) })
  if (status.length > METADATA_BYTES_MAX) {
    throw new InvalidStepError(
      `failed the call with error details that are too large: ${status.length} bytes ` +
        `(limit: ${METADATA_BYTES_MAX})`
    )
  }
  const text = truncateUtf8(detail, DETAIL_BYTES_MAX)
  return { code: "handler_failed", detail: text, status, body: NO_BYTES }
}

/** Returns an error that describes why an Effect failed, or `undefined` if it succeeded. */
export const getFailure = (result: unknown): Error | undefined =>
  typeof result === "object" && result !== null && "failure" in result
    ? new Error(String(result.failure), "cause" in result ? { cause: result.cause } : {})
    : undefined
