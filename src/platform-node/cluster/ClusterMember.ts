/**
 * The lifecycle of a cluster's node. Start reading this folder here.
 *
 * 1. admission.ts waits until the node has an identity (identity.ts), which it has stored, receives
 *    in a bootstrap (bootstrap.ts) or chooses as a candidate (changes.ts).
 * 2. {@link ClusterMember} provides the layers that run the node, and completes its join.
 * 3. monitor.ts explains the peers that are missing, and rivals.ts deals with other clusters.
 *
 * Every member counts toward the quorum, whether it runs or not. A node that has added itself and
 * then fails to start therefore removes itself again.
 *
 * See docs/decisions/0090-cluster-lifecycle.md.
 */
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Disk } from "../../base/ports.ts"
import {
  formatCause,
  isDataLossError,
  isRemoval,
  ReplicaError,
  StorageError
} from "../../group/errors.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { listNotes } from "../../runtime/host/epochNotes.ts"
import { Member } from "../../runtime/host/Member.ts"
import type { Reconfigurator } from "../../runtime/host/Reconfigurator.ts"
import { type HostServices, Transport } from "../../runtime/transport/Transport.ts"
import { CHANGES_MAX, UNREACHABLE } from "../../server/membership/membership.ts"
import { HostPorts } from "../hostPorts.ts"
import { layerMember } from "../NodeGroup.ts"
import { Admission, makePeers, REPORT_AFTER_MS } from "./admission.ts"
import {
  CHANGE_HOLD_MS,
  JoinPreemptedError,
  POLL_MS,
  requestChange,
  stepRemoval
} from "./changes.ts"
import {
  getOwnNode,
  isJoining,
  type MemberIdentity,
  readLiveGroups,
  removeFormerMembers,
  saveIdentity,
  saveNewIdentity
} from "./identity.ts"
import { checkPeers, monitor } from "./monitor.ts"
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

const WITHDRAW_TIMEOUT_MS = 30_000
/** The shorter timeout after an abort, whose caller is waiting. A removal takes about a second. */
const ABORTED_WITHDRAW_MS_MAX = 3_000

const ADDRESS_HINT =
  "correct this node's ID or its entry in the list of nodes, or let that address lead here"

/**
 * Obtains an identity and calls `start`. It does so again whenever the start reveals that the
 * identity cannot be used. Before `start` rejects, it must withdraw and stop the member.
 */
export const startMember = async <A>(
  settings: ClusterSettings,
  start: (member: ClusterMember) => Promise<A>
): Promise<A> => {
  const data = settings.ports.openDirectory(settings.dataDir)
  for (let dataLoss: string | undefined; ;) {
    const identity = await admit(settings, data, dataLoss)
    try {
      return await start(new ClusterMember(settings, identity, data))
    } catch (error) {
      if (!needsNewIdentity(error)) throw error
      dataLoss = isDataLossError(error) ? formatCause(error) : undefined
    }
  }
}

/** Locks the directory until it holds the node's identity. From then on, the log has a lock. */
const admit = async (settings: ClusterSettings, data: Disk, dataLoss: string | undefined) => {
  const unlock = settings.ports.lockDirectory(data.path)
  if (typeof unlock !== "function") throw new StorageError(unlock)
  try {
    const identity = await new Admission(settings, data, dataLoss).resolve()
    if (!identity.hasJoined) saveNewIdentity(data, identity)
    return identity
  } finally {
    unlock()
  }
}

const needsNewIdentity = (error: unknown): boolean =>
  isDataLossError(error) ||
  error instanceof JoinPreemptedError ||
  error instanceof RivalError ||
  isRemoval(error)

interface MemberHooks {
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
  private reconfigurator: Reconfigurator | undefined
  /** Whether the members may have endorsed this node's request to join. */
  private mayBeEndorsed = false
  /** The changes that this node is asking for, as JSON, and until when. */
  private readonly asked = new Map<string, number>()
  private host: HostServices | undefined
  /** What {@link record} has added to the stored identity. */
  private updates: Partial<MemberIdentity> = {}

