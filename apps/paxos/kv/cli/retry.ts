/**
 * Retries for jobs that have no overall deadline, such as a backup over a slow link. Each call has
 * a timeout, which doubles after every transient failure.
 */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import type { CallError } from "quorate"
import type { CallOptions } from "../client.ts"
import { type AccessDeniedError, isTransient, REVISION_QUERY, read } from "../client.ts"
import type { CommandInit } from "../commands.ts"

/** The initial timeout is long because a call survives reconnects, whereas a retry starts over. */
const TIMEOUT_MS = 30_000
/** The longest deadline that a call may have. */
const TIMEOUT_MS_MAX = 3_600_000
/** Prevents a busy loop when calls fail immediately. */
const RETRY_MS = 1_000

/** Retries a call after transient errors. It must be idempotent, as it may run more than once. */
export const retryTransient = <A, R>(
  call: (options: CallOptions) => Effect.Effect<A, CallError | AccessDeniedError, R>,
  timeoutMs = TIMEOUT_MS
): Effect.Effect<A, CallError | AccessDeniedError, R> =>
  Effect.catchIf(call({ timeout: timeoutMs }), isTransient, ({ message }) =>
    Console.error(`retrying after error: ${message}`).pipe(
      Effect.andThen(Effect.sleep(RETRY_MS)),
      Effect.andThen(retryTransient(call, Math.min(2 * timeoutMs, TIMEOUT_MS_MAX)))
    )
  )

export const readWithRetry = (command: CommandInit) =>
  retryTransient((options) => read(command, options))

/** Fails if the group is unavailable, so that a job reports it up front instead of retrying. */
export const checkAvailable = read(REVISION_QUERY)
