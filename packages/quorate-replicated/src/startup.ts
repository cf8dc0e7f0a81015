/**
 * The waits inside `start()`.
 *
 * A replica may have to wait indefinitely for its peers, and from outside that looks like a hang.
 * Every wait therefore goes through {@link Startup.waitFor}, which reports what the replica is
 * waiting for and ends when the caller's `AbortSignal` aborts.
 */
import * as Context from "effect/Context"
import * as Logger from "effect/Logger"
import { REPORT_AFTER_MS } from "./internal/node.ts"

const REPORT_EVERY_MS = 30_000
/** The number of recent node warnings that a report includes as possible causes. */
const WARNINGS_MAX = 3

export class Startup {
  readonly signal: AbortSignal | undefined
  private readonly report: (line: string) => void
  private warnings: ReadonlyArray<string> = []

  constructor(report: (line: string) => void, signal?: AbortSignal) {
    this.report = report
    this.signal = signal
  }

  /** Retains the node's latest warnings, which often explain a wait: a wrong key, for example. */
  readonly logger = Logger.make(({ logLevel, message }) => {
    if (logLevel !== "Warn") return
    const line = String(message)
    this.warnings = [...this.warnings.filter((it) => it !== line), line].slice(-WARNINGS_MAX)
  })

  /**
   * Settles like `promise`, or rejects with the signal's reason. The caller must stop the
   * underlying work after a rejection.
   */
  async waitFor<A>(what: string, promise: Promise<A>): Promise<A> {
    const { signal } = this
    const { promise: result, resolve, reject } = Promise.withResolvers<A>()
    promise.then(resolve, reject)
    const abort = () => reject(signal!.reason)
    if (signal?.aborted) abort()
    signal?.addEventListener("abort", abort, { once: true })
    const report = (): void => {
      timer = setTimeout(report, REPORT_EVERY_MS)
      this.report([`startup is waiting for ${what}`, ...this.warnings].join("; "))
    }
    let timer = setTimeout(report, REPORT_AFTER_MS)
    try {
      return await result
    } finally {
      clearTimeout(timer)
      signal?.removeEventListener("abort", abort)
    }
  }
}

export const CurrentStartup = Context.Reference<Startup>("quorate-replicated/Startup", {
  defaultValue: () => new Startup(() => {})
})
