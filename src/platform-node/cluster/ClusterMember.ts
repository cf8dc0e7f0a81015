/**
 * The lifecycle of a cluster's node. Start reading this folder here.
 *
 * 1. admission.ts waits until the node has an identity (identity.ts), which it has stored, receives
 *    in a bootstrap (bootstrap.ts) or announces to the running members (changes.ts).
 * 2. {@link ClusterMember} provides the layers that run the node, and completes its join.
 * 3. monitor.ts explains the peers that are missing, and rivals.ts deals with other clusters.
 *
 * Every member counts toward the quorum, whether it runs or not. A node that has added itself and
 * then fails to start therefore removes itself again.
 *
 * See docs/decisions/0090-cluster-lifecycle.md.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Disk } from "../../base/ports.ts"
import { formatCause, isDataLossError, ReplicaError, StorageError } from "../../group/errors.ts"
import { Member } from "../../runtime/host/Member.ts"
import type { Reconfigurator } from "../../runtime/host/Reconfigurator.ts"
import { type HostServices, Transport } from "../../runtime/transport/Transport.ts"
import { HostPorts } from "../hostPorts.ts"
import { layerMember } from "../NodeGroup.ts"
import { Admission, type Finding, makePeers } from "./admission.ts"
import {
  activateJoin,
  cancelAbandonedJoins,
  JoinPreemptedError,
  POLL_MS,
  stepRemoval
} from "./changes.ts"
import { reportEpochs } from "./epochViews.ts"
import {
  getOwnNode,
  isJoining,
  type MemberIdentity,
  prepareLog,
  removeFormerMembers,
  saveIdentity
} from "./identity.ts"
import { checkPeers, monitor, RemovedError } from "./monitor.ts"
import {
  decodeGroup,
  getQuorumSize,
  listAddresses,
  type MemberConfig,
  type Peers
} from "./peers.ts"
import { RivalError } from "./rivals.ts"
import { type Answer, type Change, makeStatus, withClusterService } from "./service.ts"
import type { ClusterSettings } from "./settings.ts"
import { dialWithTls } from "./sharedSecret.ts"

/** A group runs at most `EPOCHS_MAX` epochs at once, so a removal may wait for one to end. */
const WITHDRAW_TIMEOUT_MS = 30_000
/** The shorter timeout after an abort, whose caller is waiting. A removal takes about a second. */
const ABORTED_WITHDRAW_MS_MAX = 3_000

/**
 * Obtains an identity and calls `start`. It does so again whenever the start reveals that the
 * identity cannot be used. Before `start` rejects, it must withdraw and stop the member.
 */
export const startMember = async <A>(
  settings: ClusterSettings,
  start: (member: ClusterMember) => Promise<A>
): Promise<A> => {
  const data = settings.ports.openDirectory(settings.dataDir)
  for (let finding: Finding | undefined = {}; ; ) {
    const identity = await admit(settings, data, finding)
    try {
      return await start(new ClusterMember(settings, identity, data))
    } catch (error) {
      finding = toFinding(error)
      if (finding === undefined) throw error
    }
  }
}

/** Locks the directory until it holds the node's identity. From then on, the log has a lock. */
const admit = async (settings: ClusterSettings, data: Disk, finding: Finding) => {
  const unlock = settings.ports.lockDirectory(data.path)
  if (typeof unlock !== "function") throw new StorageError(unlock)
  try {
    const identity = await new Admission(settings, data, finding).resolve()
    if (!identity.hasJoined) saveIdentity(data, identity)
    return identity
  } finally {
    unlock()
  }
}

/** Returns what a failed start has revealed about the identity, or `undefined` if it is fatal. */
const toFinding = (error: unknown): Finding | undefined => {
  if (isDataLossError(error)) return { dataLoss: formatCause(error) }
  if (error instanceof RemovedError) return { isRemoved: true, dataLoss: error.dataLoss }
  const isOver =
    error instanceof JoinPreemptedError ||
    error instanceof RivalError ||
    (error instanceof ReplicaError && error.removed === true)
  return isOver ? {} : undefined
}

