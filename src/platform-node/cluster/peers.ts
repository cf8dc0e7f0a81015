/**
 * Calls the nodes at a list of addresses, and decides which of their responses to believe.
 *
 * An address proves nothing: two names can lead to one node, or a name to another cluster.
 *
 * Invariants:
 * - A response is used only if it comes from the node whose own address was dialed.
 * - A view of a cluster uses only responses from that cluster, and its quorums count members' keys.
 * - In a Byzantine group, a view contains only what f + 1 nodes have reported.
 */
import { ConnectError } from "@connectrpc/connect"
import type { Epoch, NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import { GroupConfigError } from "../../group/errors.ts"
import { type GroupConfig, parseGroup } from "../../group/Group.ts"
import { type FaultModel, getFaultsMax } from "../../quorum/FaultModel.ts"
import { CHAIN_MAX } from "../../server/membership/membership.ts"
import { mayRequireTls } from "../http2/controlTransport.ts"
import type { CallNode, Change } from "./service.ts"

export type MemberConfig = GroupConfig["nodes"][number]

/** An epoch, as merged from the reports of several nodes. */
export interface EpochView extends Pick<Epoch, "seen" | "idMax" | "history"> {
  readonly number: number
  readonly group: GroupConfig
  /** Whether a quorum of the members runs the epoch, and therefore holds its state. */
  readonly isEstablished: boolean
}

/** What the running members of one cluster have reported. */
export interface ClusterView {
  readonly cluster: string
  readonly statuses: ReadonlyArray<NodeStatus>
  /** The newest epoch that enough nodes report. */
  readonly active: EpochView | undefined
  /** Whether a quorum of `active` has responded. */
  readonly hasQuorum: boolean
}

export const listAddresses = (nodes: ReadonlyArray<MemberConfig>): ReadonlyArray<string> =>
  nodes.map(({ address }) => address)

export const isStatusOf = (node: MemberConfig, { key, address }: NodeStatus): boolean =>
  node.key === key && node.address === address

type Members = Pick<GroupConfig, "faults" | "nodes">

export const getQuorumSize = ({ faults, nodes }: Members): number =>
  Math.floor((nodes.length + countUntrusted(faults, nodes.length)) / 2) + 1

/** Returns whether the senders of the statuses are a quorum of the members. */
export const isQuorum = (members: Members, statuses: ReadonlyArray<NodeStatus>): boolean =>
  members.nodes.filter((node) => statuses.some((it) => isStatusOf(node, it))).length >=
  getQuorumSize(members)

/** Returns whether a correct member is ready, which implies that it has links to a quorum. */
export const isServing = ({ active, statuses }: ClusterView): boolean =>
  active !== undefined &&
  statuses.filter(({ isReady }) => isReady).length >
    countUntrusted(active.group.faults, active.group.nodes.length)

/** Returns how many of `size` nodes may send false reports. */
export const countUntrusted = (faults: FaultModel, size: number): number =>
  faults === "crash" ? 0 : getFaultsMax(faults, size)

/** Returns the group that a JSON string describes, or `undefined` if it is invalid. */
export const decodeGroup = (json: string): GroupConfig | undefined => {
  try {
    const group = JSON.parse(json)
    return parseGroup(group, "group") instanceof GroupConfigError ? undefined : group
  } catch {
    return undefined
  }
}

/** Returns the newest epoch that more than `untrusted` of the statuses report. */
const findNewest = (
  statuses: ReadonlyArray<NodeStatus>,
  untrusted: number
): EpochView | undefined => {
  const views = Array.from(Map.groupBy(statuses, (it) => it.epoch!.group))
    .filter(([, reporters]) => reporters.length > untrusted)
    .map(([json, reporters]): EpochView => {
      const group: GroupConfig = JSON.parse(json)
      const epochs = reporters.map(({ epoch }) => epoch!)
      const isSeen = (id: number) =>
        epochs.filter(({ seen }) => seen.includes(id)).length > untrusted
      // A node gives up its key if its epoch is unknown, so faulty nodes must not hide an epoch.
      const histories = epochs.map(({ history }) => history.slice(-CHAIN_MAX.links - 1))
      const isKnown = (epoch: number) =>
        histories.filter((it) => !it.includes(epoch)).length <= untrusted
      return {
        number: group.epoch ?? 1,
        group,
        isEstablished: isQuorum(
          group,
          reporters.filter(({ epoch }) => epoch!.isOpen)
        ),
        seen: group.nodes.map(({ id }) => id).filter(isSeen),
        idMax: epochs.map(({ idMax }) => idMax).sort((a, b) => b - a)[untrusted]!,
        history: [...new Set(histories.flat())].filter(isKnown)
      }
    })
  return views.sort((a, b) => b.number - a.number)[0]
}

/** Returns false if the status has a malformed group. */
export const isValidStatus = ({ epoch }: NodeStatus): boolean =>
  epoch === undefined || decodeGroup(epoch.group) !== undefined

interface PeersOptions {
  readonly call: CallNode
  readonly name: string
  readonly faults: FaultModel
  /** The number of nodes that the caller is configured with, which bounds the faulty ones. */
  readonly size: number
  /** Receives each mistake in the configuration of an address, once. */
  readonly report?: (line: string) => void
}

export class Peers {
  /** Why the last call to each address has no usable response. */
  readonly problems = new Map<string, string>()
  /** The own address of the node that each address has last led to. */
  readonly routes = new Map<string, string>()
  private readonly options: PeersOptions
  private readonly reported = new Map<string, string>()

  constructor(options: PeersOptions) {
    this.options = options
  }

  /** Returns the usable responses, from any cluster and from nodes that are waiting. */
  async survey(addresses: Iterable<string>, change?: Change): Promise<ReadonlyArray<NodeStatus>> {
    const calls = [...new Set(addresses)].map((address) => this.call(address, change))
    return (await Promise.all(calls)).filter((status) => status !== undefined)
  }

  /** Sends a step of a membership change to a cluster, or without a step only queries it. */
  async send(
    cluster: string,
    addresses: Iterable<string>,
    step?: Change["step"]
  ): Promise<ClusterView> {
    return this.view(cluster, await this.survey(addresses, step && { cluster, step }))
  }

  /** @param members the size of the cluster, if it is known to have outgrown the list of nodes */
  view(cluster: string, all: ReadonlyArray<NodeStatus>, members = 0): ClusterView {
    const { faults, size } = this.options
    const statuses = all.filter((it) => it.cluster === cluster && it.epoch !== undefined)
    const active = findNewest(statuses, countUntrusted(faults, Math.max(size, members, all.length)))
    const hasQuorum = active !== undefined && isQuorum(active.group, statuses)
    return { cluster, statuses, active, hasQuorum }
  }

  /** Returns the clusters of which a quorum has responded, from the oldest to the newest. */
  listRunning(statuses: ReadonlyArray<NodeStatus>): ReadonlyArray<ClusterView> {
    const clusters = [...new Set(statuses.map(({ cluster }) => cluster))].sort()
    return clusters.map((cluster) => this.view(cluster, statuses)).filter((it) => it.hasQuorum)
  }

  /** Reports a problem, unless it is the last one that was reported for the address. */
  report(address: string, line: string): void {
    if (this.reported.get(address) !== line) this.options.report?.(line)
    this.reported.set(address, line)
  }

  private async call(address: string, change?: Change): Promise<NodeStatus | undefined> {
    const previous = this.problems.get(address)
    let status: NodeStatus
    try {
      status = await this.options.call(address, change)
    } catch (error) {
      const problem = describeFailure(address, error)
      // A starting node replaces its listener once, so only a repeated close is a sign of TLS.
      if (mayRequireTls(error) && previous === problem) this.report(address, problem)
      this.problems.set(address, problem)
      return
    }
    this.routes.set(address, status.address)
    const mismatch = this.findMismatch(address, status)
    if (mismatch === undefined) {
      this.problems.delete(address)
      return status
    }
    this.report(address, mismatch)
    this.problems.set(address, mismatch)
  }

  private findMismatch(dialed: string, status: NodeStatus): string | undefined {
    const { name, address } = status
    const expected = this.options.name
    if (name !== expected) {
      const problem = `${dialed} runs ${JSON.stringify(name)}, not "${expected}"`
      return `configuration mismatch: ${problem}; give each service its own addresses`
    }
    if (address !== dialed) {
      const problem = `${dialed} leads to the node whose address is ${JSON.stringify(address)}`
      return `misrouted address: ${problem}; check DNS, port mappings and each node's ID`
    }
    return isValidStatus(status)
      ? undefined
      : `invalid status: ${dialed} has sent a malformed group`
  }
}

export const describeFailure = (address: string, error: unknown): string =>
  mayRequireTls(error)
    ? `peer may require TLS: ${address} closes plaintext connections; ` +
      "if that node has a shared secret, use the same secret here"
    : `${address}: ${ConnectError.from(error).rawMessage}`
