/**
 * Adds and removes the members of a running cluster.
 *
 * Each membership is a numbered epoch, which is first announced to the members and then activated.
 * The group's own protocol makes a change safe. These functions make it complete: every step can be
 * repeated, and no change undoes a concurrent one.
 *
 * An unresponsive member may be restarting, so it stays until an operator removes it or a joining
 * node replaces it.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { getFaultsMax } from "../../quorum/FaultModel.ts"
import { type EpochView, mergeEpochs } from "./epochViews.ts"
import { getOwnNode, type MemberIdentity } from "./identity.ts"
import {
  type ClusterView,
  countUntrusted,
  isQuorum,
  listAddresses,
  type MemberConfig,
  type Peers
} from "./peers.ts"

export const POLL_MS = 200
/** The maximum random delay before a node preempts another node's stalled join. */
export const JOIN_JITTER_MS_MAX = 10_000
/** The time within which the members must respond to a join and connect to the new node. */
const JOIN_TIMEOUT_MS = 30_000
const CANCEL_RETRY_MS = 5_000
/** The smallest group that tolerates a Byzantine member. */
export const BYZANTINE_SIZE_MIN = 4

/** The cluster will never accept the change, so a retry is pointless. */
export class ChangeRefusedError extends Error {}
/** A concurrent membership change has canceled this node's epoch. The node may join again. */
export class JoinPreemptedError extends Error {}

const BUSY = "another membership change is in progress"

/** Returns the configuration of an epoch with these members and the highest possible `f`. */
const makeNextGroup = (
  group: GroupConfig,
  nodes: ReadonlyArray<MemberConfig>,
  epoch: number
): GroupConfig => ({ ...group, nodes, f: getFaultsMax(group.faults, nodes.length), epoch })

/**
 * Returns true if another change is replacing the epoch `base`, from which `next` was derived.
 * Activating `next` would undo that change, for example by evicting a node that has just joined.
 * @param epochs the epochs after the announcement of `next`, which cancels every earlier change
 * that has not begun to take effect
 */
const isStale = (base: EpochView, next: GroupConfig, epochs: ReadonlyArray<EpochView>): boolean =>
  epochs.some(({ number, state }) =>
    number === base.number
      ? state === "closing" || state === "over"
      : number > base.number && number < next.epoch! && state !== "canceled"
  )

/** Returns a value of a field that at least one correct member has reported, if there is one. */
const findReported = (
  { faults, nodes }: GroupConfig,
  statuses: ReadonlyArray<NodeStatus>,
  field: "error" | "fixedReason"
): string | undefined => {
  const values = statuses.map((it) => it[field]).filter((value) => value !== "")
  return values.length > countUntrusted(faults, nodes.length) ? values[0] : undefined
}

/** @throws ChangeRefusedError if the cluster's protocols cannot change their members */
export const checkChangeable = ({ active, statuses }: ClusterView): void => {
  const reason = findReported(active!.group, statuses, "fixedReason")
  if (reason !== undefined) throw new ChangeRefusedError(`the membership is fixed: ${reason}`)
}

/** Announces `next`. Returns `undefined` once a quorum of the members that stay has accepted it. */
const announce = async (
  peers: Peers,
  { cluster, active }: ClusterView,
  next: GroupConfig
): Promise<{ readonly problem: string; readonly isRejected: boolean } | undefined> => {
  const { nodes, faults } = active!.group
  const staying = nodes.filter(({ key }) => next.nodes.some((node) => node.key === key))
  const step = { case: "announce", value: JSON.stringify(next) } as const
  const { statuses, epochs } = await peers.send(cluster, listAddresses(nodes), step)
  if (isStale(active!, next, epochs)) return { problem: BUSY, isRejected: true }
  const accepted = statuses.filter(({ error }) => error === "")
  if (isQuorum({ faults, nodes: staying }, accepted)) return undefined
  const error = findReported(active!.group, statuses, "error")
  return { problem: error ?? "too few members have responded", isRejected: error !== undefined }
}

interface Joiner {
  readonly node: Omit<MemberConfig, "id">
  /** The addresses with which the node is configured. */
  readonly addresses: ReadonlyArray<string>
  /** The node's former ID, which the group may have forgotten. */
  readonly formerId: number
  readonly signal: AbortSignal | undefined
}

