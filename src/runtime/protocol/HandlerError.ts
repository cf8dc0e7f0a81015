import * as Data from "effect/Data"
import type { FailCode } from "../../base/errorCode.ts"

/**
 * The one error an entry handler's Effect may fail with. It is the call's final answer at this node
 * and travels: the client finds `code` and `detail` in `CallError.outcomes`. No client retries it
 * automatically, whatever its code.
 */
export class HandlerError extends Data.TaggedError("HandlerError")<{
  readonly code: FailCode
  readonly detail: string
}> {
  override get message(): string {
    return `[${this.code}] ${this.detail}`
  }
}
