/** One epoch of a group at this node: its engine, log, gateway and Effects, from open to end. */

import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Disk } from "../../base/ports.ts"
import type { Channel } from "../../link/link.ts"
import type { GroupNode, GroupNodePorts } from "../../replica/endpoint.ts"
import { LogScrubber } from "../../replica/wal/scrubber.ts"
import { LogCore } from "../../replica/wal/wal.ts"
import { ProtocolInvalid } from "../../server/handlers/registry.ts"
import { frozen, twice } from "../../server/handlers/wrapHandlers.ts"
import { ITSELF, PLAIN_CLIENTS } from "../../server/sessions.ts"
import { DiskTimes } from "../../telemetry/diskLatency.ts"
import { checkpointWarning, NodeWatch } from "../../telemetry/replicaMonitor.ts"
import { STORE_ID_BYTES } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { EpochState } from "../../wire/messages/epochState.ts"
import { plainClientsKey } from "../../wire/signedBytes.ts"
import { ReplicaFailed } from "../group/errors.ts"
import type { Group } from "../group/Group.ts"
import { limitsIn } from "../group/groupLimits.ts"
import { unlinkedProblem } from "../group/hostIdentity.ts"
import { callerOf, isLoopback } from "../group/linkPolicy.ts"
import { type Observers, observeNode, preciseMs } from "../telemetry/attachObservers.ts"
import { type Print, remember } from "../telemetry/operatorLog.ts"
import { randomBytes } from "../transport/clocks.ts"
import { Gateway } from "./gateway.ts"
import { HandlerFibers } from "./handlerFibers.ts"
import { HostedNode } from "./hostBinding.ts"
import { NodeClient } from "./localClient.ts"
import { penaltyOptions } from "./penaltyOptions.ts"
import type { SharedHost } from "./SharedHost.ts"
import type { Role } from "./validateMember.ts"

/** The parts of a node that its epochs share. */
export interface NodeParts extends Role {
  readonly observers: Observers
  readonly limits: Limits
  readonly context: Context.Context<never>
  readonly sharedHost: SharedHost["Service"]
  readonly print: Print
}

export interface NodeRunOptions {
  readonly parts: NodeParts
  readonly group: Group["Service"]
  /** `undefined` in a group that is not durable. */
  readonly disk: Disk | undefined
  /** True: makes a store where there is none. */
  readonly init: boolean
  readonly state: () => EpochState | undefined
  readonly ports: Pick<GroupNodePorts, "halt" | "epoch" | "epochEnded">
}

export class NodeRun {
  readonly node: GroupNode<Channel>
  readonly group: Group["Service"]
  readonly log: LogCore | undefined
  readonly disk: Disk | undefined
  /** What Effects of handlers get: clients of the node's own services, and more. */
  readonly context: Context.Context<never>
  private readonly hosted: HostedNode
  private readonly options: NodeRunOptions
  private readonly gateway: Gateway
  /** For the calls of handlers. */
  private readonly client: NodeClient
  /** For the calls of plain clients. */
  private readonly plain: NodeClient
  private readonly fibers: HandlerFibers
  private readonly observed: ReturnType<typeof observeNode>
  private unobserve = (): void => {}
  private stopScrubbing = (): void => {}
  private leave: (() => void) | undefined

  /**
   * Makes the node of an epoch in steps. Yields how much of its log it has read, from 0 to 1.
   * @throws ReplicaFailed
   */
  static *opening(given: NodeRunOptions): Generator<number, NodeRun> {
    const limits = limitsIn(given.group, given.parts.limits)
    const options = { ...given, parts: { ...given.parts, limits } }
    const times = new DiskTimes(preciseMs)
    const run = new NodeRun(options, openLog(options, times))
    // A node that is alone begins at once, and may run Effects.
    const invalid = yield* run.node.booting()
    if (invalid !== undefined) throw new ReplicaFailed(invalid)
    if (run.log?.repaired !== undefined) run.warn("log_truncated", run.log.repaired)
    run.observe(times)
    run.scrub()
    return run
  }