  constructor(settings: ClusterSettings, identity: MemberIdentity, data?: Disk) {
    this.settings = settings
    this.identity = identity
    this.data = data
    this.peers = makePeers(settings, this.answer)
  }

  /** The newest epoch that the node knows, or else the epoch that it is joining. */
  get epoch() {
    const { group } = this.identity
    return this.reconfigurator?.epoch() ?? { group, role: "candidate", connected: [], seen: [] }
  }

  /** Whether the node has endorsed a change for which nobody asks it any longer. */
  get hasAbandonedChange(): boolean {
    return this.asked.size === 0 && this.reconfigurator?.epoch()?.endorsed !== undefined
  }

  /** Aborts when the member stops or its start is canceled. */
  get signal(): AbortSignal {
    return AbortSignal.any([this.stopping.signal, this.settings.signal])
  }

  /** Whether the node is serving in an epoch, with links to a quorum of its members. */
  get isReady(): boolean {
    const { group, role, connected } = this.epoch
    const linked = new Set([this.identity.id, ...connected]).size
    return role === "member" && linked >= getQuorumSize(group) && this.host?.isReady?.("") === true
  }

  /** Provides what `Replica.layer` requires. */
  layer(hooks: MemberHooks): ReturnType<typeof layerMember> {
    const { id, group, seed } = this.identity
    const { listen, limits, ports, operators } = this.settings
    const store = this.data && { dataDir: join(this.data.path, `${id}`) }
    const onHalt = (failure: Error): void => {
      if (this.stopping.signal.aborted) return
      this.recordDataLoss(failure)
      hooks.onHalt(failure)
    }
    const onStart = (running: Reconfigurator): void => {
      this.reconfigurator = running
      monitor(this, this.stopping.signal).catch(onHalt)
    }
    const overrides = { onStart, onHalt, onLeave: onHalt, explainsPeers: true }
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
      Layer.provideMerge(layerMember(group, id, { listen, limits, ...store })),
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

  /**
   * Resolves once the cluster has added the node. Call it when the node is listening.
   * @throws JoinPreemptedError
   */
  async join(): Promise<void> {
    const { peers, identity, settings, signal, data } = this
    // A node that has run an epoch has already joined. If it was removed, the chain will tell it.
    if (!isJoining(identity) || (data && readLiveGroups(data, identity.id))) return
    const { cluster, group } = identity
    const own = getOwnNode(identity)
    const others = listAddresses([...group.nodes, ...settings.template.nodes]).filter(
      (address) => address !== own.address
    )
    for (let reachedMs = performance.now(); this.epoch.role === "candidate";) {
      const { view, obstacle } = await requestChange(peers, cluster, others, group)
      const isDecided = view.active !== undefined && view.active.number >= group.epoch!
      if (isDecided && view.active.group.nodes.every(({ key }) => key !== own.key))
        throw new JoinPreemptedError("a concurrent membership change took precedence: try again")
      if (!obstacle.startsWith(UNREACHABLE)) reachedMs = performance.now()
      this.mayBeEndorsed = performance.now() < reachedMs + REPORT_AFTER_MS
      if (!this.mayBeEndorsed)
        peers.report(own.address, `cannot join: the members ${obstacle}; ${ADDRESS_HINT}`)
      await sleep(POLL_MS, undefined, { signal })
    }
  }

  /**
   * Resolves if no rival has started and the node serves in the cluster's newest epoch. Call it
   * after the catch-up. Excluded or stale nodes can form a quorum before their links halt them.
   */
  async confirm(): Promise<void> {
    const { signal } = this
    const isCatchingUp = () => this.data !== undefined && !this.isReady
    while ((await checkPeers(this)) || isCatchingUp()) await sleep(POLL_MS, undefined, { signal })
  }

  /** Completes the start. Call it after {@link confirm}. */
  async markStarted(): Promise<void> {
    const { identity, data } = this
    this.isStarting = false
    if (data === undefined) return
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
    if (!isJoining(this.identity) || needsNewIdentity(error)) return
    const { peers, identity, settings } = this
    const { address, report, signal } = settings
    report(`withdrawing from the cluster after a failed start: ${getErrorMessage(error)}`)
    const isOwn = ({ key }: MemberConfig) => key === getOwnNode(identity).key
    const startMs = performance.now()
    const limitMs = () => (signal.aborted ? ABORTED_WITHDRAW_MS_MAX : WITHDRAW_TIMEOUT_MS)
    for (; performance.now() < startMs + limitMs(); await sleep(POLL_MS)) {
      const view = await peers.send(identity.cluster, listAddresses(identity.group.nodes))
      // A node that an operator has already removed must not join again by itself.
      if (!this.updates.hasWithdrawn && view.hasQuorum && view.active!.group.nodes.some(isOwn))
        this.record({ hasWithdrawn: true }, "record the withdrawal")
      const pending = stepRemoval(peers, view, isOwn, this.mayBeEndorsed ? identity.group.epoch : 0)
      if ((await pending.catch(getErrorMessage)) === undefined) return
    }
    const hint = `restart it, or run: npx quorate remove ${address} --nodes HOST:PORT`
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
    if (!(failure instanceof ReplicaError)) return
    if (failure.dataLoss !== true && failure.removed !== false) return
    const hasJoined = this.identity.hasJoined || !this.isStarting
    this.record({ hasJoined, dataLoss: formatCause(failure) }, "quarantine stale data")
  }

  /** Updates the stored identity of a node that has already failed, and so must not throw. */
  private record(update: Partial<MemberIdentity>, purpose: string): void {
    this.updates = { ...this.updates, ...update }
    try {
      if (this.data !== undefined) saveIdentity(this.data, { ...this.identity, ...this.updates })
    } catch (error) {
      this.settings.report(`failed to ${purpose}: ${getErrorMessage(error)}; replace the disk`)
    }
  }

  private readonly answer: Answer = async (change) => {
    const error = (change && this.change(change)) ?? ""
    const { identity, reconfigurator: node } = this
    const epoch = node?.epoch()
    return makeStatus({
      name: identity.group.group,
      address: this.settings.address,
      cluster: identity.cluster,
      key: getOwnNode(identity).key!,
      size: this.epoch.group.nodes.length,
      ...(epoch && {
        epoch: {
          group: JSON.stringify(epoch.group),
          isOpen: epoch.role === "member",
          seen: [...epoch.seen],
          idMax: epoch.idMax,
          history: [...epoch.history]
        }
      }),
      isReady: this.isReady && !this.isStarting,
      fixedReason: node?.fixedReason ?? "",
      notes: listNotes(epoch),
      error
    })
  }

  /** Returns the reason why the step is rejected, or has not taken effect yet. */
  private change({ cluster, step }: Change): string {
    const { identity } = this
    if (cluster !== identity.cluster) return `this node belongs to cluster ${identity.cluster}`
    const next = step.case === "change" ? decodeGroup(step.value) : undefined
    return next === undefined ? "invalid step: expected a valid group" : this.ask(next)
  }

  /** Asks the node for a change during the next `CHANGE_HOLD_MS`, and returns what it waits for. */
  ask(next: GroupConfig): string {
    const { asked, reconfigurator: node, stopping } = this
    if (node === undefined || stopping.signal.aborted) return "the node is not running"
    const json = JSON.stringify(next)
    const isNew = !asked.has(json)
    if (isNew && asked.size >= CHANGES_MAX) return `too many changes (limit: ${CHANGES_MAX})`
    asked.set(json, performance.now() + CHANGE_HOLD_MS)
    if (isNew) void this.hold(node, next, json)
    return node.explain(next)
  }

  private async hold(node: Reconfigurator, next: GroupConfig, json: string): Promise<void> {
    const fiber = Effect.runFork(Effect.ignore(node.change(next)))
    const isWanted = () =>
      performance.now() < this.asked.get(json)! && !this.stopping.signal.aborted
    while (fiber.pollUnsafe() === undefined && isWanted())
      await sleep(POLL_MS, undefined, { ref: false })
    fiber.interruptUnsafe()
    this.asked.delete(json)
  }
}
