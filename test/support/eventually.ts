import { vi } from "vitest"

/** The timeout is generous for the sake of slow machines. Only a failing test waits this long. */
const WAIT_MS_MAX = 120_000

/** Retries `check` until it neither throws nor returns false. On timeout, throws its last error. */
export const eventually = (check: () => unknown, intervalMs = 5): Promise<void> =>
  // biome-ignore lint/nursery/noJsRestrictedProperties: this is the one permitted use
  vi.waitFor(
    async () => {
      if ((await check()) === false) throw new Error(`it never became true: ${check}`)
    },
    { timeout: WAIT_MS_MAX, interval: intervalMs }
  )

/**
 * Options for a call that must succeed even on a busy machine. Generated clients read `timeout`.
 * Connect clients read `timeoutMs`.
 */
export const LONG_TIMEOUT = { timeout: 300_000, timeoutMs: 300_000 }