  private constructor(given: NodeRunOptions, log: LogCore | undefined) {
    const options = { ...given, group: servedAt(given) }
    this.options = options
    const { parts, group } = options
    const { protocols, member, carrier, observers, limits } = parts
    this.group = given.group
    this.disk = options.disk
    this.log = log
    const own = { group, self: member.id, limits }
    this.observed = observeNode(observers, {
      ...own,
      protocols: protocols.map(({ spec }) => (member.development ? twice(frozen(spec)) : spec))
    })
    this.hosted = this.makeNode(this.observed)
    this.node = this.hosted.node
    const { signer } = member
    const client = { ...own, node: this.node, carrier, observers, signer }
    this.client = new NodeClient({ ...client, name: ITSELF })
    // The node does not lend them its key: they would have the rights of a member.
    const publicKey = signer && plainClientsKey(signer.publicKey)
    this.plain = new NodeClient({ ...client, signer: undefined, publicKey, name: PLAIN_CLIENTS })
    this.context = contextOf(protocols, this.client, parts.context)
    this.fibers = new HandlerFibers(this.context)
    this.gateway = new Gateway({
      ...own,
      node: this.node,
      client: this.plain,
      observers,
      protocols: protocols.map(({ spec }) => spec)
    })
  }

  /** Adds the node to the metrics of the process, and tells its operator what goes wrong. */
  private observe(disk: DiskTimes): void {
    const { parts, group } = this.options
    const { member, limits } = parts
    const { host } = parts.sharedHost
    const about = { group: group.name, node: member.id }
    const others = group.system.members.filter((id) => id !== member.id)
    const watch = new NodeWatch({
      node: this.node,
      writingMs: () => disk.writingMs,
      // Members that have left the group stop.
      others: () => (this.options.state() === "active" ? others : []),
      report: (line, peer) =>
        host.reporter.log(line, { ...about, reason: peer === undefined ? "slow" : "away", peer }),
      led: (by, replaced) => {
        remember("Info", `node ${member.id}: ${by === 0 ? "nobody" : `node ${by}`} leads`)
        if (replaced === undefined) return
        const detail = `node ${by} has replaced node ${replaced}`
        this.hosted.incidents.report("leader change", detail, { peer: replaced })
      }
    })
    const { log } = this
    const tick = (): void => {
      watch.tick(preciseMs())
      const warning = checkpointWarning(log?.stateBytes ?? 0, limits.fetchBytesMax)
      if (warning !== undefined) host.reporter.log(warning, { ...about, reason: "state_filled" })
    }
    const unwatch = host.every({ tick, rests: true })
    const stateBytesMax = limits.fetchBytesMax
    const unobserve = this.observed.begin(this.hosted, { watch, log, disk, stateBytesMax })
    this.unobserve = () => {
      unwatch()
      unobserve()
    }
  }

  /** Verifies the log in the background until the epoch ends. */
  private scrub(): void {
    const { log, disk } = this
    if (log === undefined || disk === undefined) return
    const { limits, sharedHost } = this.options.parts
    const warn = (line: string) => this.warn("log_corrupt", line)
    const scrubber = new LogScrubber({ log, disk, pauseMs: limits.scrubPauseMs, warn })
    const stopTicks = sharedHost.host.every({ tick: () => scrubber.tick(preciseMs()), rests: true })
    this.stopScrubbing = () => {
      stopTicks()
      scrubber.stop()
    }
  }

  /** Bypasses the host's rate limit for log lines, because no such warning may be dropped. */
  private warn(reason: string, line: string): void {
    const { print, member } = this.options.parts
    print("Warn", `node ${member.id}: ${line}`, { reason })
    member.warn?.(line)
  }

  /** Serves the node at its host's address, and connects it to the other members. */
  readonly listen: Effect.Effect<void, ReplicaFailed> = Effect.suspend(() => {
    const { parts, group, state } = this.options
    const { sharedHost, member, protocols } = parts
    const opened = sharedHost.open({
      group,
      answers: () => state() !== "announced",
      peer: (ends) => this.hosted.transport.peer(ends),
      services: protocols.map(({ descriptor }) => descriptor),
      isDescribed: unlinkedProblem(group, true) === undefined,
      // Between two epochs the group runs no calls.
      isReady: () => this.node.isReady && state() !== "over",
      unary: (call, done) => this.gateway.call(call, done),
      greet: (greeting) => this.gateway.greet(greeting),
      fetch: this.hosted.fetches.serve
    })
    return Effect.mapBoth(opened, {
      onSuccess: (leave) => {
        this.leave = leave
        this.hosted.start()
      },
      onFailure: (why) =>
        new ReplicaFailed({ where: `node ${member.id}, address ${sharedHost.address}`, ...why })
    })
  })

