/**
 * Adds and removes the members of a running cluster.
 *
 * A change is a configuration for the next epoch, which the members are asked for again and again.
 * The group decides on at most one for each epoch (src/server/membership), so every step can be
 * repeated, and no change undoes a concurrent one.
 *
 * An unresponsive member may be restarting, so it stays until an operator removes it or a joining
 * node replaces it.
 */
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { getFaultsMax } from "../../quorum/FaultModel.ts"
import {
  type ClusterView,
  countUntrusted,
  isQuorum,
  listAddresses,
  type MemberConfig,
  type Peers
} from "./peers.ts"

export const POLL_MS = 200
/** How long a member asks for a change after each request. */
export const CHANGE_HOLD_MS = 10_000
/** The smallest group that tolerates a Byzantine member. */
export const BYZANTINE_SIZE_MIN = 4

/** The cluster will never accept the change, so a retry is pointless. */
export class ChangeRefusedError extends Error {}
/** The group has decided on a concurrent change instead of this node's. The node may join again. */
export class JoinPreemptedError extends Error {}

/** Returns the configuration of the next epoch, with these members and the highest possible `f`. */
export const makeNextGroup = (
  group: GroupConfig,
  nodes: ReadonlyArray<MemberConfig>
): GroupConfig => ({
  ...group,
  nodes,
  f: getFaultsMax(group.faults, nodes.length),
  epoch: (group.epoch ?? 1) + 1
})

/** Returns a value of a field, provided that at least one correct member has reported any. */
const findReported = (
  { faults, nodes }: GroupConfig,
  statuses: ReadonlyArray<NodeStatus>,
  field: "error" | "fixedReason"
): string | undefined => {
  const values = statuses.map((it) => it[field]).filter((value) => value !== "")
  return values.length > countUntrusted(faults, nodes.length) ? values[0] : undefined
}

/** Returns why the cluster's protocols cannot change their members, if they cannot. */
export const findFixedReason = ({ active, statuses }: ClusterView): string | undefined => {
  const reason = findReported(active!.group, statuses, "fixedReason")
  return reason && `the membership is fixed: ${reason}`
}

/**
 * Asks the nodes at `addresses` for a change. Returns their view, and what the change waits for.
 */
export const requestChange = async (
  peers: Peers,
  cluster: string,
  addresses: ReadonlyArray<string>,
  next: GroupConfig
): Promise<{ readonly view: ClusterView; readonly obstacle: string }> => {
  const view = await peers.send(cluster, addresses, { case: "change", value: JSON.stringify(next) })
  const reported = view.active && findReported(view.active.group, view.statuses, "error")
  return { view, obstacle: reported ?? "too few members respond" }
}

/**
 * Returns the configuration in which a node replaces any member at its address.
 *
 * A replacement machine may have a new address, in which case the node's list no longer has the old
 * one. If there would be more members than addresses, the unlisted members are therefore dropped
 * too, unless one of them responds.
 *
 * @param addresses the addresses with which the node is configured
 */
export const planJoin = async (
  peers: Peers,
  { cluster, active }: ClusterView,
  node: MemberConfig,
  addresses: ReadonlyArray<string>
): Promise<GroupConfig> => {
  const others = active!.group.nodes.filter(({ address }) => address !== node.address)
  const listed = others.filter(({ address }) => addresses.includes(address))
  const unlisted = listAddresses(others.filter((it) => !listed.includes(it)))
  const hasNewAddress = others.length === active!.group.nodes.length
  const isReplacement =
    hasNewAddress &&
    others.length >= addresses.length &&
    (await peers.send(cluster, unlisted)).statuses.length === 0
  return makeNextGroup(active!.group, [...(isReplacement ? listed : others), node])
}

/**
 * Takes the next step toward a membership without some members. They may still be running, and must
 * keep running if the current epoch needs them for its quorum.
 *
 * @param view the cluster as its members report it
 * @param epochMin the epoch of a change that adds a leaving node, and may be about to be decided.
 * A change that keeps the members then competes with it, so that the outcome is known.
 * @returns what is still pending, or `undefined` once a quorum runs the new membership
 * @throws ChangeRefusedError
 */
export const stepRemoval = async (
  peers: Peers,
  view: ClusterView,
  isLeaving: (node: MemberConfig) => boolean,
  epochMin = 0
): Promise<string | undefined> => {
  const { cluster, statuses, active } = view
  if (active === undefined) return "too few members respond"
  const { group, number } = active
  const nodes = group.nodes.filter((node) => !isLeaving(node))
  if (nodes.length === group.nodes.length && number >= epochMin)
    return active.isEstablished ? undefined : `a quorum has yet to start epoch ${number}`
  const fixed = findFixedReason(view)
  if (fixed !== undefined) throw new ChangeRefusedError(fixed)
  const sizeMin = group.faults === "crash" ? 1 : BYZANTINE_SIZE_MIN
  if (nodes.length < sizeMin)
    throw new ChangeRefusedError(
      `too few members would remain: ${nodes.length} (a ${group.faults} group needs ${sizeMin})`
    )
  if (!view.hasQuorum || !isQuorum({ ...group, nodes }, statuses)) {
    const running = statuses.map(({ address }) => address).join(", ")
    return `no quorum before or after the removal: only ${running} responded; start more members`
  }
  const next = makeNextGroup(group, nodes)
  const { obstacle } = await requestChange(peers, cluster, listAddresses(group.nodes), next)
  return `epoch ${next.epoch} has yet to start: ${obstacle}`
}
