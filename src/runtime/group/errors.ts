/**
 * Errors that keep a program from starting. Each message is a line for the operator: the place, the
 * mistake and the remedy. `runMain` prints it without a stack.
 */
import * as Data from "effect/Data"

interface Line {
  readonly where: string
  readonly what: string
  readonly remedy: string
}
/** Describes a problem without its remedy, for a caller that knows a better remedy. */
export const causeOf = ({ where, what }: Line): string => `${where}: ${what}`
export const line = (problem: Line): string => `${causeOf(problem)}; ${problem.remedy}`

/** A group file or value that cannot be used. */
export class GroupInvalid extends Data.TaggedError("GroupInvalid")<Line> {
  override get message(): string {
    return line(this)
  }
}
export const groupInvalid = (where: string, what: string, remedy: string): GroupInvalid =>
  new GroupInvalid({ where, what, remedy })

interface NodeLine extends Line {
  /**
   * True if the node's data is corrupt, missing or stale. The node may have forgotten votes that it
   * sent, so it must be replaced instead of restarted.
   */
  readonly dataLoss?: boolean
  /** True if a regular membership change, and not disaster recovery, has removed the node. */
  readonly removed?: boolean
}

/** A node that cannot start, or had to stop. */
export class ReplicaFailed extends Data.TaggedError("ReplicaFailed")<NodeLine> {
  override get message(): string {
    return line(this)
  }
}

/** A data folder that cannot be used as it is. Nothing in it was changed. */
export class StoreInvalid extends Data.TaggedError("StoreInvalid")<NodeLine> {
  override get message(): string {
    return line(this)
  }
}

/** Whether a node failed because its data is corrupt, missing or stale. */
export const isNodeDataLoss = (error: unknown): error is ReplicaFailed | StoreInvalid =>
  (error instanceof ReplicaFailed || error instanceof StoreInvalid) && error.dataLoss === true

/** An endpoint for metrics that cannot listen. */
export class MetricsFailed extends Data.TaggedError("MetricsFailed")<Line> {
  override get message(): string {
    return line(this)
  }
}

/** A value as JSON, in at most 60 characters. */
export const shown = (value: unknown): string => {
  let text: string
  try {
    text = JSON.stringify(value) ?? String(value)
  } catch {
    // A bigint, or an object that contains itself.
    text = `a ${typeof value}`
  }
  return text.length <= 60 ? text : `${text.slice(0, 60)}…`
}
