/**
 * Assembles and owns everything that a node runs for one epoch:
 * - The pure `ReplicaNode`, whose ports it implements with real timers and links. Of each pair of
 *   members, one dials and the other accepts; see `shouldDial`.
 * - The WAL.
 * - The gateway, which serves calls that arrive as ordinary unary RPCs.
 * - The client with which the gateway calls the group.
 * - The fibers that run the handlers' Effects.
 *
 * Each epoch has its own set of these components, and its own channel to each peer and client. A
 * vote from one membership therefore never counts toward a quorum of another. The lifecycle is
 * `open` (replay the WAL), `listen`, `disconnect` and `end`.
 */

import * as Effect from "effect/Effect"
import { toHex } from "../../base/bytes.ts"
import { ANONYMOUS_CLIENTS } from "../../base/clientNames.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Limits } from "../../base/limits.ts"
import type { Memory } from "../../base/memory.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Disk } from "../../base/ports.ts"
import { isError } from "../../base/realm.ts"
import { withAddresses } from "../../base/withAddresses.ts"
import { DELAY_MS_MAX } from "../../client/effect/duration.ts"
import { ReplicaError } from "../../group/errors.ts"
import type { Group } from "../../group/Group.ts"
import { toEpochPlan } from "../../group/groupPlan.ts"
import {
  checkAdmitted,
  checkIdentity,
  checkUnaryAccess,
  makeDialHandshake
} from "../../group/hostIdentity.ts"
import { getCaller, isLoopback, type Requesters } from "../../group/linkPolicy.ts"
import type { Channel } from "../../link/channel.ts"
import { PROTOCOL_MISMATCH } from "../../link/checkHello.ts"
import type { PersistentChannel } from "../../link/linkPool.ts"
import { HandlerFibers } from "../../protocol/handlerFibers.ts"
import { shouldDial } from "../../server/dialOrder.ts"
import { STOPPING } from "../../server/endpoint.ts"
import {
  withDeterminismCheck,
  withMutationCheck
} from "../../server/engine/handlers/wrapHandlers.ts"
import { formatCall } from "../../server/engine/types/output.ts"
import { ProtocolDefinitionError } from "../../server/engine/types/protocol.ts"
import { makeNode, type NodePorts, type ReplicaNode } from "../../server/node.ts"
import { WalScrubber } from "../../server/wal/scrubber.ts"
import { Wal } from "../../server/wal/wal.ts"
import { FsyncTimer } from "../../telemetry/diskLatency.ts"
import { checkCheckpointSize, HealthMonitor } from "../../telemetry/replicaMonitor.ts"
import { type Hello, STORE_ID_BYTES } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { deriveAnonymousKey } from "../../wire/signedBytes.ts"
import { getPreciseMs, observeNode } from "../telemetry/attachObservers.ts"
import { IncidentReporter } from "../telemetry/incidents.ts"
import { recordLine } from "../telemetry/operatorLog.ts"
import { toSingleLine } from "../telemetry/rateLimitedLog.ts"
import { makeClock, randomBytes } from "../transport/clocks.ts"
import { Gateway } from "./gateway.ts"
import type { HandlerServices, ReplicaDeps } from "./handlerServices.ts"
import type { MemberStatus } from "./Member.ts"
import { PeerDialer } from "./peerDialer.ts"
import { PeerFetcher } from "./peerFetcher.ts"
import { toPenaltyOptions } from "./penaltyOptions.ts"
import { ReplicaClient } from "./replicaClient.ts"
import { resolveThresholdKeyring } from "./validateMember.ts"

export interface EpochRuntimeOptions {
  readonly deps: ReplicaDeps
  readonly group: Group["Service"]
  readonly limits: Limits
  readonly requesters: Requesters
  /** Set if all members must have the same requesters. See `Hello.requesters`. */
  readonly requestersDigest: Uint8Array | undefined
  readonly services: HandlerServices
  /** The epoch's storage, or `undefined` if the node has no disk. */
  readonly disk: Disk | undefined
  /** Whether to create an empty WAL if none exists. */
  readonly init: boolean
  /** Returns false once the epoch has a successor. */
  readonly isNewest: () => boolean
  readonly ports: Pick<NodePorts, "halt" | "wake">
}

