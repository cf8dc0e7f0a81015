import { vi } from "vitest"

/** Only a failing test waits so long, so that no machine is too slow. */
const WAIT_MS_MAX = 120_000

/** Repeats `check` until it neither throws nor returns false. In the end it fails like `check`. */
export const eventually = (check: () => unknown, intervalMs = 5): Promise<void> =>
  // biome-ignore lint/nursery/noJsRestrictedProperties: this is the one permitted use
  vi.waitFor(
    async () => {
      if ((await check()) === false) throw new Error(`it never became true: ${check}`)
    },
    { timeout: WAIT_MS_MAX, interval: intervalMs }
  )

/** Options of a call that must succeed, also on a busy machine. */
export const LONG_TIMEOUT = { timeoutMs: 300_000 }
