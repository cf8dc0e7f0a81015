import { isatty } from "node:tty"
import * as Effect from "effect/Effect"

/** All nodes share one SIGHUP listener, because Node.js warns about more than ten listeners. */
const reloadCallbacks = new Set<() => void>()
let hadTerminal = false
const handleSighup = (): void => {
  if (hadTerminal && !isatty(0)) process.kill(process.pid, "SIGTERM")
  else for (const reload of reloadCallbacks) reload()
}

/**
 * Calls `reload` on each SIGHUP instead of exiting. The process still terminates if the signal was
 * caused by its terminal closing.
 */
export const listenForSighup = (reload: () => void) =>
  Effect.acquireRelease(
    Effect.sync(() => {
      if (reloadCallbacks.size === 0) {
        hadTerminal = isatty(0)
        process.on("SIGHUP", handleSighup)
      }
      reloadCallbacks.add(reload)
    }),
    () =>
      Effect.sync(() => {
        reloadCallbacks.delete(reload)
        if (reloadCallbacks.size === 0) process.off("SIGHUP", handleSighup)
      })
  )