export interface MemberHooks extends Pick<Member["Service"], "onStart" | "onStatus"> {
  /** Called when the node cannot continue, or has left the cluster. The caller must stop it. */
  readonly onHalt: (failure: Error) => void
}

/** One run of a node under one identity. */
export class ClusterMember {
  readonly settings: ClusterSettings
  readonly identity: MemberIdentity
  readonly peers: Peers
  isStarting = true
  /** Absent if the group is not durable. */
  private readonly data: Disk | undefined
  private readonly stopping = new AbortController()
  reconfigurator: Reconfigurator | undefined
  private host: HostServices | undefined

  constructor(settings: ClusterSettings, identity: MemberIdentity, data?: Disk) {
    this.settings = settings
    this.identity = identity
    this.data = data
    this.peers = makePeers(settings, this.answer)
  }

  /** The newest epoch that has taken effect at this node, or else the epoch that it is joining. */
  get epoch() {
    const epochs = this.reconfigurator?.epochs() ?? []
    const begun = epochs.findLast(({ state }) => state !== "announced" && state !== "canceled")
    const { group } = this.identity
    return begun ?? { group, state: "announced", connected: [], seen: [] }
  }

  /** Aborts when the member stops or its start is canceled. */
  get signal(): AbortSignal {
    return AbortSignal.any([this.stopping.signal, this.settings.signal ?? []].flat())
  }

  /** Whether the node is serving in an epoch, with links to a quorum of its members. */
  get isReady(): boolean {
    const { group, state, connected } = this.epoch
    const linked = new Set([this.identity.id, ...connected]).size
    return state === "active" && linked >= getQuorumSize(group) && this.host?.isReady?.("") === true
  }

  /** Provides what `Replica.layer` requires. */
  layer(hooks: MemberHooks): ReturnType<typeof layerMember> {
    const { id, group, seed } = this.identity
    const { listen, ports, operators } = this.settings
    const store = this.data && { dataDir: prepareLog(this.data, this.identity) }
    const onHalt = (failure: Error): void => {
      if (this.stopping.signal.aborted) return
      this.recordDataLoss(failure)
      hooks.onHalt(failure)
    }
    const onStart = (running: Reconfigurator): void => {
      this.reconfigurator = running
      hooks.onStart?.(running)
      monitor(this, this.stopping.signal).catch(onHalt)
    }
    const overrides = { ...hooks, onStart, onHalt, onLeave: onHalt, explainsPeers: true }
    const member = Effect.map(Member, (it) => ({
      ...it,
      ...overrides,
      operators,
      signer: ports.makeSigner(seed)
    }))
    return Layer.merge(
      Layer.effect(Member, member),
      Layer.sync(Transport, this.makeTransport)
    ).pipe(
      Layer.provideMerge(layerMember(group, id, { listen, ...store })),
      Layer.provide(Layer.succeed(HostPorts, ports))
    )
  }

  private readonly makeTransport = (): Transport["Service"] => {
    const { tls, ports } = this.settings
    const transport = dialWithTls(ports.makeTransport({ ...tls }), tls?.dial)
    return {
      ...transport,
      listen: (address, host) => {
        this.host = host
        return transport.listen(address, withClusterService(host, this.answer))
      }
    }
  }

  /** Resolves once the cluster has added the node. Call it when the node is listening. */
  async activate(): Promise<void> {
    if (isJoining(this.identity)) await activateJoin(this.peers, this.identity, this.signal)
  }

  /**
   * Resolves if no rival has started and the node is still a member. Call it when the node has
   * caught up. Nodes that `recover` has excluded can form a quorum before their links halt them.
   */
  async confirm(): Promise<void> {
    while (await checkPeers(this)) await sleep(POLL_MS, undefined, { signal: this.signal })
  }

