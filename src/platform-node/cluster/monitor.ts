/**
 * Asks the addresses to which a running member has no link what is there instead.
 *
 * A link detects only that a peer has the wrong key. The peer's status shows why, so that a warning
 * can name the cause. A healthy cluster has all its links, and the monitor then makes no calls.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../group/Group.ts"
import type { EpochInfo, Reconfigurator } from "../../runtime/host/Reconfigurator.ts"
import { getOwnNode, type MemberIdentity } from "./identity.ts"
import { type ClusterView, getQuorumSize, isStatusOf, listAddresses, type Peers } from "./peers.ts"
import { describeRival, findRival, RivalError } from "./rivals.ts"
import type { ClusterSettings } from "./settings.ts"

const MONITOR_MS = 1_000

/** The cluster has continued without the member in this data directory. */
export class RemovedError extends Error {
  /**
   * The reason to quarantine the member's data instead of deleting it. It is set when there is no
   * proof that the current members have inherited that data.
   */
  readonly dataLoss: string | undefined

  constructor(dataLoss?: string) {
    super(dataLoss ?? "the cluster has removed this node")
    this.dataLoss = dataLoss
  }
}

interface MonitoredMember {
  readonly settings: ClusterSettings
  readonly identity: MemberIdentity
  readonly peers: Peers
  /** The newest epoch that has taken effect at this node, or else the epoch that it is joining. */
  readonly epoch: Pick<EpochInfo, "group" | "connected" | "seen">
  readonly isStarting: boolean
  readonly reconfigurator: Reconfigurator | undefined
}

/** @throws as {@link checkPeers} does, or the signal's reason */
export const monitor = async (member: MonitoredMember, signal: AbortSignal): Promise<never> => {
  for (; ; await sleep(MONITOR_MS, undefined, { signal, ref: false })) await checkPeers(member)
}

/**
 * @returns whether the cluster runs a later epoch without the member
 * @throws RemovedError or RivalError, but only while the member is starting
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
    checkRemoval(identity, group, view)
  }
  if (isCutOff) followPeers(member, statuses)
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
  const isLater = active !== undefined && active.number > (group.epoch ?? 1)
  return isLater && active.group.nodes.every(({ key }) => key !== getOwnNode(identity).key)
}

/**
 * Tells the node of the changes that it has missed. Its peers cannot do so in its own epoch if that
 * has lost its quorum, and they may need this node for the quorum of the next one.
 */
const followPeers = (member: MonitoredMember, statuses: ReadonlyArray<NodeStatus>): void => {
  const { identity, peers, epoch, reconfigurator } = member
  const [own, current] = [getOwnNode(identity).key, epoch.group.epoch ?? 1]
  // Another lagging member may have canceled the very epoch that the group has chosen.
  const others = statuses
    .filter(({ key }) => key !== own)
    .map((it) => ({ ...it, epochs: it.epochs.filter(({ state }) => state !== "canceled") }))
  const known = peers.view(identity.cluster, others, epoch.group.nodes.length).epochs
  const hasMovedOn = known.some(({ number, state }) =>
    number === current ? state === "over" : number > current && state !== "announced"
  )
  if (!hasMovedOn || reconfigurator === undefined) return
  for (const { number, state, group } of known) {
    if (number <= current || group.nodes.every(({ key }) => key !== own)) continue
    reconfigurator.follow(group, { hasBegun: state !== "announced" })
  }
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
    void peers.send(identity.cluster, [address], { case: "announce", value: JSON.stringify(group) })
}

/**
 * Detects that the cluster has removed a member while it was down. If a peer has already ended the
 * member's epoch, that peer also rejects its links, and the node detects the removal by itself.
 */
const checkRemoval = (
  identity: MemberIdentity,
  { epoch = 1, nodes }: GroupConfig,
  { epochs, active }: ClusterView
): void => {
  if (active === undefined || active.number <= epoch) return
  const own = getOwnNode(identity).key
  const hasKey = (group: GroupConfig, key = own) => group.nodes.some((node) => node.key === key)
  const wasMember = epochs.some(({ state, group }) => state === "over" && hasKey(group))
  if (wasMember && !hasKey(active.group)) throw new RemovedError()
  const hasKnownPeer = nodes.some(({ key }) => key !== own && hasKey(active.group, key))
  // The new members have never heard of this node's epoch, so they would never say that it ended.
  if (!hasKnownPeer && epochs[0]!.number > epoch)
    throw new RemovedError("every other member was replaced while this node was down")
}
