/**
 * Limits the CPU time of a command, which blocks the leader's event loop while it runs.
 *
 * A command is normally measured after it returns, which costs almost nothing. A command that may
 * never return runs under a watchdog instead, which can terminate it.
 *
 * Invariant: the limit counts only the command's own work. It is the same with and without the
 * watchdog, and it excludes the indexes that a new leader must build first.
 */
import { type Context, createContext, Script } from "node:vm"
import { RejectedError } from "./errors.ts"
import { isError } from "./internal/pure.ts"

/** Followers would elect a new leader if the leader were unresponsive for much longer. */
const COMMAND_MS_MAX = 300
/** A single replica cannot be deposed, so its commands may run for longer. */
const SINGLE_REPLICA_MS_MAX = 10_000
/**
 * The watchdog's initial timeout, in wall-clock time. It is slightly above the CPU limit, so on an
 * idle machine an endless command has exceeded that limit when the watchdog first fires.
 */
const WATCHDOG_MS = 350

/** A command exceeded its CPU time limit. */
export class CpuLimitError extends RejectedError {
  constructor(command: string, limitMs: number) {
    super(
      `command "${command}" exceeded its CPU time limit of ${limitMs} ms; ` +
        "split it into smaller commands",
      500
    )
  }
}

/** The most CPU time that {@link excludeFromLimit} can add to one execution of a command. */
const EXCLUDED_MS_MAX = 10_000
/** The excluded CPU time of the running command, and the start of any excluded work in progress. */
let excluded: { ms: number; sinceMs?: number | undefined } | undefined

/** The maximum error of {@link estimateCpuMs}. */
const ESTIMATE_MS_MAX = 1
let lastReading = { cpuMs: 0, atMs: Number.NEGATIVE_INFINITY }

/** Returns the thread's CPU time. It extrapolates from a recent reading to avoid a system call. */
const estimateCpuMs = (): number => {
  // Unlike `performance.now`, this clock keeps running under fake timers and in simulations.
  const atMs = 1_000 * process.uptime()
  const elapsedMs = atMs - lastReading.atMs
  if (elapsedMs < ESTIMATE_MS_MAX) return lastReading.cpuMs + elapsedMs
  const { user, system } = process.threadCpuUsage()
  lastReading = { cpuMs: (user + system) / 1_000, atMs }
  return lastReading.cpuMs
}

/** Runs work that fills a local cache, whose cost depends on the replica and not on the command. */
export const excludeFromLimit = <A>(work: () => A): A => {
  if (excluded === undefined || excluded.sinceMs !== undefined) return work()
  excluded.sinceMs = estimateCpuMs()
  try {
    return work()
  } finally {
    excluded.ms += estimateCpuMs() - excluded.sinceMs
    excluded.sinceMs = undefined
  }
}

const script = new Script("run()")
/**
 * The context through which the command is passed to the script. The script cannot read this
 * module's globals instead, because under Jest they are not those of the main context.
 */
let context: Context | undefined

/**
 * Runs a command, and throws {@link CpuLimitError} if it uses too much CPU time. A wall-clock limit
 * would reject short commands on a busy machine.
 * @param name the command's name, for the error message
 * @param run the command. On a busy machine, the watchdog can terminate it before it has used up
 * its CPU time. The command is then run again from the start, with twice the timeout.
 * @param mayBeEndless enables the watchdog, which costs a thread and up to a millisecond
 * @param isAlone returns whether the group has one replica. It is called only for slow commands.
 */
export const runWithCpuLimit = <A>(
  name: string,
  run: () => A,
  mayBeEndless: boolean,
  isAlone: () => boolean = () => false
): A => {
  for (let ms = WATCHDOG_MS; ; ms *= 2) {
    const startMs = estimateCpuMs()
    const own: NonNullable<typeof excluded> = { ms: 0 }
    let result: { readonly answer: A } | undefined
    let failure: { readonly error: unknown } | undefined
    try {
      excluded = own
      result = mayBeEndless ? runWithTimeout(ms, run) : { answer: run() }
    } catch (error) {
      // Rethrow only after checking the limit, which also applies to commands that throw.
      failure = { error }
    } finally {
      excluded = undefined
    }
    const endMs = estimateCpuMs()
    // The watchdog may have terminated the command during excluded work.
    const excludedMs = own.ms + endMs - (own.sinceMs ?? endMs)
    const usedMs = endMs - startMs - Math.min(excludedMs, EXCLUDED_MS_MAX)
    if (usedMs > COMMAND_MS_MAX) {
      const limitMs = isAlone() ? SINGLE_REPLICA_MS_MAX : COMMAND_MS_MAX
      if (usedMs > limitMs) throw new CpuLimitError(name, limitMs)
    }
    if (failure !== undefined) throw failure.error
    if (result !== undefined) return result.answer
  }
}

/** Returns `undefined` if the command was terminated after `ms` milliseconds. */
const runWithTimeout = <A>(ms: number, run: () => A): { readonly answer: A } | undefined => {
  context ??= createContext()
  context["run"] = run
  try {
    // Node.js can terminate synchronous code only if the code runs in a `vm` script.
    return { answer: script.runInContext(context, { timeout: ms }) }
  } catch (error) {
    if (!isError(error) || !("code" in error)) throw error
    if (error.code !== "ERR_SCRIPT_EXECUTION_TIMEOUT") throw error
    return undefined
  } finally {
    context["run"] = undefined
  }
}

/**
 * Enforces the limit at a leader, and decides which commands run under the watchdog.
 *
 * An endless command can block the leader of a healthy group, which the group tolerates. Later
 * leaders run every command under the watchdog until that replica responds again, so that retries
 * cannot block them too.
 */
export class CpuLimiter {
  /** False once every member has responded since this replica became the leader. */
  mayHaveBlockedPeer = true
  /** The names of the commands that have exceeded the limit at this replica. */
  private readonly offenders = new Set<string>()
  private readonly isAlone: () => boolean

  constructor(isAlone: () => boolean) {
    this.isAlone = isAlone
  }

  /** @param isRetry whether an earlier attempt of the call got no response */
  readonly run = <A>(name: string, run: () => A, isRetry: boolean): A => {
    const mayBeEndless = isRetry || this.mayHaveBlockedPeer || this.offenders.has(name)
    try {
      return runWithCpuLimit(name, run, mayBeEndless, this.isAlone)
    } catch (error) {
      if (error instanceof CpuLimitError) this.offenders.add(name)
      throw error
    }
  }
}
