/**
 * Retries for jobs that have no overall deadline, such as a long range over a slow link. Each call
 * has a timeout, which doubles after every transient failure.
 */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import { isTransient, REVISION_QUERY, read } from "../client.ts"
import type { CommandInit } from "../commands.ts"

/** The initial timeout is long because a call survives reconnects, whereas a retry starts over. */
const TIMEOUT_MS = 30_000
/** The longest deadline that a call may have. */
const TIMEOUT_MS_MAX = 3_600_000
/** Prevents a busy loop when calls fail immediately. */
const RETRY_MS = 1_000

/** Retries a read after transient errors. */
export const readWithRetry = (
  command: CommandInit,
  timeoutMs = TIMEOUT_MS
): ReturnType<typeof read> =>
  Effect.catchIf(read(command, { timeout: timeoutMs }), isTransient, ({ message }) =>
    Console.error(`retrying after error: ${message}`).pipe(
      Effect.andThen(Effect.sleep(RETRY_MS)),
      Effect.andThen(readWithRetry(command, Math.min(2 * timeoutMs, TIMEOUT_MS_MAX)))
    )
  )

/** Fails if the group is unavailable, so that a job reports it up front instead of retrying. */
export const checkAvailable = read(REVISION_QUERY)
