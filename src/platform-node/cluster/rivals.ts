/**
 * Keeps two clusters from serving at the same addresses.
 *
 * Volumes that are left over from an earlier installation can form a quorum of their own. Two
 * clusters are *rivals* if one of them runs at the address of the other's member.
 *
 * Invariants:
 * - A cluster that is serving never yields, so no foreign volume can stop it.
 * - A node does not start beside a rival that is serving. If both are starting, the newer one wins.
 * - A small cluster does not start merely because it is quicker than a larger one at its addresses.
 * - A node that has yielded remembers it, and does not take over while its rival is merely down.
 */
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../group/Group.ts"
import type { MemberIdentity, Rival } from "./identity.ts"
import { isServing, listAddresses, type Peers } from "./peers.ts"

interface Survey {
  readonly addresses: ReadonlyArray<string>
  /** The responses from `addresses`, which include the member's own. */
  readonly statuses: ReadonlyArray<NodeStatus>
}

/**
 * Returns the cluster to which a starting member must yield, if there is one.
 *
 * @param group the newest membership of the member's cluster that it knows
 */
export const findRival = (
  peers: Peers,
  { cluster, rival }: MemberIdentity,
  group: GroupConfig,
  { addresses, statuses }: Survey
): Rival | undefined => {
  if (!group.durable || isServing(peers.view(cluster, statuses))) return undefined
  const own = listAddresses(group.nodes)
  const running = peers.listRunning(statuses).find((other) => {
    const overlaps = other.active!.group.nodes.some(({ address }) => own.includes(address))
    return other.cluster !== cluster && overlaps && (isServing(other) || other.cluster > cluster)
  })
  if (running !== undefined)
    return { cluster: running.cluster, addresses: running.statuses.map(({ address }) => address) }
  const mayRemain = (address: string) =>
    addresses.includes(address) &&
    !statuses.some((it) => it.address === address && it.cluster !== rival!.cluster)
  return rival?.addresses.some(mayRemain) ? rival : undefined
}

/**
 * Explains why a starting member must wait for a rival that has no quorum yet, if it must.
 *
 * A foreign volume can be a quorum by itself, and would win any race with a larger cluster. A
 * member that sees another cluster's data therefore needs a majority of the addresses on its side.
 * So does a small cluster whose list has grown, because the new addresses may still be starting.
 * A cluster whose members have most of the addresses ignores a smaller one at the other addresses.
 */
export const describeContest = (
  peers: Peers,
  member: MemberIdentity,
  group: GroupConfig,
  { addresses, statuses }: Survey
): string | undefined => {
  const { cluster, addresses: known = addresses } = member
  if (isServing(peers.view(cluster, statuses))) return undefined
  const isMinority = (count: number): boolean => 2 * count <= addresses.length
  const own = listAddresses(group.nodes)
  const foreign = statuses.filter(
    (it) => it.cluster !== "" && it.cluster !== cluster && it.yieldedTo !== cluster
  )
  const isContested = foreign.some((it) => own.includes(it.address) || it.size >= own.length)
  if (!isMinority(own.length) && !isContested) return undefined
  if (!isMinority(statuses.length - foreign.length)) return undefined
  if (foreign.length > 0)
    return (
      `may belong to another cluster: it holds ${cluster}, unlike ` +
      `${foreign.map(({ address }) => address).join(", ")}; start all nodes, or decide ` +
      "which cluster should run here and give the other's nodes empty directories"
    )
  const hasGrown = addresses.some((address) => !known.includes(address))
  if (!hasGrown) return undefined
  return `holds ${cluster}, whose list of nodes has grown: start the new nodes`
}

export const describeRival = (path: string, own: MemberIdentity, rival: Rival): string =>
  `data directory ${path} belongs to another cluster: it holds ${own.cluster}, but ` +
  `${rival.cluster} was running first at ${rival.addresses.join(", ")}; decide which of the two ` +
  "should run here, and give the other's nodes empty directories"

/** A starting node has found a rival. */
export class RivalError extends Error {}
