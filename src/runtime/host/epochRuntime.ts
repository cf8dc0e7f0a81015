/**
 * Assembles and owns everything that a node runs for one epoch:
 * - The protocol engine, and the `HostBinding` that connects it to timers and to its peers.
 * - The WAL.
 * - The gateway, which serves calls that arrive as ordinary unary RPCs.
 * - The clients with which the node calls its own group.
 * - The fibers that run the handlers' Effects.
 *
 * Each epoch has its own set of these components, and its own channel to each peer and client. A
 * vote from one membership therefore never counts toward a quorum of another. The lifecycle is
 * `open` (replay the WAL), `listen`, `stopAccepting` and `end`.
 */

import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { toHex } from "../../base/bytes.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Disk } from "../../base/ports.ts"
import { isError } from "../../base/realm.ts"
import { ReplicaError } from "../../group/errors.ts"
import type { Group } from "../../group/Group.ts"
import { applyGroupLimits } from "../../group/groupLimits.ts"
import { checkUnaryAccess } from "../../group/hostIdentity.ts"
import { getCaller, isLoopback, type Requesters } from "../../group/linkPolicy.ts"
import type { Channel } from "../../link/channel.ts"
import { HandlerFibers } from "../../protocol/handlerFibers.ts"
import { ANONYMOUS_CLIENTS, LOCAL_CLIENT } from "../../server/engine/calls/sessions.ts"
import {
  withDeterminismCheck,
  withMutationCheck
} from "../../server/engine/handlers/wrapHandlers.ts"
import { ProtocolDefinitionError } from "../../server/engine/types/protocol.ts"
import type { NodePorts, ReplicaNode } from "../../server/node.ts"
import { WalScrubber } from "../../server/wal/scrubber.ts"
import { Wal } from "../../server/wal/wal.ts"
import { FsyncTimer } from "../../telemetry/diskLatency.ts"
import { checkCheckpointSize, HealthMonitor } from "../../telemetry/replicaMonitor.ts"
import { STORE_ID_BYTES } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { EpochState } from "../../wire/messages/epochStatus.ts"
import { deriveAnonymousKey } from "../../wire/signedBytes.ts"
import { getPreciseMs, type Observers, observeNode } from "../telemetry/attachObservers.ts"
import { type LogPrinter, recordLine } from "../telemetry/operatorLog.ts"
import { randomBytes } from "../transport/clocks.ts"
import { Gateway } from "./gateway.ts"
import { HostBinding } from "./hostBinding.ts"
import type { MemberStatus } from "./Member.ts"
import { toPenaltyOptions } from "./penaltyOptions.ts"
import { ReplicaClient } from "./replicaClient.ts"
import type { SharedHost } from "./SharedHost.ts"
import { type ReplicaSetup, resolveThresholdKeyring } from "./validateMember.ts"

/** The dependencies that all epochs of a node share. */
export interface ReplicaDeps extends ReplicaSetup {
  readonly observers: Observers
  readonly limits: Limits
  readonly context: Context.Context<never>
  readonly sharedHost: SharedHost["Service"]
  readonly print: LogPrinter
}

export interface EpochRuntimeOptions {
  readonly deps: ReplicaDeps
  readonly group: Group["Service"]
  readonly requesters: Requesters
  /** The epoch's storage, or `undefined` if the node has no disk. */
  readonly disk: Disk | undefined
  /** Whether to create an empty WAL if none exists. */
  readonly init: boolean
  readonly state: () => EpochState | undefined
  readonly ports: Pick<NodePorts, "halt" | "epoch" | "onEpochEnded">
}

export class EpochRuntime {
  readonly node: ReplicaNode<Channel>
  readonly group: Group["Service"]
  readonly log: Wal | undefined
  readonly disk: Disk | undefined
  /** The context of the handlers' Effects, which includes clients of the node's own services. */
  readonly context: Context.Context<never>
  readonly gateway: Gateway
  private readonly binding: HostBinding
  private readonly options: EpochRuntimeOptions
  /** Makes the calls that handlers start. */
  private readonly client: ReplicaClient
  /** Makes calls on behalf of standard gRPC and Connect clients. */
  private readonly anonymousClient: ReplicaClient
  private readonly fibers: HandlerFibers
  private readonly observed: ReturnType<typeof observeNode>
  private unobserve = (): void => {}
  private stopScrubbing = (): void => {}
  private unregister: (() => void) | undefined

