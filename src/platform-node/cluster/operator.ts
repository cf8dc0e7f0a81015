/**
 * The procedures behind the commands `bootstrap`, `status`, `remove` and `readmit`. They keep no
 * state, so they can be interrupted and repeated at any point.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import { ChangeRefusedError, findFixedReason, POLL_MS, stepRemoval } from "./changes.ts"
import {
  type ClusterView,
  decodeGroup,
  describeFailure,
  isServing,
  isStatusOf,
  isValidStatus,
  listAddresses,
  Peers
} from "./peers.ts"
import type { CallNode } from "./service.ts"

/** How a command or a client reaches a cluster. */
export interface Endpoints {
  readonly call: CallNode
  /** Any of the cluster's nodes, under any names, such as that of a forwarded port. */
  readonly addresses: ReadonlyArray<string>
  /** The expected name and fault model. By default, they are taken from the responses. */
  readonly expected?:
    | { readonly name?: string | undefined; readonly faults?: FaultModel }
    | undefined
}

/** What the nodes at the endpoints, and the members that they know of, have reported. */
export interface Discovery {
  readonly peers: Peers
  /** One status per node. */
  readonly statuses: ReadonlyArray<NodeStatus>
  /** Why each of the other addresses has no status. */
  readonly problems: ReadonlyMap<string, string>
  /** The cluster that the endpoints lead to, if there is exactly one. */
  readonly view: ClusterView | undefined
  /** Why there is no view. */
  readonly problem: string
}

export const discover = async ({ call, addresses, expected }: Endpoints): Promise<Discovery> => {
  const problems = new Map<string, string>()
  const responses = await Promise.all(
    addresses.map((address) =>
      call(address).catch((error) => void problems.set(address, describeFailure(address, error)))
    )
  )
  const first = dedupe(responses.filter((it) => it !== undefined))
  const valid = first.filter(isValidStatus)
  const faults = expected?.faults ?? inferFaults(valid)
  const name = expected?.name ?? findMostCommon(valid, (it) => it.name)[0] ?? ""
  const peers = new Peers({ call, name, faults, size: addresses.length })
  const named = valid.filter((it) => it.name === name)
  const running = named.filter(({ epoch }) => epoch !== undefined)
  const clusters = findMostCommon(running, (it) => it.cluster)
  const members = listAddresses(peers.view(clusters[0] ?? "", named).active?.group.nodes ?? [])
  // An endpoint can claim any address, so a Byzantine node could otherwise be counted twice.
  const usable = named.filter(
    (it) => faults === "crash" || responses[addresses.indexOf(it.address)] === it
  )
  const more = await peers.survey(members.filter((at) => !usable.some((it) => it.address === at)))
  const statuses = dedupe([
    ...first.filter((it) => usable.includes(it) || !named.includes(it) || !it.epoch),
    ...more
  ])
  for (const [address, problem] of peers.problems) problems.set(address, problem)
  const view = peers.view(clusters[0] ?? "", [...usable, ...more])
  const causes = [...first.map((it) => describeNode(it, name)), ...problems.values()].join("; ")
  // Misrouted addresses must not select another cluster. Forwarded ports look the same, but lead to
  // different nodes, and none of them is an outsider that responds under its own address.
  const isOutsider = (it: NodeStatus | undefined, i: number) =>
    it !== undefined && it.address === addresses[i] && it.cluster !== view.cluster
  const isConfirmed =
    view.active?.group.nodes.some((it) => addresses.includes(it.address)) === true ||
    (2 * first.filter((it) => it.cluster === view.cluster).length > addresses.length &&
      !responses.some(isOutsider))
  const isFound = clusters.length === 1 && view.active !== undefined
  let problem = clusters.length > 1 ? "the nodes belong to different clusters" : "no cluster found"
  if (isFound && !isConfirmed) problem = "the addresses that lead to a cluster may be misrouted"
  return {
    peers,
    statuses,
    problems,
    view: isFound && isConfirmed ? view : undefined,
    problem: `${problem}: ${causes}`
  }
}

const describeNode = ({ name, address, cluster, waitingFor }: NodeStatus, expected: string) => {
  if (name !== expected) return `${address} runs ${JSON.stringify(name)}, not "${expected}"`
  return waitingFor === "" ? `${address} is in cluster ${cluster}` : `${address}: ${waitingFor}`
}

const dedupe = (statuses: ReadonlyArray<NodeStatus>): ReadonlyArray<NodeStatus> => [
  ...new Map(statuses.map((it) => [`${it.address} ${it.key}`, it])).values()
]

/** Returns the values that occur most often. */
const findMostCommon = <A>(items: ReadonlyArray<A>, getValue: (item: A) => string) => {
  const groups = [...Map.groupBy(items, getValue)]
  const most = Math.max(...groups.map(([, same]) => same.length))
  return groups.filter(([, same]) => same.length === most).map(([value]) => value)
}

