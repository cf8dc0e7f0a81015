/**
 * Errors that prevent a process from starting. Each message is one line for the operator, in the
 * form `location: reason; hint`. `runMain` prints it without a stack trace.
 */
import * as Schema from "effect/Schema"

const ERROR_FIELDS = {
  /** Where the problem is, such as a file, a key in that file, or a node. */
  location: Schema.String,
  /** What is wrong. */
  reason: Schema.String,
  /** How to fix the problem. */
  hint: Schema.String
}
type ErrorFields = Schema.Struct.Type<typeof ERROR_FIELDS>

/** Describes a problem without its hint, for a caller that has a better hint. */
export const formatCause = ({ location, reason }: ErrorFields): string => `${location}: ${reason}`
export const formatProblem = (problem: ErrorFields): string =>
  `${formatCause(problem)}; ${problem.hint}`

/** The error for a group configuration that is invalid or cannot be loaded. */
export class GroupConfigError extends Schema.TaggedError<GroupConfigError>()(
  "GroupConfigError",
  ERROR_FIELDS
) {
  /** A single line in the form `location: reason; hint`. */
  override get message(): string {
    return formatProblem(this)
  }
}
export const makeConfigError = (location: string, reason: string, hint: string): GroupConfigError =>
  new GroupConfigError({ location, reason, hint })

// The annotations keep the errors of nodes out of a client's bundle.
const REPLICA_ERROR_FIELDS = /* @__PURE__ */ (() => ({
  ...ERROR_FIELDS,
  /**
   * True if the node's data is corrupt, missing or stale. The node may have forgotten votes that it
   * sent, so it must be replaced instead of restarted.
   */
  dataLoss: Schema.optional(Schema.Boolean),
  /**
   * True if the node was removed from the group by a regular membership change. False if it was
   * excluded by disaster recovery (`quorate recover`).
   */
  removed: Schema.optional(Schema.Boolean)
}))()

/**
 * The error for a node that failed to start, had to halt, or could not perform a membership change.
 * If `dataLoss` is set, replace the node instead of restarting it.
 */
export class ReplicaError extends /* @__PURE__ */ Schema.TaggedError<ReplicaError>()(
  "ReplicaError",
  REPLICA_ERROR_FIELDS
) {
  /** A single line in the form `location: reason; hint`. */
  override get message(): string {
    return formatProblem(this)
  }
}

/**
 * The error for a data directory that cannot be used, for example because it is locked or corrupt.
 * The directory's contents are left unchanged.
 */
export class StorageError extends /* @__PURE__ */ Schema.TaggedError<StorageError>()(
  "StorageError",
  REPLICA_ERROR_FIELDS
) {
  /** A single line in the form `location: reason; hint`. */
  override get message(): string {
    return formatProblem(this)
  }
}

/** Whether a node failed because its data is corrupt, missing or stale. */
export const isDataLossError = (error: unknown): error is ReplicaError | StorageError =>
  (error instanceof ReplicaError || error instanceof StorageError) && error.dataLoss === true

/**
 * The error with which `Metrics.layerPrometheus` fails if its address is invalid or cannot be
 * bound, for example because the port is in use.
 */
export class MetricsError extends /* @__PURE__ */ Schema.TaggedError<MetricsError>()(
  "MetricsError",
  ERROR_FIELDS
) {
  /** A single line in the form `location: reason; hint`. */
  override get message(): string {
    return formatProblem(this)
  }
}

/** Formats a value as JSON for an error message, truncated after 60 characters. */
export const formatValue = (value: unknown): string => {
  let text: string
  try {
    text = JSON.stringify(value) ?? String(value)
  } catch {
    // `JSON.stringify` throws on a bigint or a circular reference.
    text = `a ${typeof value}`
  }
  return text.length <= 60 ? text : `${text.slice(0, 60)}…`
}

/** Returns true if a node has stopped because the group removed it, which is not a failure. */
export const isRemoval = (error: unknown): boolean =>
  error instanceof ReplicaError && error.removed === true
