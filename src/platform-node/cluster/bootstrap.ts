/**
 * Creates a new cluster.
 *
 * A node with an empty disk cannot tell whether its cluster is new, and any node that does not
 * respond may hold the data. A bootstrap therefore requires every node to be empty. A cluster that
 * has lost all its disks looks the same, so an operator must also request the bootstrap.
 *
 * Invariant: concurrent and interrupted attempts never create two clusters that both have a quorum.
 * Each node persists one key and founds at most one cluster with it, and the keys determine the
 * cluster. Two attempts can thus differ only if a node lost its disk between them. An attempt
 * collects the keys twice, which proves that all of its nodes were empty at the same time, so the
 * lost disk had not been part of any quorum.
 */
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { makeClusterId } from "./identity.ts"
import { listAddresses, type Peers } from "./peers.ts"

/**
 * Bootstraps the cluster if every node is empty and has the same template.
 * @returns the reason why it did not, or `undefined` on success
 */
export const bootstrap = async (
  peers: Peers,
  template: GroupConfig
): Promise<string | undefined> => {
  const addresses = listAddresses(template.nodes)
  const obstacle = findObstacle(peers, template, await peers.survey(addresses))
  if (obstacle !== undefined) return obstacle
  const prepare = { cluster: "", step: { case: "prepare", value: true } } as const
  const founders = await peers.survey(addresses, prepare)
  const confirmed = await peers.survey(addresses)
  const change = findObstacle(peers, template, founders) ?? findObstacle(peers, template, confirmed)
  if (change !== undefined) return change
  if (founders.some(({ key }, i) => key === "" || key !== confirmed[i]!.key))
    return "a node has lost its data directory during the bootstrap: try again"
  const nodes = template.nodes.map((node, i) => ({ ...node, key: founders[i]!.key }))
  const group = { ...template, nodes }
  const createdMs = Math.max(...founders.map(({ founder }) => founder!.preparedMs))
  // A founder that misses this announcement receives it from the others. See monitor.ts.
  const step = { case: "found", value: JSON.stringify(group) } as const
  await peers.send(makeClusterId(createdMs, group), addresses, step)
  return undefined
}

/** Describes the first node that prevents a bootstrap, if any does. */
const findObstacle = (
  peers: Peers,
  template: GroupConfig,
  statuses: ReadonlyArray<NodeStatus>
): string | undefined => {
  const conflict = findConflict(template, statuses)
  if (conflict !== undefined) return conflict
  const occupied = statuses.find(({ founder }) => founder === undefined)
  if (occupied !== undefined) {
    const data = occupied.cluster === "" ? "damaged data" : `data of cluster ${occupied.cluster}`
    const hint = "start that cluster's other nodes, or empty that node's volume to start afresh"
    return `${occupied.address} is not empty: it has ${data}; ${hint}`
  }
  const missing = template.nodes.find((node) => !statuses.some((it) => it.address === node.address))
  if (missing === undefined) return undefined
  const cause = peers.problems.get(missing.address)
  return `${missing.address} is not waiting to be bootstrapped (${cause}): start every node`
}

/** Describes the first empty node that would bootstrap a different group, if any would. */
export const findConflict = (
  template: GroupConfig,
  statuses: ReadonlyArray<NodeStatus>
): string | undefined => {
  const own = JSON.stringify(template)
  const other = statuses.find(({ founder }) => founder !== undefined && founder.template !== own)
  if (other === undefined) return undefined
  const problem = `${other.address} is waiting for ${other.founder!.template}, not for ${own}`
  return `configuration mismatch: ${problem}; give every node the same list of nodes and options`
}