/**
 * A Byzantine member could claim that its group is not Byzantine, so that it is believed alone.
 * Only the nodes that respond count, because a recovered cluster has one member, however long the
 * list.
 */
const inferFaults = (statuses: ReadonlyArray<NodeStatus>): FaultModel => {
  const claims = statuses.flatMap(({ epoch }) => (epoch ? decodeGroup(epoch.group)!.faults : []))
  const byzantine = claims.filter((it) => it === "byzantine").length
  return 2 * byzantine < claims.length ? "crash" : "byzantine"
}

export interface Patience {
  readonly timeoutMs: number
  readonly signal?: AbortSignal
  /** Receives the reason for each retry, and may throw to give up. */
  readonly onRetry?: (problem: string) => void
}

/** Repeats `attempt` while it returns a problem. @throws Error with the last problem on timeout */
export const pollUntil = async <A extends object>(
  { timeoutMs, signal, onRetry }: Patience,
  attempt: () => Promise<A | string>
): Promise<A> => {
  for (const untilMs = performance.now() + timeoutMs; ;) {
    const outcome = await attempt()
    if (typeof outcome !== "string") return outcome
    if (performance.now() > untilMs) throw new Error(`timed out: ${outcome}`)
    onRetry?.(outcome)
    await sleep(POLL_MS, undefined, { signal })
  }
}

/** Bootstraps a cluster unless one exists, and resolves once a quorum of it is running. */
export const bootstrapCluster = (endpoints: Endpoints, patience: Patience): Promise<ClusterView> =>
  pollUntil(patience, async () => {
    const { view, statuses, problem } = await discover(endpoints)
    if (view !== undefined) return isServing(view) ? view : describeMissing(view)
    if (!statuses.some(({ founder }) => founder !== undefined)) return problem
    const step = { case: "bootstrap", value: true } as const
    const [address] = endpoints.addresses as [string]
    const { error } = await endpoints
      .call(address, { cluster: "", step })
      .catch((failure) => ({ error: describeFailure(address, failure) }))
    return error || "the founders have yet to start"
  })

const describeMissing = ({ cluster, active, statuses }: ClusterView): string => {
  const { nodes } = active!.group
  const missing = nodes.filter((node) => !statuses.some((it) => isStatusOf(node, it) && it.isReady))
  return `cluster ${cluster} exists, but is waiting for ${listAddresses(missing).join(", ")}`
}

/**
 * Resolves once a quorum runs a membership without these addresses.
 * @param onAbsent receives the addresses that were not members to begin with
 * @throws ChangeRefusedError
 */
export const removeMembers = (
  endpoints: Endpoints,
  leaving: ReadonlyArray<string>,
  patience: Patience,
  onAbsent?: (addresses: ReadonlyArray<string>) => void
): Promise<ClusterView> => {
  let { addresses } = endpoints
  let cluster: string | undefined
  return pollUntil(patience, async () => {
    const { peers, view, problem } = await discover({ ...endpoints, addresses })
    if (view === undefined) return problem
    const known = listAddresses(view.active!.group.nodes)
    if (cluster === undefined) onAbsent?.(leaving.filter((address) => !known.includes(address)))
    cluster ??= view.cluster
    if (view.cluster !== cluster) return `expected cluster ${cluster}, but found ${view.cluster}`
    // The endpoints may be among the members that leave.
    addresses = known
    return (await stepRemoval(peers, view, ({ address }) => leaving.includes(address))) ?? view
  })
}

/** Lets the removed nodes among the endpoints join again, and resolves once all are members. */
export const readmitMembers = (endpoints: Endpoints, patience: Patience): Promise<ClusterView> => {
  // An address never returns to this list, so that a slow run cannot undo a later removal.
  let missing = endpoints.addresses
  return pollUntil(patience, async () => {
    const { peers, view, statuses, problems, problem } = await discover(endpoints)
    if (view?.active === undefined) return problem
    const { nodes } = view.active.group
    missing = missing.filter((address) => {
      const status = statuses.find((it) => it.address === address)
      return !nodes.some((node) => (status ? isStatusOf(node, status) : node.address === address))
    })
    if (missing.length === 0) return view
    const fixed = findFixedReason(view)
    if (fixed !== undefined) throw new ChangeRefusedError(fixed)
    await peers.send(view.cluster, missing, { case: "readmit", value: true })
    const explain = (address: string) => {
      const status = statuses.find((it) => it.address === address)
      const notes = status?.notes.join("; ")
      return problems.get(address) ?? (status?.waitingFor || notes || "it is joining")
    }
    return missing.map((address) => `${address} is not a member (${explain(address)})`).join("; ")
  })
}

/** Lists the endpoints and the members that `kept` lacks, as far as the cluster responds. */
export const listOthers = async (
  endpoints: Endpoints,
  kept: ReadonlyArray<string>
): Promise<ReadonlyArray<string>> => {
  const members = listAddresses((await discover(endpoints)).view?.active?.group.nodes ?? [])
  return [...new Set([...endpoints.addresses, ...members])].filter((it) => !kept.includes(it))
}
