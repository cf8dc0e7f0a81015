/** Changes the members of a group as its operators would, by replacing the group file. */
import { readFileSync, renameSync, writeFileSync } from "node:fs"
import type { GroupConfig } from "quorate"
import type { Process } from "../core/process.ts"

type Nodes = GroupConfig["nodes"]

/**
 * Writes the next epoch's group file, and waits until that epoch is active.
 * @param getNode starts the new or moved node, or else returns a node that stays
 */
export const changeMembers = async (
  groupFile: string,
  change: (nodes: Nodes) => Nodes,
  getNode: () => Process | Promise<Process>
): Promise<void> => {
  const group: GroupConfig = JSON.parse(readFileSync(groupFile, "utf8"))
  const epoch = (group.epoch ?? 1) + 1
  writeFileSync(
    `${groupFile}.next`,
    JSON.stringify({ ...group, epoch, nodes: change(group.nodes) })
  )
  renameSync(`${groupFile}.next`, groupFile)
  const node = await getNode()
  const line = `epoch ${epoch} is active`
  if (!node.output.includes(line)) await node.waitForOutput(new RegExp(line))
}