export class EpochRuntime {
  readonly node: ReplicaNode<Channel>
  readonly group: Group["Service"]
  readonly log: Wal | undefined
  readonly disk: Disk | undefined
  readonly gateway: Gateway
  readonly fetches: PeerFetcher
  readonly dialer: PeerDialer
  readonly incidents: IncidentReporter
  private readonly options: EpochRuntimeOptions
  /** Makes calls on behalf of standard gRPC and Connect clients. */
  private readonly anonymousClient: ReplicaClient
  private readonly fibers: HandlerFibers
  private readonly memory: Memory
  private readonly observed: ReturnType<typeof observeNode>
  private readonly clock = makeClock()
  /** The channels to the members that this node dials. */
  private readonly dialed = new Map<NodeId, PersistentChannel>()
  /** The periodic tasks besides the node's own. */
  private readonly tasks: Array<() => void> = []
  /** What `disconnect` and `end` must undo. */
  private readonly cleanups = { disconnect: [] as Array<() => void>, end: [] as Array<() => void> }
  private wakeTimer: ReturnType<typeof setTimeout> | undefined
  private ignored = 0
  private lastMismatch: string | undefined

  /**
   * Creates the runtime incrementally, yielding the fraction of the WAL that has been replayed.
   *
   * @throws ReplicaError if the WAL is unusable or a protocol definition is invalid
   */
  static *open(options: EpochRuntimeOptions): Generator<number, EpochRuntime> {
    const fsyncTimer = new FsyncTimer(getPreciseMs)
    const runtime = new EpochRuntime(options, openWal(options, fsyncTimer))
    const invalid = yield* runtime.node.endpoint.bootSteps()
    if (invalid !== undefined) throw new ReplicaError(invalid)
    if (runtime.log?.repairWarning !== undefined)
      runtime.warn("wal_truncated", runtime.log.repairWarning)
    runtime.observe(fsyncTimer)
    runtime.scrub()
    return runtime
  }

  private constructor(baseOptions: EpochRuntimeOptions, log: Wal | undefined) {
    const options = {
      ...baseOptions,
      group: withAnonymousPolicy(baseOptions.group, baseOptions.deps)
    }
    this.options = options
    const { deps, group, limits, services } = options
    const { protocols, member, transport, observers } = deps
    this.group = baseOptions.group
    this.disk = options.disk
    this.log = log
    this.memory = services.memory.fork()
    this.cleanups.end.push(() => this.memory.close())
    const common = { group, self: member.id, limits }
    this.observed = observeNode(observers, {
      ...common,
      protocols: protocols.map(({ spec }) =>
        member.development ? withDeterminismCheck(withMutationCheck(spec), Effect.isEffect) : spec
      )
    })
    const annotations = { group: group.name, node: member.id }
    this.incidents = new IncidentReporter({
      members: group.system.members,
      nowMs: this.clock.nowMs,
      print: (line, about) => deps.sharedHost.host.warn(line, { ...about, ...annotations })
    })
    this.dialer = new PeerDialer({ ...common, transport, protocols: this.observed.protocols })
    this.fetches = new PeerFetcher(limits, () => this.node)
    this.node = this.makeNode(this.observed)
    const { signer } = member
    const plan = toEpochPlan(group)
    this.anonymousClient = new ReplicaClient({
      ...common,
      transport,
      observers,
      name: ANONYMOUS_CLIENTS,
      // Anonymous calls use a key derived from the node's key. Under the node's own key, peers
      // would give them a member's privileges, which can include operator access.
      publicKey: signer && deriveAnonymousKey(signer.publicKey),
      // The gateway counts replies by this epoch's quorums, so its calls cannot move to the next.
      getPlan: () => plan,
      parsePlan: () => undefined,
      getEndpoint: () => this.node.endpoint
    })
    const { context, onLateDefect } = services
    this.fibers = new HandlerFibers(context, { annotations, onLateDefect })
    this.gateway = new Gateway({
      ...common,
      client: this.anonymousClient,
      memory: this.memory,
      observers,
      onCombineThrew: (method, error) => {
        const thrown = isError(error) ? error : new Error(getErrorMessage(error))
        const detail = `combining the replies to ${method} failed: ${thrown.message}`
        deps.sharedHost.host.reporter.report("handler_threw", detail, { ...annotations, thrown })
      },
      protocols: protocols.map(({ spec }) => spec)
    })
  }

