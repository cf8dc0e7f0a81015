/**
 * Simulates a group file as it is deployed. A configuration that is copied into a test by hand can
 * drift from the file, and the test then passes for a group that never runs.
 *
 * Invariant: the production parser reads the file, and the run uses the resulting quorum system and
 * limits as they are. Addresses, keys, access lists, the transport and the epoch number are
 * validated but not simulated.
 */
import { toHex } from "../../../base/bytes.ts"
import { sha256 } from "../../../base/sha256.ts"
import { type GroupConfig, GroupConfigError, parseGroup } from "../../../group/Group.ts"
import { readText } from "./files.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

export type GroupOptions = Pick<SimulateOptions, "group" | "nodes" | "model" | "f" | "links"> & {
  readonly durable: boolean
}

/**
 * Returns the options of `simulate` that a group file determines.
 * @param file the path of a group file, or its contents
 * @throws GroupConfigError if a node would reject the file for any reason other than missing keys
 */
export const loadGroupOptions = (file: string | GroupConfig): GroupOptions => {
  const where = typeof file === "string" ? file : "group"
  const config: GroupConfig = typeof file === "string" ? JSON.parse(readText(file)) : file
  const unchanged = parseGroup(config, where)
  const group =
    unchanged instanceof GroupConfigError ? parseGroup(withKeys(config), where) : unchanged
  if (group instanceof GroupConfigError) throw group
  const { system, faults: model, durable, security } = group
  const f = system.learners === undefined ? system.faults : undefined
  return { group, nodes: system.size, model, f, durable, links: { security } }
}

/** Adds placeholder keys if the file has none, as before `quorate keygen` has been run on it. */
const withKeys = (config: GroupConfig): GroupConfig => {
  if (!Array.isArray(config?.nodes) || config.nodes.some((node) => node?.key !== undefined))
    return config
  const nodes = config.nodes.map((node, i) => ({ ...node, key: toHex(sha256(Uint8Array.of(i))) }))
  return { ...config, nodes }
}