/**
 * Announces an epoch in which a node with a new key replaces any member at its address.
 *
 * A replacement machine may have a new address, in which case the configuration no longer lists the
 * old address. The epoch therefore also drops the unlisted members, if none of them responds.
 * @param view a view with a quorum
 * @returns the new member, or the reason why the caller must poll and try again
 */
export const announceJoin = async (
  peers: Peers,
  view: ClusterView,
  joiner: Joiner
): Promise<Pick<MemberIdentity, "id" | "group"> | string> => {
  const { node, addresses, formerId, signal } = joiner
  const { cluster, epochs, active } = view
  if (await hasLiveRival(peers, view, joiner)) return BUSY
  const id =
    Math.max(formerId, ...epochs.flatMap(({ group }) => group.nodes.map((it) => it.id))) + 1
  const others = active!.group.nodes.filter(({ address }) => address !== node.address)
  const listed = others.filter(({ address }) => addresses.includes(address))
  const unlisted = listAddresses(others.filter((it) => !listed.includes(it)))
  const staying = (await peers.send(cluster, unlisted)).statuses.length > 0 ? others : listed
  const group = makeNextGroup(
    active!.group,
    [...staying, { id, ...node }],
    epochs.at(-1)!.number + 1
  )
  // Retry the same announcement, because a call that timed out may have taken effect. Announcing
  // a higher epoch would cancel this one, so slow members would never get to accept any epoch.
  for (const untilMs = performance.now() + JOIN_TIMEOUT_MS; ; ) {
    const failure = await announce(peers, view, group)
    if (failure === undefined) return { id, group }
    if (failure.isRejected || performance.now() > untilMs) return failure.problem
    await sleep(POLL_MS, undefined, { signal })
  }
}

/** Returns whether another joining node, the rival, has announced an epoch and makes progress. */
const hasLiveRival = async (
  peers: Peers,
  { cluster, epochs, active }: ClusterView,
  { addresses, signal }: Joiner
): Promise<boolean> => {
  const last = epochs.at(-1)!
  if (last.state !== "announced") return false
  // A rival that is connected is receiving the state, and a new announcement would cancel its join.
  const isConnected = ({ connected }: EpochView) =>
    connected.some((id) => !active!.group.nodes.some((node) => node.id === id))
  if (isConnected(last)) return true
  // The rival is still starting, or has crashed. Wait for a random time, so that two joining nodes
  // do not keep preempting each other.
  await sleep(JOIN_JITTER_MS_MAX * Math.random(), undefined, { signal })
  const latest = (await peers.send(cluster, addresses)).epochs.at(-1)
  return latest?.number !== last.number || latest.state !== "announced" || isConnected(latest)
}

/** Activates the epoch that adds a running node, and waits for it to take effect. */
export const activateJoin = async (
  peers: Peers,
  { cluster, id, group }: MemberIdentity,
  signal: AbortSignal
): Promise<void> => {
  const others = listAddresses(group.nodes.filter((node) => node.id !== id))
  for (let untilMs = performance.now() + JOIN_TIMEOUT_MS; ; ) {
    const { epochs } = await peers.send(cluster, others, { case: "activate", value: group.epoch! })
    const epoch = epochs.find(({ number }) => number === group.epoch)
    const { key } = getOwnNode({ id, group })
    // Two nodes may have announced the same number, each at some of the members.
    if (epoch?.state === "canceled" || epoch?.group.nodes.every((it) => it.key !== key))
      throw new JoinPreemptedError("a concurrent membership change took precedence: try again")
    if (epoch !== undefined && epoch.state !== "announced") return
    // Extend the deadline while the new member is connected, as state transfer can take minutes.
    if (epoch?.connected.includes(id)) untilMs = performance.now() + JOIN_TIMEOUT_MS
    if (performance.now() > untilMs)
      throw new Error("timed out waiting for the membership change: start the other nodes")
    await sleep(POLL_MS, undefined, { signal })
  }
}