  /** Refuses new calls and channels from now on. */
  refuse(): void {
    this.node.refuse()
    this.gateway.close()
    this.client.close()
    this.plain.close()
  }

  /** Closes the node's channels with `why` as the reason. It sends nothing from now on. */
  end(why?: Goodbye): void {
    this.refuse()
    this.hosted.stop(why)
    this.leave?.()
    this.unobserve()
    this.stopScrubbing()
    if (this.disk !== this.options.parts.member.disk) this.disk?.close()
  }

  /** Interrupts the Effects of handlers, and waits until they have ended. */
  get stopHandlers(): Effect.Effect<void> {
    return this.fibers.stop
  }
  /** True while a log record is not durable yet. */
  get writing(): boolean {
    const { log } = this
    return log !== undefined && log.failure === undefined && log.durable < log.appended
  }

  private makeNode({ protocols, watch }: ReturnType<typeof observeNode>): HostedNode {
    const { parts, group, ports } = this.options
    const { member, carrier, limits, sharedHost } = parts
    const where = `node ${member.id} of group "${group.name}"`
    const { signer, verifier, makeCore } = member
    const { digest, keys } = group
    const keyring = signer && verifier && { scope: { digest, epoch: 0 }, keys, signer, verifier }
    try {
      return new HostedNode({
        host: sharedHost.host,
        group,
        self: member.id,
        protocols,
        observers: watch,
        limits,
        carrier,
        sha256: member.sha256,
        log: this.log,
        keyring,
        makeCore,
        warn: member.warn,
        penalties: penaltyOptions(member.penalties ?? {}, group.links !== "plaintext"),
        callerOf: (name) => callerOf(group, name, signer?.publicKey),
        ports: {
          ...ports,
          run: (token, effect) =>
            this.fibers.start(token, effect, (news) => this.node.core.ran(token, news)),
          interrupt: (token) => this.fibers.interrupt(token)
        }
      })
    } catch (error) {
      throw protocolFailed(error, where)
    }
  }
}

/**
 * The group, and whether this node serves plain clients. Each epoch has a file of its own, which
 * may close what was open.
 */
const servedAt = ({ group, parts: { member, sharedHost } }: NodeRunOptions): Group["Service"] => {
  // The file may have addresses of this machine alone, behind which others reach the node.
  const byDefault = isLoopback(sharedHost.address) ? undefined : false
  return { ...group, plainClients: member.plainClients ?? group.plainClients ?? byDefault }
}

/** Adds clients of the node's own services, except where the program has given others. */
const contextOf = (
  protocols: NodeParts["protocols"],
  client: NodeClient,
  given: Context.Context<never>
): Context.Context<never> => {
  const clients = protocols.map((protocol) => protocol["~quorate/Protocol"].client(client))
  return Context.mergeAll(...clients, given)
}

/** @throws `error`, if it is no {@link ProtocolInvalid} */
export const protocolFailed = (error: unknown, where: string): ReplicaFailed => {
  if (!(error instanceof ProtocolInvalid)) throw error
  return new ReplicaFailed({ where, what: error.message, remedy: "change the protocol" })
}

/** The name, not the digest: the log stays valid when addresses, f or members change. */
export const ownerOf = (id: NodeId, group: string): string => `node ${id} of group "${group}"`

const openLog = (
  { group, parts, disk, init }: NodeRunOptions,
  times: DiskTimes
): LogCore | undefined => {
  if (!group.durable || disk === undefined) return undefined
  const log = LogCore.open({
    disk,
    init,
    limits: parts.limits,
    storeId: randomBytes(STORE_ID_BYTES),
    owner: ownerOf(parts.member.id, group.name),
    watch: times.begin
  })
  if (log instanceof LogCore) return log
  throw new ReplicaFailed(log)
}
