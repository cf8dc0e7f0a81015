/**
 * Calls of a job that takes as long as it needs, such as a backup over a slow line. Each call has a
 * deadline. One that got no answer is made again, with twice the time.
 */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import type { CallFailed } from "quorate"
import type { CallOptions } from "../../client.ts"
import { type Denied, isUnanswered, NOTHING, read } from "../client.ts"
import type { CommandInit } from "../commands.ts"

/** A call goes on over each new link. One that is made anew sends all of its bytes again. */
const CALL_MS = 30_000
/** The longest deadline that a call may have. */
const CALL_MS_MAX = 3_600_000
/** Some calls fail at once. */
const PAUSE_MS = 1_000

/** Makes a call until it is answered. It may run more than once, so that must do no harm. */
export const untilAnswered = <A, R>(
  call: (options: CallOptions) => Effect.Effect<A, CallFailed | Denied, R>,
  timeoutMs = CALL_MS
): Effect.Effect<A, CallFailed | Denied, R> =>
  Effect.catchIf(call({ timeoutMs }), isUnanswered, ({ message }) =>
    Console.error(`trying again: ${message}`).pipe(
      Effect.andThen(Effect.sleep(PAUSE_MS)),
      Effect.andThen(untilAnswered(call, Math.min(2 * timeoutMs, CALL_MS_MAX)))
    )
  )

export const patientRead = (command: CommandInit) =>
  untilAnswered((options) => read(command, options))

/** Fails if the group does not answer now: then a user wants to hear it, and no job begins. */
export const groupAnswers = read(NOTHING)