  /** Registers the node's metrics and starts monitoring its health. */
  private observe(fsyncTimer: FsyncTimer): void {
    const { deps, group, limits } = this.options
    const { member } = deps
    const { host } = deps.sharedHost
    const annotations = { group: group.name, node: member.id }
    const getName = (id: NodeId): string => withAddresses(`node ${id}`, group.addresses)
    const peers = group.system.members
      .filter((id) => id !== member.id)
      .map((id) => [id, getName(id)] as const)
    const monitor = new HealthMonitor({
      endpoint: this.node.endpoint,
      status: this.node.engine.status,
      writingMs: () => fsyncTimer.writingMs,
      // Once an epoch is ending, the operator may stop the members that are being removed. Report
      // unreachable peers only while the epoch is active, so that this raises no false alarm.
      others: () => (this.options.isNewest() ? peers : []),
      report: (line, reason, peer) => host.reporter.log(line, { ...annotations, reason, peer }),
      onLeaderChange: (leader, replaced) => {
        recordLine(
          "Info",
          `node ${member.id}: leader changed: ${leader === 0 ? "no leader" : `node ${leader}`}`
        )
        if (replaced === undefined) return
        const detail = `${getName(leader)} replaced ${getName(replaced)}`
        this.incidents.report("leader change", detail, { peer: replaced })
      }
    })
    const { log } = this
    let reported: MemberStatus | undefined
    const tick = (): void => {
      monitor.tick(getPreciseMs())
      const isNews = reported === undefined || reported.leader !== monitor.leader
      if (isNews && this.options.isNewest() && this.node.core.hasStarted) {
        reported = { epoch: group.epoch, addresses: group.addresses, leader: monitor.leader }
        member.onStatus?.(reported)
      }
      const warning = checkCheckpointSize(log?.stateBytes ?? 0, limits.fetchBytesMax)
      if (warning !== undefined)
        host.reporter.log(warning, { ...annotations, reason: "state_nearly_full" })
    }
    this.tasks.push(tick)
    const stateBytesMax = limits.fetchBytesMax
    const unobserve = this.observed.begin(this, {
      monitor,
      log,
      disk: fsyncTimer,
      stateBytesMax
    })
    this.cleanups.end.push(unobserve)
  }

  /** Rereads the WAL in the background until the epoch ends, to detect corruption early. */
  private scrub(): void {
    const { log, disk } = this
    if (log === undefined || disk === undefined) return
    const { limits } = this.options
    const warn = (line: string) => this.warn("wal_corrupt", line)
    const scrubber = new WalScrubber({ log, disk, pauseMs: limits.scrubPauseMs, warn })
    this.tasks.push(() => scrubber.tick(getPreciseMs()))
    this.cleanups.end.push(() => scrubber.stop())
  }

  /** Logs a warning about the WAL. It bypasses the host's rate limit, so it is never suppressed. */
  private warn(reason: string, line: string): void {
    const { print, member } = this.options.deps
    print("Warn", `node ${member.id}: ${line}`, { reason })
  }

  /**
   * Serves the node at its host's address, and connects it to the other members.
   * @param isNew see `ReplicaEndpoint.start`
   */
  listen(isNew: boolean): Effect.Effect<void, ReplicaError> {
    const { deps, group, isNewest } = this.options
    const { sharedHost, member, protocols } = deps
    const opened = sharedHost.open({
      group,
      peer: (ends) => this.dialer.resolvePeer(ends),
      services: protocols.map(({ descriptor }) => descriptor),
      allowsReflection: checkUnaryAccess(group, "own port") === undefined,
      isReady: () => this.node.endpoint.isReady && isNewest(),
      checkUnary: (method) => this.gateway.check({ method }),
      unary: (call, done) => this.gateway.call(call, done)
    })
    const location = `node ${member.id}, address ${sharedHost.address}`
    return Effect.mapBoth(opened, {
      onSuccess: (unregister) => {
        this.cleanups.disconnect.push(unregister)
        this.node.endpoint.start(isNew)
        this.connect()
      },
      onFailure: (failure) => new ReplicaError({ location, ...failure })
    })
  }

