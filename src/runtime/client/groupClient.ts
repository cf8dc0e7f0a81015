/**
 * A client that follows one group through its membership changes.
 *
 * During a change, calls may still be pending in the old epoch while new calls start in the next
 * epoch. `ClientEpochs` in src/client decides which epoch serves each call, and when an epoch opens
 * or closes. This file gives it an `EpochClient` for each epoch.
 *
 * It also owns what the epochs share:
 * - The pool of links, over which each epoch opens its own channel to each member.
 * - The scheduler of turns, which batches outgoing messages.
 * - The ticker, which runs periodic work such as reconnecting.
 */
import { bytesEqual } from "../../base/bytes.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import type { Signer } from "../../base/ports.ts"
import { Bundler } from "../../client/bundler.ts"
import type { CallTable } from "../../client/callTable.ts"
import type { CallPort, CallSpec, EndCall, PeerStatus } from "../../client/callTypes.ts"
import { adaptToEpoch, ClientEpochs } from "../../client/clientEpochs.ts"
import type { Group } from "../../group/Group.ts"
import { decodePlan, type GroupPlan, toEpochPlan } from "../../group/groupPlan.ts"
import { getLinkTarget, makeDialHandshake } from "../../group/hostIdentity.ts"
import { withLearnerView } from "../../group/learnerViews.ts"
import { LinkPool } from "../../link/linkPool.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import { KEY_BYTES } from "../../wire/signedBytes.ts"
import { NO_OBSERVERS, type Observers } from "../telemetry/attachObservers.ts"
import { makeClock, randomBytes, randomInt } from "../transport/clocks.ts"
import { ENCRYPTION_HINT, getEncryption, type Transport } from "../transport/Transport.ts"
import { Ticker } from "../transport/ticker.ts"
import { TurnScheduler } from "../transport/turn.ts"
import { type ChannelOpener, type ClientDeps, EpochClient } from "./epochClient.ts"
import { CLIENT_CLOSING, LinkChannel } from "./linkChannel.ts"

export interface GroupClientOptions {
  readonly group: Group["Service"]
  readonly transport: Transport["Service"]
  readonly limits?: Limits
  readonly observers?: Observers
  /** Decodes a later epoch that a node reports. The client ignores one that this rejects. */
  readonly parsePlan?: (config: Uint8Array) => GroupPlan | undefined
  /**
   * The client's key. A client that runs inside a node and reuses that node's links must use the
   * key with which those links were authenticated. Defaults to a new key.
   */
  readonly signer?: Signer | undefined
  /** Identifies a client that neither authenticates nor signs. If set, `signer` is ignored. */
  readonly publicKey?: Uint8Array | undefined
  /** Opens a channel to a node. By default, the client dials its own links. */
  readonly open?: ChannelOpener
}

export class GroupClient implements CallPort {
  readonly usesRealTime = true
  private readonly turn: TurnScheduler
  private readonly links: LinkPool
  private readonly deps: ClientDeps
  private readonly epochs: ClientEpochs<EpochClient>
  private readonly bundler: Bundler
  /** The signed methods among those that the client has called. */
  private readonly signed = new Set<MethodId>()
  /** The epoch in a newer group file, and the connections that test whether it runs. */
  private announced: { readonly plan: GroupPlan; probe?: EpochClient } | undefined
  private readonly ticker: Ticker
  /**
   * Makes a later epoch's group use the quorums of the client's current learner, so that a
   * membership change does not alter whom the client trusts.
   */
  private readonly view = (next: Group["Service"]) => withLearnerView(next, this.system.learner)

  constructor(options: GroupClientOptions) {
    const {
      group,
      transport,
      limits = LIMITS,
      observers = NO_OBSERVERS,
      parsePlan = (config) => decodePlan(config, group.name, this.view)
    } = options
    const explicitKey = options.publicKey
    const signer = explicitKey === undefined ? (options.signer ?? transport.makeKey?.()) : undefined
    const clock = makeClock()
    this.turn = new TurnScheduler(() => this.runTurn())
    const encryption = options.open === undefined ? getEncryption(transport, signer) : undefined
    if (typeof encryption === "string" && group.security === "encrypted")
      throw new TypeError(`cannot encrypt links: ${encryption}; ${ENCRYPTION_HINT}`)
    this.links = new LinkPool({
      limits,
      encryption: typeof encryption === "string" ? undefined : encryption,
      clock,
      random: randomInt,
      dial: (address, events, { key }) => transport.dial(address, events, key),
      scheduleFlush: this.turn.wake,
      onLinkEnd: () => {}
    })
    const publicKey = explicitKey ?? signer?.publicKey ?? randomBytes(KEY_BYTES)
    this.deps = {
      transport,
      limits,
      clock,
      observers,
      signer,
      publicKey,
      wake: this.turn.wake,
      open: options.open ?? makeDialingOpener(this.links),
      isSigned: (method) => this.signed.has(method)
    }
    this.epochs = new ClientEpochs(toEpochPlan(group), {
      clock,
      verify: transport.verify,
      parsePlan,
      // Every plan comes from `toEpochPlan` or `parsePlan`, so it is a GroupPlan.
      open: (plan) => this.open(plan as GroupPlan)
    })
    this.bundler = new Bundler(limits, {
      start: (spec, system) => this.epochs.start((plan) => adaptToEpoch(spec, system, plan)),
      defer: (task, isBusy) => void (isBusy ? setImmediate(task) : process.nextTick(task))
    })
    this.ticker = new Ticker(
      limits,
      () => this.tick(),
      () => this.isIdle
    )
    this.ticker.start()
  }