  /** Completes the start. Call it after {@link confirm}. */
  async markStarted(): Promise<void> {
    const { peers, identity, data } = this
    this.isStarting = false
    if (data === undefined) return
    void cancelAbandonedJoins(peers, identity, () => this.epoch.group, this.stopping.signal)
    const addresses = listAddresses(this.settings.template.nodes)
    if (identity.hasJoined && `${identity.addresses}` === `${addresses}`) return
    saveIdentity(data, { ...identity, addresses, hasJoined: true })
    await removeFormerMembers(data, identity.id)
  }

  /**
   * Removes a node whose start has failed from the cluster that it was joining. Call it while the
   * node still runs, because the change may need the node's vote. It never rejects.
   */
  async withdraw(error: unknown): Promise<void> {
    if (!isJoining(this.identity) || toFinding(error) !== undefined) return
    const { peers, identity, settings } = this
    const { address, program, report, signal } = settings
    report(`withdrawing from the cluster after a failed start: ${getErrorMessage(error)}`)
    const isOwn = ({ key }: MemberConfig) => key === getOwnNode(identity).key
    const startMs = performance.now()
    const limitMs = () => (signal?.aborted ? ABORTED_WITHDRAW_MS_MAX : WITHDRAW_TIMEOUT_MS)
    for (; performance.now() < startMs + limitMs(); await sleep(POLL_MS)) {
      const view = await peers.send(identity.cluster, listAddresses(identity.group.nodes))
      const pending = stepRemoval(peers, view, isOwn, identity.group.epoch)
      if ((await pending.catch(getErrorMessage)) === undefined) return
    }
    const hint = `restart it, or run: npx ${program} remove ${address} --nodes HOST:PORT`
    report(`failed to withdraw from the cluster: ${address} may count as a failed member; ${hint}`)
  }

  /** Ends the background work. */
  stop(): void {
    this.stopping.abort()
  }

  /**
   * The next start would find local corruption again, but only a peer can reveal that the log is
   * stale or that `recover` has excluded the node, and that peer may be unreachable next time.
   */
  private recordDataLoss(failure: Error): void {
    const { data, identity, isStarting } = this
    if (data === undefined || !(failure instanceof ReplicaError)) return
    if (failure.dataLoss !== true && failure.removed !== false) return
    try {
      const hasJoined = identity.hasJoined || !isStarting
      saveIdentity(data, { ...identity, hasJoined, dataLoss: formatCause(failure) })
    } catch (error) {
      const problem = `failed to quarantine stale data: ${getErrorMessage(error)}`
      this.settings.report(`${problem}; replace the disk`)
    }
  }

  private readonly answer: Answer = async (change) => {
    const error = (change && (await this.change(change))) ?? ""
    const { identity, reconfigurator: node } = this
    return makeStatus({
      name: identity.group.group,
      address: this.settings.address,
      cluster: identity.cluster,
      key: getOwnNode(identity).key!,
      size: (node?.epochs().findLast(({ state }) => state === "active") ?? identity).group.nodes
        .length,
      epochs: node === undefined ? [] : reportEpochs(node),
      isReady: this.isReady && !this.isStarting,
      fixedReason: node?.fixedReason ?? "",
      error
    })
  }

  /** Returns the reason for rejecting the step, if it is rejected. */
  private async change({ cluster, step }: Change): Promise<string | undefined> {
    const { identity, reconfigurator: node } = this
    if (cluster !== identity.cluster) return `this node belongs to cluster ${identity.cluster}`
    if (node === undefined || this.stopping.signal.aborted) return "the node is not running"
    const run = (effect: Effect.Effect<void, Error>) =>
      Effect.runPromise(
        Effect.match(effect, { onFailure: getErrorMessage, onSuccess: () => undefined })
      )
    if (step.case === "activate" || step.case === "cancel") return run(node[step.case](step.value))
    const group = step.case === "announce" ? decodeGroup(step.value) : undefined
    return group === undefined ? "invalid step: expected a valid epoch" : run(node.announce(group))
  }
}