/**
 * Takes the next step toward a membership without some members. They may still be running, and must
 * keep running if the current epoch needs them for its quorum.
 *
 * @param view the cluster as its members report it
 * @param afterEpoch an epoch that adds a leaving node and may be about to take effect. Canceling it
 * would be a race, so a later epoch is activated, which gives the same membership in either case.
 * @returns what is still pending, or `undefined` once a quorum runs the new membership
 * @throws ChangeRefusedError
 */
export const stepRemoval = async (
  peers: Peers,
  view: ClusterView,
  isLeaving: (node: MemberConfig) => boolean,
  afterEpoch = 0
): Promise<string | undefined> => {
  const { cluster, statuses, epochs, active } = view
  if (active === undefined) return statuses.length === 0 ? "no member has responded" : BUSY
  const { group } = active
  const isNew = (node: MemberConfig) => !group.nodes.some(({ key }) => key === node.key)
  const isJoining = ({ state, group, connected }: EpochView) =>
    state === "announced" &&
    group.nodes.some((node) => isLeaving(node) && isNew(node) && connected.includes(node.id))
  // Its canceled join would only start over, so wait until the node can be removed.
  if (afterEpoch === 0 && epochs.some(isJoining)) return "the node is still joining"
  const nodes = group.nodes.filter((node) => !isLeaving(node))
  if (nodes.length === group.nodes.length && active.number > afterEpoch) {
    const confirmed = mergeEpochs(statuses, (reporters) => isQuorum(group, reporters))
    const isDone = confirmed.some((it) => it.number === active.number && it.state === "active")
    return isDone ? undefined : `a quorum has yet to start epoch ${active.number}`
  }
  checkChangeable(view)
  const sizeMin = group.faults === "crash" ? 1 : BYZANTINE_SIZE_MIN
  if (nodes.length < sizeMin)
    throw new ChangeRefusedError(
      `too few members would remain: ${nodes.length} (a ${group.faults} group needs ${sizeMin})`
    )
  if (!view.hasQuorum || !isQuorum({ ...group, nodes }, statuses)) {
    const running = statuses.map(({ address }) => address).join(", ")
    return `no quorum before or after the removal: only ${running} responded; start more members`
  }
  const last = epochs.at(-1)!
  const isRetry =
    last.state === "announced" && JSON.stringify(last.group.nodes) === JSON.stringify(nodes)
  const next = isRetry
    ? last.group
    : makeNextGroup(group, nodes, Math.max(last.number, afterEpoch) + 1)
  const failure = await announce(peers, view, next)
  if (failure !== undefined) return failure.problem
  await peers.send(cluster, listAddresses(group.nodes), { case: "activate", value: next.epoch! })
  return `epoch ${next.epoch} has yet to take effect`
}

/**
 * Cancels the announced epochs that would give a running member's address to a new key. A node
 * leaves such an epoch behind if it crashes before it persists the new key, and then resumes under
 * its old key. No process would ever activate that epoch, so the members would keep it open.
 * @param getGroup returns the newest configuration that the node knows to have taken effect
 * @returns a promise that resolves once no member has such an epoch, or when the signal aborts
 */
export const cancelAbandonedJoins = async (
  peers: Peers,
  identity: MemberIdentity,
  getGroup: () => GroupConfig,
  signal: AbortSignal
): Promise<void> => {
  const own = getOwnNode(identity)
  const listPeers = () => listAddresses(getGroup().nodes).filter((it) => it !== own.address)
  const isAbandoned = ({ state, group }: EpochView): boolean =>
    state === "announced" &&
    group.nodes.some(({ key, address }) => key !== own.key && address === own.address)
  const cancelAt = async (peer: string): Promise<void> => {
    while (!signal.aborted && listPeers().includes(peer)) {
      // A false report can only make this node send a cancellation to the node that has made it.
      const { statuses } = await peers.send(identity.cluster, [peer])
      const abandoned = mergeEpochs(statuses).filter(isAbandoned)
      if (signal.aborted || (statuses.length > 0 && abandoned.length === 0)) return
      for (const { number } of abandoned)
        await peers.send(identity.cluster, [peer], { case: "cancel", value: number })
      await sleep(CANCEL_RETRY_MS, undefined, { signal, ref: false }).catch(() => {})
    }
  }
  await Promise.all(listPeers().map(cancelAt))
}