  /** The quorum system of the newest epoch. */
  get system(): QuorumSystem {
    return this.epochs.newest.system
  }
  /** The call table of the newest epoch. */
  get core(): CallTable {
    return this.epochs.live.get(this.epochs.newest.number)!.calls.core
  }

  /** Adopts a newer version of the group file, which has new addresses or the next epoch. */
  follow(group: Group["Service"]): void {
    const live = this.epochs.live.get(group.epoch)
    if (live !== undefined && bytesEqual(live.plan.digest, group.digest)) live.calls.redial(group)
    this.announce(toEpochPlan(this.view(group)))
  }

  /** Starts future calls in an epoch that is known to be decided, unless it knows a later one. */
  moveTo(plan: GroupPlan): void {
    this.epochs.moveTo(plan)
  }

  nodes(): ReadonlyArray<PeerStatus> {
    return this.core.nodes()
  }

  /** Returns the sizes of the call tables, summed over all live epochs. */
  size(): Record<string, number> {
    const sum: Record<string, number> = {}
    for (const { calls } of this.epochs.live.values()) {
      for (const [table, count] of Object.entries(calls.core.size()))
        sum[table] = (sum[table] ?? 0) + count
    }
    return sum
  }

  start<R, A>(spec: CallSpec<R, A>): EndCall {
    if (spec.signed === true) this.signed.add(spec.method)
    return this.bundler.start(spec, this.system)
  }

  /** Fails pending calls with `canceled` and closes all links. */
  close(): void {
    this.ticker.stop()
    this.announce(undefined)
    for (const { calls } of this.epochs.live.values()) {
      calls.core.close()
      calls.close()
    }
    this.links.close(CLIENT_CLOSING)
  }

  private open({ number, group }: GroupPlan): EpochClient {
    return new EpochClient(
      group,
      this.deps,
      (node, reply) => this.epochs.onReply(number, node, reply),
      (node, goodbye) => this.epochs.onGoodbye(number, node, goodbye)
    )
  }

  /**
   * Whether ticks may slow down. Ticks are needed to reopen channels and to close old epochs, but
   * not for pending calls, which have their own timers.
   */
  private get isIdle(): boolean {
    const { live, newest } = this.epochs
    return live.size === 1 && live.get(newest.number)!.calls.isFullyConnected
  }

  private runTurn(): void {
    this.links.flush(() => {
      for (const { calls } of this.epochs.live.values()) calls.flush()
    })
    this.ticker.checkIdle()
  }

  private tick(): void {
    this.links.tick()
    for (const { calls } of this.epochs.live.values()) calls.tick()
    this.epochs.tick()
    this.probe()
  }

  private announce(plan: GroupPlan | undefined): void {
    this.announced?.probe?.core.close()
    this.announced?.probe?.close()
    this.announced = plan && { plan }
  }

  /**
   * A group file may describe a change that is never decided, so the client normally waits for a
   * certificate. If the members that could send one have gone, it dials the file's members. Only a
   * certified epoch runs, so a connection to a correct member proves as much.
   */
  private probe(): void {
    const { announced, epochs } = this
    if (announced === undefined) return
    const { plan, probe } = announced
    if (plan.number <= epochs.newest.number) return this.announce(undefined)
    probe?.tick()
    if (probe && plan.system.isQuorum(listConnected(probe.core), plan.system.oneCorrect))
      return epochs.moveTo(plan)
    if (!this.system.isQuorum(listConnected(this.core))) announced.probe ??= this.open(plan)
  }
}

const listConnected = (calls: CallTable) =>
  calls.nodes().flatMap(({ node, isUp }) => (isUp ? node : []))

/** Opens channels on links that the client dials. */
const makeDialingOpener =
  (links: LinkPool): ChannelOpener =>
  (group, node, options) => {
    const handshake = () => makeDialHandshake(group, node)
    const target = { ...getLinkTarget(group, node), handshake }
    return new LinkChannel({
      ...options,
      group,
      openReconnecting: (port) => links.openPersistentChannel(target, port)
    })
  }
