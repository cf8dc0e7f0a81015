import * as Schema from "effect/Schema"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { listNodes, toSingleLine } from "./errorText.ts"

/**
 * The error with which `Quorum.collect` and `Quorum.race` fail as soon as their policy can no
 * longer be satisfied. The Effects that succeeded or were still running may have taken effect.
 *
 * The class is also a Schema, which encodes each Effect's error as `Schema.Defect` does: an `Error`
 * keeps only its name, message and cause.
 *
 * @typeParam E the error type of the Effects
 */
export class NoQuorumError<out E = unknown> extends Schema.TaggedError<NoQuorumError>()(
  "NoQuorumError",
  {
    /** The minimum number of results that the policy requires. */
    needed: Schema.Int,
    /** The number of results that counted toward the policy. */
    received: Schema.Int,
    failures: Schema.Array(Schema.Struct({ from: Schema.Int, error: Schema.Defect() })),
    /** The IDs of the Effects that had not finished, in ascending order. */
    pending: Schema.Array(Schema.Int)
  }
) {
  /** The ID and the error of each Effect that failed, sorted by ID. */
  declare readonly failures: ReadonlyArray<{ readonly from: NodeId; readonly error: E }>

  /** A one-line summary with the counts and up to 16 of the errors. */
  override get message(): string {
    const summary = `no quorum: received ${this.received} of ${this.needed} required replies`
    const failures = listNodes(
      this.failures,
      ({ from, error }) => `node ${from} failed (${toSingleLine(getErrorMessage(error))})`
    )
    return [summary, ...failures].join("; ")
  }
}
