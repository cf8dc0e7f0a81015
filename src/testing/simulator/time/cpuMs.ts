// biome-ignore-all lint/style/noRestrictedImports: the playground replaces this module
import { performance } from "node:perf_hooks"
import { threadCpuUsage } from "node:process"

/**
 * Returns this thread's CPU time, for enforcing time budgets. Effect's `Clock` is unsuitable,
 * because a test clock does not advance. Wall-clock time would end a search too early on a busy
 * machine.
 */
export const getCpuMs = (): number => {
  const { user, system } = threadCpuUsage()
  return (user + system) / 1_000
}

/** Returns the Unix time in milliseconds. A test's fake timers do not affect it. */
export const getWallMs = (): number => performance.timeOrigin + performance.now()