  /**
   * Creates the runtime incrementally, yielding the fraction of the WAL that has been replayed.
   *
   * @throws ReplicaError if the WAL is unusable or a protocol definition is invalid
   */
  static *open(baseOptions: EpochRuntimeOptions): Generator<number, EpochRuntime> {
    const limits = applyGroupLimits(baseOptions.group, baseOptions.deps.limits)
    const options = { ...baseOptions, deps: { ...baseOptions.deps, limits } }
    const fsyncTimer = new FsyncTimer(getPreciseMs)
    const runtime = new EpochRuntime(options, openWal(options, fsyncTimer))
    // Boot outside the constructor. A single-node group has no peers to wait for, so booting can
    // already run handlers, and their Effects need fields that the constructor assigns last.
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
    const { deps, group } = options
    const { protocols, member, transport, observers, limits } = deps
    this.group = baseOptions.group
    this.disk = options.disk
    this.log = log
    const common = { group, self: member.id, limits }
    this.observed = observeNode(observers, {
      ...common,
      protocols: protocols.map(({ spec }) =>
        member.development ? withDeterminismCheck(withMutationCheck(spec), Effect.isEffect) : spec
      )
    })
    this.binding = this.makeBinding(this.observed)
    this.node = this.binding.node
    const { signer } = member
    const { endpoint } = this.node
    const clientOptions = { ...common, endpoint, transport, observers, signer }
    this.client = new ReplicaClient({ ...clientOptions, name: LOCAL_CLIENT })
    // Anonymous calls use a key derived from the node's key. Under the node's own key, peers would
    // give them a member's privileges, which in a crash-tolerant group include operator access.
    const publicKey = signer && deriveAnonymousKey(signer.publicKey)
    this.anonymousClient = new ReplicaClient({
      ...clientOptions,
      signer: undefined,
      publicKey,
      name: ANONYMOUS_CLIENTS
    })
    this.context = makeHandlerContext(protocols, this.client, deps.context)
    const annotations = { group: group.name, node: member.id }
    this.fibers = new HandlerFibers(this.context, {
      annotations,
      onLateDefect: (thrown) => {
        const detail = `a handler threw after its call had ended: ${thrown.message}`
        deps.sharedHost.host.reporter.report("handler_threw", detail, { ...annotations, thrown })
      }
    })
    this.gateway = new Gateway({
      ...common,
      client: this.anonymousClient,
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
    const { deps, group } = this.options
    const { member, limits } = deps
    const { host } = deps.sharedHost
    const annotations = { group: group.name, node: member.id }
    const peers = group.system.members.filter((id) => id !== member.id)
    const monitor = new HealthMonitor({
      endpoint: this.node.endpoint,
      status: this.node.engine.status,
      writingMs: () => fsyncTimer.writingMs,
      // Once an epoch is ending, the operator may stop the members that are being removed. Report
      // unreachable peers only while the epoch is active, so that this raises no false alarm.
      others: () => (this.options.state() === "active" ? peers : []),
      report: (line, reason, peer) => host.reporter.log(line, { ...annotations, reason, peer }),
      onLeaderChange: (leader, replaced) => {
        recordLine(
          "Info",
          `node ${member.id}: leader changed: ${leader === 0 ? "no leader" : `node ${leader}`}`
        )
        if (replaced === undefined) return
        const detail = `node ${leader} replaced node ${replaced}`
        this.binding.incidents.report("leader change", detail, { peer: replaced })
      }
    })
    const { log } = this
    let reported: MemberStatus | undefined
    const tick = (): void => {
      monitor.tick(getPreciseMs())
      const isNews = reported === undefined || reported.leader !== monitor.leader
      if (isNews && ["active", "closing"].includes(this.options.state() ?? "")) {
        reported = { epoch: group.epoch, addresses: group.addresses, leader: monitor.leader }
        member.onStatus?.(reported)
      }
      const warning = checkCheckpointSize(log?.stateBytes ?? 0, limits.fetchBytesMax)
      if (warning !== undefined)
        host.reporter.log(warning, { ...annotations, reason: "state_nearly_full" })
    }
    const unwatch = host.addTickable({ tick, isIdle: true })
    const stateBytesMax = limits.fetchBytesMax
    const unobserve = this.observed.begin(this.binding, {
      monitor,
      log,
      disk: fsyncTimer,
      stateBytesMax
    })
    this.unobserve = () => {
      unwatch()
      unobserve()
    }
  }

  /** Rereads the WAL in the background until the epoch ends, to detect corruption early. */
  private scrub(): void {
    const { log, disk } = this
    if (log === undefined || disk === undefined) return
    const { limits, sharedHost } = this.options.deps
    const warn = (line: string) => this.warn("wal_corrupt", line)
    const scrubber = new WalScrubber({ log, disk, pauseMs: limits.scrubPauseMs, warn })
    const stopTicks = sharedHost.host.addTickable({
      tick: () => scrubber.tick(getPreciseMs()),
      isIdle: true
    })
    this.stopScrubbing = () => {
      stopTicks()
      scrubber.stop()
    }
  }

  /** Logs a warning about the WAL. It bypasses the host's rate limit, so it is never suppressed. */
  private warn(reason: string, line: string): void {
    const { print, member } = this.options.deps
    print("Warn", `node ${member.id}: ${line}`, { reason })
  }

  /** Serves the node at its host's address, and connects it to the other members. */
  readonly listen: Effect.Effect<void, ReplicaError> = Effect.suspend(() => {
    const { deps, group, state } = this.options
    const { sharedHost, member, protocols } = deps
    const opened = sharedHost.open({
      group,
      acceptsCalls: () => state() !== "announced",
      peer: (ends) => this.binding.dialer.resolvePeer(ends),
      services: protocols.map(({ descriptor }) => descriptor),
      allowsReflection: checkUnaryAccess(group, "own port") === undefined,
      // An epoch that is over rejects calls, even if its successor has not started yet.
      isReady: () => this.node.endpoint.isReady && state() !== "over",
      checkUnary: (method) => this.gateway.check({ method }),
      unary: (call, done) => this.gateway.call(call, done)
    })
    return Effect.mapBoth(opened, {
      onSuccess: (unregister) => {
        const tick = () => this.gateway.tick(getPreciseMs())
        const stopTicks = sharedHost.host.addTickable({ tick, isIdle: true })
        this.unregister = () => {
          stopTicks()
          unregister()
        }
        this.binding.start()
      },
      onFailure: (failure) =>
        new ReplicaError({
          location: `node ${member.id}, address ${sharedHost.address}`,
          ...failure
        })
    })
  })

  /** Rejects new calls and channels from now on. */
  stopAccepting(): void {
    this.node.endpoint.stopAccepting()
    this.gateway.close()
    this.client.close()
    this.anonymousClient.close()
  }

  /**
   * Closes the node's channels with the given reason. The node sends nothing afterward.
   * @param onReleased called when the store of an epoch after the first can be opened again
   */
  end(goodbye?: Goodbye, onReleased?: () => void): void {
    this.stopAccepting()
    this.binding.stop(goodbye)
    this.unregister?.()
    this.unobserve()
    this.stopScrubbing()
    if (this.disk !== this.options.deps.member.disk) this.disk?.close(onReleased)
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

  private makeBinding({ protocols, observers }: ReturnType<typeof observeNode>): HostBinding {
    const { deps, group, ports, requesters } = this.options
    const { member, transport, limits, sharedHost } = deps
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
      return new HostBinding({
        host: sharedHost.host,
        group,
        self: member.id,
        protocols,
        observers,
        limits,
        transport,
        wal: this.log,
        keyring,
        decorateCore,
        penalties: toPenaltyOptions(member.penalties ?? {}, group.security !== "plaintext"),
        getCaller: (name) => getCaller(access, name, signer?.publicKey),
        ports: {
          ...ports,
          run: (token, effect, about) =>
            this.fibers.start(token, effect, about, (outcome) =>
              this.node.core.handleEffectResult(token, outcome)
            ),
          interrupt: (token) => this.fibers.interrupt(token)
        }
      })
    } catch (error) {
      throw toReplicaError(error, location)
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

/** Adds clients of the node's own services to a context. Clients already in it take precedence. */
const makeHandlerContext = (
  protocols: ReplicaDeps["protocols"],
  client: ReplicaClient,
  provided: Context.Context<never>
): Context.Context<never> => {
  const clients = protocols.map((protocol) => protocol["~quorate/Protocol"].client(client))
  return Context.mergeAll(...clients, provided)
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
  { group, deps, disk, init }: EpochRuntimeOptions,
  fsyncTimer: FsyncTimer
): Wal | undefined => {
  if (!group.durable || disk === undefined) return undefined
  const log = Wal.open({
    disk,
    init,
    limits: deps.limits,
    storeId: randomBytes(STORE_ID_BYTES),
    owner: formatOwner(deps.member.id, group.name),
    onWriteStart: fsyncTimer.start
  })
  if (log instanceof Wal) return log
  throw new ReplicaError(log)
}
