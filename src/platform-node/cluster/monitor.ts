/**
 * Asks the addresses to which a running member has no link what is there instead.
 *
 * A link detects only that a peer has the wrong key. The peer's status shows why, so that a warning
 * can name the cause. A healthy cluster has all its links, and the monitor then makes no calls.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import { ReplicaError } from "../../group/errors.ts"
import type { GroupConfig } from "../../group/Group.ts"
import type { EpochInfo } from "../../runtime/host/Reconfigurator.ts"
import { makeNextGroup, requestChange } from "./changes.ts"
import type { MemberIdentity } from "./identity.ts"
import { getQuorumSize, isStatusOf, listAddresses, type Peers } from "./peers.ts"
import { describeRival, findRival, RivalError } from "./rivals.ts"
import type { ClusterSettings } from "./settings.ts"

const MONITOR_MS = 1_000

interface MonitoredMember {
  readonly settings: ClusterSettings
  readonly identity: MemberIdentity
  readonly peers: Peers
  /** The newest epoch that the node knows, or else the epoch that it is joining. */
  readonly epoch: Pick<EpochInfo, "group" | "connected" | "seen">
  readonly isStarting: boolean
  readonly hasAbandonedChange: boolean
  readonly ask: (next: GroupConfig) => unknown
}

/** @throws as {@link checkPeers} does, or the signal's reason */
export const monitor = async (member: MonitoredMember, signal: AbortSignal): Promise<never> => {
  for (; ; await sleep(MONITOR_MS, undefined, { signal, ref: false })) {
    await checkPeers(member)
    if (member.hasAbandonedChange) await keepMembers(member)
  }
}

/** An abandoned change can still be decided, until the cluster has decided on another. */
const keepMembers = ({ peers, identity, epoch: { group } }: MonitoredMember) =>
  requestChange(
    peers,
    identity.cluster,
    listAddresses(group.nodes),
    makeNextGroup(group, group.nodes)
  )

/**
 * @returns whether the cluster runs a later epoch than the member
 * @throws RivalError while the member is starting, and ReplicaError if it can never catch up
 */
export const checkPeers = async (member: MonitoredMember): Promise<boolean> => {
  const { settings, identity, peers, epoch, isStarting } = member
  const { group, connected } = epoch
  const linked = group.nodes.filter(({ id }) => id === identity.id || connected.includes(id))
  const isCutOff = linked.length < getQuorumSize(group)
  const addresses = listAddresses([...group.nodes, ...settings.template.nodes]).filter(
    (address) => isStarting || isCutOff || !listAddresses(linked).includes(address)
  )
  const statuses = await peers.survey(addresses)
  const view = peers.view(identity.cluster, statuses, group.nodes.length)
  if (member.isStarting) {
    const rival = findRival(peers, identity, group, { addresses, statuses })
    if (rival !== undefined) throw new RivalError(describeRival(settings.dataDir, identity, rival))
  }
  for (const status of statuses) examine(member, status)
  const empty = group.nodes.filter((node) =>
    statuses.some((it) => it.address === node.address && it.founder && it.key !== node.key)
  )
  if (group.nodes.length - empty.length < getQuorumSize(group))
    peers.report(
      settings.address,
      `quorum lost: ${listAddresses(empty).join(", ")} started without their data, but ` +
        `${settings.dataDir} holds cluster ${identity.cluster}; mount their volumes, see ` +
        "docs/operations/disaster-recovery.md, or empty this volume to bootstrap a new cluster"
    )
  const { active } = view
  const number = group.epoch ?? 1
  if (active === undefined || active.number <= number) return false
  const first = Math.min(number, identity.group.epoch ?? 1)
  if (!active.history.some((it) => it >= first && it <= number)) {
    const cause = "this node has missed too many changes, or a recovery has missed that epoch"
    const reason = `the cluster does not know this node's epoch ${number}: ${cause}`
    const hint = "restart the node, so that it joins as a new member"
    throw new ReplicaError({ location: `node ${settings.address}`, reason, hint, dataLoss: true })
  }
  // The members that this node knows may all be gone. This tells it whom to ask for the chain.
  member.ask(active.group)
  return true
}

const examine = ({ settings, identity, peers, epoch }: MonitoredMember, status: NodeStatus) => {
  const { address, cluster } = status
  const { group, seen } = epoch
  if (cluster !== "" && cluster !== identity.cluster) {
    const cause = group.durable
      ? `${settings.dataDir} holds ${identity.cluster}; check which node has the wrong volume`
      : `this node is in ${identity.cluster}; give every node the same list of nodes`
    peers.report(address, `${address} belongs to another cluster: ${cluster}, but ${cause}`)
  }
  // Complete a bootstrap whose announcement has not reached this founder.
  const founder = status.founder && group.nodes.find((node) => isStatusOf(node, status))
  if (founder !== undefined && (group.epoch ?? 1) === 1 && !seen.includes(founder.id))
    void peers.send(identity.cluster, [address], { case: "found", value: JSON.stringify(group) })
}
