/** `quorate-kv lock` and `hold`, which run a command while this process owns a key. */
import { spawn } from "node:child_process"
import { constants, hostname } from "node:os"
import { setTimeout as sleep } from "node:timers/promises"
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { NO_QUORUM_HINT, ReportedError } from "../../../../cli/shared/errors.ts"
import { parseSeconds, stringArgument, stringFlag } from "../../../../cli/shared/flags.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import { formatRevision, isTransient } from "../client.ts"
import { acquireKey, type KeyLostError, type KeyWriteError, withLock } from "../lock.ts"
import { formatEscaped, parseBytes } from "./encoding.ts"
import { explainNoQuorum, findNoQuorum } from "./noQuorum.ts"
import { formatOutcome, printResult } from "./results.ts"

const COMMAND = Argument.String("command").pipe(
  Argument.withDescription("The command to run and its arguments, after --"),
  Argument.atLeast(1)
)
const TTL = stringFlag("ttl", "DURATION", "How long the key outlives a crash of this process").pipe(
  Flag.withDefault("10s")
)

export const LOCK = Command.make(
  "lock",
  { name: stringArgument("name", "The name of the lock"), command: COMMAND, ttl: TTL },
  Effect.fnUntraced(function* ({ name, command, ttl }) {
    const seconds = yield* parseSeconds(ttl)
    const lock = {
      name: yield* parseBytes(name),
      owner: `${hostname()} ${process.pid}`,
      ttl: { seconds }
    }
    yield* withLock(lock, (lockKey) =>
      Effect.flatMap(formatEscaped(lockKey.key), (key) =>
        runChild(command, {
          QUORATE_FENCING_TOKEN: `${lockKey.revision}`,
          QUORATE_LOCK: `${key} ${formatRevision(lockKey)}`
        })
      )
    ).pipe(
      Effect.catchTags({
        KeyWriteError: reportWriteError,
        KeyLostError: ({ message }: KeyLostError) =>
          Console.error(`lock lost: ${message}`).pipe(Effect.andThen(new ReportedError()))
      })
    )
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "Acquire a distributed lock and run a command while holding it.",
    details: `The command receives a fencing token in QUORATE_FENCING_TOKEN. QUORATE_LOCK contains
the lock's key and revision, for use with txn --if-revision.`,
    examples: ["quorate-kv lock migration -- ./migrate.sh"]
  })
)

const RETRY_MS = 1_000

export const HOLD = Command.make(
  "hold",
  {
    key: stringArgument("key", "The key to hold"),
    value: stringArgument("value", "The value to write"),
    command: COMMAND,
    ttl: TTL
  },
  Effect.fnUntraced(function* ({ key, value, command, ttl }) {
    const owning = acquireKey(yield* parseBytes(key), yield* parseBytes(value), {
      seconds: yield* parseSeconds(ttl)
    })
    const held = Effect.scoped(Effect.flatMap(owning, ({ lost }) => lost)).pipe(
      Effect.tapError(() => warnIfNoQuorum),
      // The command may be healthy even though its key could not be renewed, so rewrite the key.
      Effect.retry({
        while: (error) => error._tag === "KeyLostError" || isTransient(error),
        schedule: Schedule.spaced(RETRY_MS)
      }),
      Effect.catchTag("KeyWriteError", reportWriteError)
    )
    yield* Effect.raceFirst(held, runChild(command))
  })
).pipe(
  withHelp({
    summary: "Run a command and keep a key in the store until the command exits.",
    examples: ["quorate-kv hold web/1 10.0.0.1:80 -- ./server"]
  })
)

const warnIfNoQuorum = Effect.flatMap(findNoQuorum, (problem) =>
  problem === undefined
    ? Effect.void
    : Console.error(`${problem}; retrying while the command runs; ${NO_QUORUM_HINT}`)
)

const reportWriteError = ({ result }: KeyWriteError) =>
  printResult(result, formatOutcome).pipe(Effect.andThen(new ReportedError()))

/** The shell's exit codes for a missing command and for a command that a signal terminated. */
const [EXIT_NOT_FOUND, EXIT_SIGNAL_BASE] = [127, 128]

/** Windows has no process groups. */
const HAS_PROCESS_GROUPS = process.platform !== "win32"
/** The grace period before SIGKILL. It is short because another client may now hold the lock. */
const TERM_TIMEOUT_MS = 3_000
/** How long to wait after SIGKILL, which a process blocked on disk I/O does not obey at once. */
const KILL_TIMEOUT_MS = 10_000
const POLL_MS = 20

/** Terminates a process group, which contains the command and all of its descendants. */
const killProcessGroup = async (leader: number, signal: NodeJS.Signals): Promise<void> => {
  const send = (sent: NodeJS.Signals | 0): boolean => {
    try {
      return process.kill(-leader, sent)
    } catch {
      return false
    }
  }
  const untilMs = performance.now() + TERM_TIMEOUT_MS
  send(signal)
  // The wait is bounded because nothing reaps zombies in a container without an init process.
  while (send(0) && performance.now() < untilMs + KILL_TIMEOUT_MS) {
    if (performance.now() > untilMs) send("SIGKILL")
    await sleep(POLL_MS)
  }
}

/**
 * Runs a command and propagates its exit code. On interruption, terminates the whole process group,
 * because killing only a shell would leave its children running.
 */
const runChild = (
  [file, ...args]: ReadonlyArray<string>,
  env: { readonly [name: string]: string } = {}
): Effect.Effect<void, ReportedError> =>
  Effect.callback((resume) => {
    const child = spawn(file!, args, {
      stdio: "inherit",
      env: { ...process.env, ...env },
      detached: HAS_PROCESS_GROUPS
    })
    const ended = new Promise<void>((end) => {
      child.once("error", ({ message }) => {
        console.error(`failed to run "${file}": ${message}`)
        process.exitCode = EXIT_NOT_FOUND
        end()
      })
      child.once("exit", (code, signal) => {
        process.exitCode = code ?? EXIT_SIGNAL_BASE + constants.signals[signal!]
        end()
      })
    })
    // A terminal signals only its foreground process group, so forward Ctrl-C to the command.
    let signal: NodeJS.Signals = "SIGTERM"
    process.prependOnceListener("SIGINT", () => (signal = "SIGINT"))
    ended.then(() => resume(Effect.void))
    return Effect.promise(async () => {
      if (HAS_PROCESS_GROUPS && child.pid !== undefined) await killProcessGroup(child.pid, signal)
      else child.kill(signal)
      await ended
    })
  })