  private connect(): void {
    const { deps, group, ports } = this.options
    const { links } = deps.sharedHost.host
    const { endpoint } = this.node
    const getPort = (hello: Hello) =>
      hello.transfer ? this.fetches.uploadPort : endpoint.makePort()
    this.cleanups.disconnect.push(links.offer(group, getPort, (key) => checkAdmitted(group, key)))
    for (const [node, address] of group.addresses) {
      if (node === deps.member.id || !shouldDial(group.keys, deps.member.id, node)) continue
      const handshake = () => makeDialHandshake(group, node)
      const target = { ...this.dialer.getTarget(node, address), handshake }
      const port = { ...endpoint.makePort({ node, address }), onDialFailed: () => {} }
      this.dialed.set(node, links.openPersistentChannel(target, port))
    }
    ports.wake()
  }

  /** Skips the backoff for a member that has rejected this node because it was not ready. */
  redial(member: NodeId): void {
    this.dialed.get(member)?.retry()
  }

  tick(): void {
    if (this.lastMismatch !== undefined && this.isFullyConnected) this.lastMismatch = undefined
    this.fetches.tick()
    this.node.core.tick()
    this.gateway.tick(getPreciseMs())
    for (const task of this.tasks) task()
  }

  /**
   * Whether the host may tick less often. With the unary transport it may not, because there is no
   * open connection to break, and the node detects a failed peer only by calling it on ticks.
   */
  get isIdle(): boolean {
    return this.node.core.isIdle && this.fetches.isIdle && this.group.transport !== "unary"
  }

  /** The last protocol mismatch since this node was connected to all members, for its operator. */
  get notes(): ReadonlyArray<string> {
    return this.lastMismatch === undefined
      ? []
      : [`last refusal: ${toSingleLine(this.lastMismatch)}`]
  }

  private get isFullyConnected(): boolean {
    const { id } = this.options.deps.member
    return this.group.system.members.every((it) => it === id || this.node.endpoint.channelTo(it))
  }

  /** The counters for metrics. The link counters cover all groups on the host. */
  get counters() {
    return { ...this.options.deps.sharedHost.host.counters, ignored: this.ignored }
  }

  /** Rejects new calls and channels from now on. */
  stopAccepting(goodbye = STOPPING): void {
    this.node.endpoint.stopAccepting()
    this.gateway.close(goodbye)
    this.anonymousClient.close()
  }

  /** Closes the node's channels permanently. Its pending Effects continue. */
  disconnect(goodbye: Goodbye): void {
    for (const cleanup of this.cleanups.disconnect.splice(0)) cleanup()
    this.stopAccepting(goodbye)
    this.fetches.stop()
    this.node.endpoint.disconnectAll(goodbye)
    for (const channel of this.dialed.values()) channel.close(STOPPING)
  }

  /** Stops the engine, and closes any remaining channels with the given reason. */
  end(goodbye = STOPPING): void {
    this.node.core.stop()
    this.disconnect(goodbye)
    clearTimeout(this.wakeTimer)
    for (const cleanup of this.cleanups.end.splice(0)) cleanup()
    this.tasks.length = 0
    if (this.disk !== this.options.deps.member.disk) this.disk?.close()
  }

  /** Interrupts the handlers' Effects and waits for them to finish. */
  get stopHandlers(): Effect.Effect<void> {
    return this.fibers.stop
  }
  /** Whether the WAL has records that are still waiting to be synced. */
  get hasPendingWrites(): boolean {
    const { log } = this
    return log !== undefined && log.failure === undefined && log.durable < log.appended
  }

  private makeNode({ protocols, observers }: ReturnType<typeof observeNode>): ReplicaNode<Channel> {
    const { deps, group, limits, requesters, requestersDigest } = this.options
    const { member } = deps
    const location = `node ${member.id} of group "${group.name}"`
    const { signer, verifier, decorateCore } = member
    const { digest, keys } = group
    const threshold = resolveThresholdKeyring(deps, group)
    if (threshold !== undefined && "reason" in threshold)
      throw new ReplicaError({ location, ...threshold })
    const scope = { digest, epoch: 0 }
    const access = { ...group, operators: member.operators ?? group.operators }
    const listed = requesters === "any" ? undefined : new Set(requesters)
    const isListed = listed && ((key: Uint8Array) => listed.has(toHex(key)))
    const keyring = signer && verifier && { scope, keys, signer, verifier, isListed, threshold }
    try {
      return makeNode<Channel>({
        group: { ...group, requestersDigest },
        system: group.system,
        epoch: group.epoch,
        isEffect: Effect.isEffect,
        self: member.id,
        protocols,
        observers,
        limits,
        memory: this.memory,
        wal: this.log,
        keyring,
        decorateCore,
        penalties: toPenaltyOptions(member.penalties ?? {}, group.security !== "plaintext"),
        getCaller: (name) => getCaller(access, name, signer?.publicKey),
        checkLink: (peerHello, { session, unary }) =>
          this.dialer.check(peerHello, unary) ?? checkIdentity(group, peerHello, session),
        ports: this.makePorts()
      })
    } catch (error) {
      throw toReplicaError(error, location)
    }
  }

