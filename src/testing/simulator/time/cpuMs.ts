// biome-ignore-all lint/style/noRestrictedImports: the playground replaces this module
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
