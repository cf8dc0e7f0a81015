import type { Code } from "../../../base/errorCode.ts"
import type { ErrorDetailInit } from "../../../wire/status.ts"

/**
 * Thrown by a state machine's `apply` or `read` to fail the call instead of halting the node.
 * `apply` must throw it deterministically, and before it modifies the state.
 */
export class OperationRejectedError extends Error {
  /** The name of the error class. */
  override readonly name = "OperationRejectedError"
  /** The Connect error code that the client receives. */
  readonly code: Code
  /** Up to 4 KiB of Protobuf messages, which the client reads with `findDetails`. */
  readonly details: ReadonlyArray<ErrorDetailInit>

  /** Creates a rejection. Its code is `invalid_argument` unless `options` sets another. */
  constructor(
    message?: string,
    options: { readonly code?: Code; readonly details?: ReadonlyArray<ErrorDetailInit> } = {}
  ) {
    super(message)
    this.code = options.code ?? "invalid_argument"
    this.details = options.details ?? []
  }
}