  private makePorts(): NodePorts {
    const { deps, group, ports } = this.options
    const { host } = deps.sharedHost
    return {
      ...ports,
      clock: this.clock,
      randomBytes,
      requestRange: this.fetches.request,
      run: (token, effect, about) =>
        this.fibers.start(token, effect, about, (outcome) =>
          this.node.core.handleEffectResult(token, outcome)
        ),
      interrupt: (token) => this.fibers.interrupt(token),
      report: (type, text, subject = {}, thrown) => {
        const detail = withAddresses(text, group.addresses)
        const event = type === "equivocation" ? type : subject.event
        const about = { ...subject, group: group.name, node: deps.member.id, thrown }
        if (event !== undefined)
          this.incidents.report(event, detail, { peer: subject.peer, call: formatCall(subject) })
        else if (type === "ignored") this.ignored++
        else host.reporter.report(type, detail, about)
      },
      wakeAt: (atMs) => {
        clearTimeout(this.wakeTimer)
        // Clamp a time in the past, because Node.js warns about negative delays.
        // A node that wakes early sets another timer.
        const delayMs = Math.max(0, Math.min(atMs - this.clock.nowMs(), DELAY_MS_MAX))
        this.wakeTimer = setTimeout(() => this.node.core.handleTimer(), delayMs)
      },
      onChannelClosed: (remote, end, wasOpen) => {
        const detail = end.goodbye?.detail
        if (!wasOpen && detail?.startsWith(PROTOCOL_MISMATCH)) this.lastMismatch = detail
        host.onLinkEnd(remote, end, wasOpen)
      }
    }
  }
}

/**
 * Returns the group with this node's effective `allowAnonymous` setting. It is evaluated for each
 * epoch, because a later group file may restrict access.
 */
const withAnonymousPolicy = (
  group: Group["Service"],
  { member, sharedHost }: Pick<ReplicaDeps, "member" | "sharedHost">
): Group["Service"] => {
  if (group.allowAnonymous === "mounted" && member.allowAnonymous !== false) return group
  // By default, a plaintext group serves anonymous clients if its file lists only loopback
  // addresses. The `listen` option can still expose this node, so disable that default if it does.
  const defaultPolicy = isLoopback(sharedHost.address) ? undefined : false
  return {
    ...group,
    allowAnonymous: member.allowAnonymous ?? group.allowAnonymous ?? defaultPolicy
  }
}

/** Converts a {@link ProtocolDefinitionError} to a `ReplicaError`, and rethrows any other error. */
export const toReplicaError = (error: unknown, location: string): ReplicaError => {
  if (!(error instanceof ProtocolDefinitionError)) throw error
  return new ReplicaError({ location, reason: error.message, hint: "fix the protocol definition" })
}

/**
 * Formats the owner that is recorded in a WAL. It uses the group's name instead of its digest, so
 * that the WAL stays valid when the configuration changes.
 */
export const formatOwner = (id: NodeId, group: string): string => `node ${id} of group "${group}"`

const openWal = (
  { group, deps, limits, disk, init }: EpochRuntimeOptions,
  fsyncTimer: FsyncTimer
): Wal | undefined => {
  if (!group.durable || disk === undefined) return undefined
  const log = Wal.open({
    disk,
    init,
    limits,
    storeId: randomBytes(STORE_ID_BYTES),
    owner: formatOwner(deps.member.id, group.name),
    onWriteStart: fsyncTimer.start
  })
  if (log instanceof Wal) return log
  throw new ReplicaError(log)
}
