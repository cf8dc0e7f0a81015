/** Converts the exit of a handler's Effect to an engine input, on real and simulated nodes. */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import { formatThrown, getErrorMessage } from "../base/errorMessage.ts"
import { isError } from "../base/realm.ts"
import { DIRECTIVES } from "../server/engine/handlers/directives.ts"
import type { EffectFailure, HandlerResult } from "../server/engine/types/protocol.ts"
import { HandlerError } from "./HandlerError.ts"

/**
 * Returns the Effect's result, a `fail` directive for a `HandlerError`, or an unexpected failure. A
 * defect takes precedence over a `HandlerError`, which would otherwise hide it from the log.
 */
export const toEffectOutcome = (
  exit: Exit.Exit<unknown, unknown>
): HandlerResult | EffectFailure => {
  if (Exit.isSuccess(exit)) return exit.value as HandlerResult
  const { cause } = exit
  const defects = cause.reasons.filter(Cause.isDieReason).map(({ defect }) => defect)
  const unexpected = defects.filter((defect) => !(defect instanceof HandlerError))
  const error = unexpected.length > 0 ? unexpected[0] : Cause.squash(cause)
  if (!(error instanceof HandlerError)) return { failure: describeError(error), cause }
  return { ...DIRECTIVES.fail(error.code, error.detail, error.details), cause }
}

/** Appends the error's causes, because a tagged error often has no message of its own. */
const describeError = (error: unknown, causesMax = 3): string => {
  const text = getErrorMessage(error) || formatThrown(error)
  if (!isError(error) || !isError(error.cause) || causesMax === 0) return text
  const cause = describeError(error.cause, causesMax - 1)
  return text.includes(cause) ? text : `${text}: ${cause}`
}

/** Reports the defect, if there is one, of an Effect whose outcome nobody awaits. */
export const reportDefect = (exit: Exit.Exit<unknown, unknown>, report: (error: Error) => void) => {
  if (Exit.isSuccess(exit)) return
  const { cause } = exit
  const reason = cause.reasons.find(Cause.isDieReason)
  if (reason !== undefined) report(new Error(getErrorMessage(reason.defect), { cause }))
}
