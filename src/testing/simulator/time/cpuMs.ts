// biome-ignore-all lint/style/noRestrictedImports: the playground replaces this module
import { threadCpuUsage } from "node:process"

/**
 * The CPU time of this thread, for limits. The clock of a test stands still, and on a busy machine
 * a search would end too soon.
 */
export const getCpuMs = (): number => {
  const { user, system } = threadCpuUsage()
  return (user + system) / 1_000
}
