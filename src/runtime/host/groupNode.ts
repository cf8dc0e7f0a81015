/**
 * Runs one node of one group, through all of its epochs, and implements the `Reconfigurator` API.
 *
 * The pure `Membership` in src/server/membership decides when an epoch opens or ends. This file
 * gives it a disk (epochStore.ts) and links (membershipLinks.ts), runs an `EpochRuntime` for each
 * epoch that has a log, and validates the configurations that an operator asks for. What outlives
 * an epoch is in handlerServices.ts.
 */
import { create } from "@bufbuild/protobuf"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { NodeReportSchema, type StatusRequest } from "../../../gen/quorate/v1/membership_pb.ts"
import { bytesEqual, toHex } from "../../base/bytes.ts"
import { getErrorHint, getErrorMessage, isDataLoss } from "../../base/errorMessage.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { isError } from "../../base/realm.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import { GroupConfigError, ReplicaError } from "../../group/errors.ts"
import { type Group, type GroupConfig, parseGroup } from "../../group/Group.ts"
import { applyGroupLimits } from "../../group/groupLimits.ts"
import {
  decodePlan,
  formatQuorums,
  type GroupPlan,
  toEpochPlan,
  toGroupConfig
} from "../../group/groupPlan.ts"
import { checkAdmitted } from "../../group/hostIdentity.ts"
import { withMemberView } from "../../group/learnerViews.ts"
import {
  checkListenAddress,
  digestRequesters,
  findAddedRequester,
  isMember,
  limitAccess,
  listRequesters
} from "../../group/linkPolicy.ts"
import {
  validateGroup,
  validateHandover,
  validateReconfigurable,
  validateRecoverable
} from "../../group/requirements.ts"
import type { ChannelPort } from "../../link/channel.ts"
import { checkHello } from "../../link/checkHello.ts"
import { listInherited } from "../../server/engine/types/protocol.ts"
import {
  CHANGES_MAX,
  EMPTY_MANIFEST,
  listLogs,
  type Manifest,
  Membership,
  type MembershipPorts
} from "../../server/membership/membership.ts"
import { formatPeer, listPeers, type Peer } from "../../server/membership/survey.ts"
import { describeMissingStore } from "../../server/wal/wal.ts"
import type { Hello } from "../../wire/channelHello.ts"
import { GOODBYE_CHAIN_BYTES_MAX, type Goodbye } from "../../wire/goodbye.ts"
import { getOverheadBytesMax, RECOVERY } from "../../wire/statement.ts"
import { toSingleLine } from "../telemetry/rateLimitedLog.ts"
import { makeClock } from "../transport/clocks.ts"
import { makeUnaryError } from "../transport/Transport.ts"
import { describeEndorsed, describeOldEpoch, listNotes, makeOldEpochsMetric } from "./epochNotes.ts"
import { EpochRuntime } from "./epochRuntime.ts"
import { digestConfiguration, type EpochStore } from "./epochStore.ts"
import { HandlerServices, type ReplicaDeps } from "./handlerServices.ts"
import type { HostedReplica } from "./host.ts"
import { isMembershipHello, MembershipLinks } from "./membershipLinks.ts"
import type { EpochInfo, Reconfigurator } from "./Reconfigurator.ts"
import { validateMember } from "./validateMember.ts"

/** How long a change waits before the node explains why, and before that becomes a warning. */
const WAIT_MS = { explain: 3_000, warn: 60_000 }
/** The interval between the membership's ticks while no change is in progress. */
const QUIET_TICK_MS = 250
const REMOVED = "this node is no longer a member and can be stopped"
const NOT_DURABLE = "membership changes require a durable group"
const NOT_RUNNING = "this node is not running the group's current epoch"

/** A change that this node is asking for. */
interface Request {
  readonly plan: GroupPlan
  readonly done: (failure?: ReplicaError) => void
  /** What the change is waiting for, since when, and how it has been logged. */
  wait: { readonly reason: string; readonly sinceMs: number; level?: "Info" | "Warn" }
}

/** Run `openAll` to completion before calling any other method. */
export class GroupNode implements Reconfigurator, HostedReplica {
  /** The epochs that have a log, by number, in ascending order. */
  readonly runtimes = new Map<number, EpochRuntime>()
  readonly services: HandlerServices
  /** The limits outside any epoch. A transfer has room for the state of every known epoch. */
  readonly limits: Limits
  private readonly deps: ReplicaDeps
  /** The group file with which the node has started. */
  private readonly file: GroupPlan
  /** Absent if the node is not durable. */
  private readonly store: EpochStore | undefined
  private readonly location: string
  private readonly clock = makeClock()
  private readonly links: MembershipLinks
  private membership!: Membership<GroupPlan>
  private readonly requests = new Set<Request>()
  /** The latest version of the group file. */
  private followed: GroupPlan
  private withdrawFile = (): void => {}
  /** The members that a disaster recovery has excluded, and that have reconnected since. */
  private readonly returned = new Set<NodeId>()
  private readonly cleanups: Array<() => void> = []
  private quarantineNotice: string | undefined
  /** Whether the log already says that an endorsed change has been withdrawn. */
  private hasReportedWithdrawal = false
  private membershipTickMs = 0
  private isStopped = false
  private readonly view = (group: Group["Service"]) => withMemberView(group, this.deps.member.id)
  private readonly parsePlan = (config: Uint8Array) =>
    decodePlan(config, this.file.group.name, this.view)

  constructor(deps: ReplicaDeps, group: Group["Service"], store: EpochStore | undefined) {
    this.deps = deps
    this.file = this.followed = toEpochPlan(group)
    this.store = store
    if (store !== undefined) store.groupFile = this.file
    this.location = `node ${deps.member.id} of group "${group.name}"`
    const getLargest = () => {
      const { plans = [], requested = [] } = this.membership ?? {}
      const sizes = [this.file, ...plans, ...requested].map((it) => it.group.stateBytesMax)
      return this.getLimits({ stateBytesMax: Math.max(...sizes) })
    }
    this.limits = {
      ...this.getLimits(group),
      get fetchBytesMax() {
        return getLargest().fetchBytesMax
      }
    }
    this.links = new MembershipLinks({
      host: deps.sharedHost.host,
      self: deps.member.id,
      key: deps.member.signer?.publicKey,
      group: group.name,
      limits: this.limits
    })
    this.services = new HandlerServices(deps, this.limits, {
      getPlan: () => this.membership?.newest ?? this.file,
      parsePlan: this.parsePlan,
      getEndpoint: (next) => {
        if (this.membership.isMember(next)) return this.runtimes.get(next.epoch)?.node.endpoint
        return { code: "wrong_group", detail: `epoch ${next.epoch} has removed the calling node` }
      }
    })
  }

  /** Every part of the node takes its limits from here. */
  private getLimits(group: Pick<Group["Service"], "stateBytesMax">): Limits {
    return applyGroupLimits(group, { ...LIMITS, ...this.deps.member.limits })
  }

  // ---------------------------------------------------------------- starting and stopping

  /**
   * Incrementally opens the epochs in the data directory. Yields the fraction of the current
   * epoch's WAL that has been replayed.
   *
   * @throws ReplicaError if the node cannot start
   */
  *openAll(): Generator<number, void> {
    const { deps, store } = this
    const { id: self, signer } = deps.member
    const manifest = this.reconcile(store?.manifest ?? EMPTY_MANIFEST)
    const ports = this.makePorts()
    const addition = this.findAddedClient(this.file)
    if (addition !== undefined) throw addition
    // An empty WAL is safe only for a founder that has never voted.
    for (const plan of listLogs(manifest)) yield* this.openRuntime(plan, store?.isNew === true)
    if (store !== undefined) {
      store.unrecoverable = validateRecoverable(this.specs)
      const isFirst = manifest.opened === 1 && store.getRecordedRequesters(1) === undefined
      store.isFounding = isFirst && this.agreesOnClients(this.file)
    }
    this.withDisk(() => ports.save(manifest))
    const protocols = listInherited(this.specs)
    const options = { self, signer, protocols, limits: this.limits, manifest, ports }
    this.membership = this.withDisk(() => new Membership(options))
    const isChanging = this.file.number > manifest.opened || manifest.live.length > 1
    const problem = isChanging ? this.validate(this.file) : undefined
    if (problem !== undefined) throw problem
  }

  /** Returns the manifest with which to start, given the stored one and the group file. */
  private reconcile(stored: Manifest<GroupPlan>): Manifest<GroupPlan> {
    const { file, store, deps } = this
    const { root, chain, opened, live } = stored
    const newest = chain.at(-1)?.plan ?? root
    // Until the first change, the file may change anything but the quorums, because the new ones
    // might not intersect the old ones.
    if (file.number === 1 && (newest === undefined || (newest.number === 1 && opened === 1))) {
      if (formatQuorums(newest ?? file) === formatQuorums(file))
        return { ...stored, root: file, opened: 1, live: [file] }
      throw this.makeError(
        1,
        "the group file has other members or quorums than the data directory",
        'restore the group file; a membership change needs a higher "epoch"'
      )
    }
    if (opened === 0 && store?.isNew === false)
      throw new ReplicaError(describeMissingStore(deps.member.disk!.path))
    // Later epochs are already open, so a key that was added to this file would have no effect.
    if (file.number < opened && live.length > 0 && store?.hasOtherAccess(file))
      throw this.makeError(
        file.number,
        '"clients" or "operators" changed in a group file that describes an earlier epoch',
        `make the change in the group file of epoch ${opened}`
      )
    // A node that has left the group still runs its pending Effects.
    const isWanted = opened === 0 || file.number > opened || stored.disconnected.length > 0
    const wasExcluded = chain.some(
      (it) => it.certificate.kind === RECOVERY && it.plan.number > opened
    )
    if (live.length === 0 && !isWanted && !wasExcluded && newest!.system.rank(deps.member.id) < 0)
      throw new ReplicaError({
        location: this.location,
        reason: REMOVED,
        hint: "to rejoin the group, start the node with a later group file that lists it",
        removed: true
      })
    if (live.length === 0 && !isWanted)
      throw new ReplicaError({
        location: this.location,
        reason: `epoch ${file.number} has ended, and the data directory contains no later epoch`,
        hint: "start the node with the latest group file, or retire it if it is no longer a member"
      })
    // If the file describes a stored epoch, prefer the file, whose addresses may be newer.
    const localize = (plan: GroupPlan) =>
      bytesEqual(plan.digest, file.digest) ? file : this.withoutRevoked(plan)
    return { ...stored, live: live.map(localize) }
  }

  /**
   * Whether all members must accept the same requests in an epoch. Otherwise, one correct member
   * would take another for a forger. A group that cannot change epochs adds clients node by node.
   */
  private agreesOnClients({ group }: GroupPlan): boolean {
    return group.faults === "byzantine" && this.canChange && this.fixedReason === undefined
  }

  /** Rejects a group file that has gained a client or an operator since its epoch began. */
  private findAddedClient(file: GroupPlan): ReplicaError | undefined {
    const recorded = this.store?.getRecordedRequesters(file.number)
    const isRun = this.store?.manifest.live.some(
      ({ number, digest }) =>
        number === file.number && (number === 1 || bytesEqual(digest, file.digest))
    )
    if (recorded === undefined || !isRun || !this.agreesOnClients(file)) return undefined
    const added = findAddedRequester(recorded, listRequesters(file.group))
    if (added === undefined) return undefined
    const hint = `restore the group file, and then add it with "epoch": ${file.number + 1}`
    return this.makeError(file.number, `${added} was added without a new epoch`, hint)
  }

  /** The file may have been edited since the epoch was certified. No revocation may be lost. */
  private withFileAccess(certified: GroupPlan): GroupPlan {
    const { group, digest } = this.followed
    if (bytesEqual(digest, certified.digest) && group.security === certified.group.security)
      return toEpochPlan({ ...certified.group, ...limitAccess(group, certified.group) })
    return this.withoutRevoked(certified)
  }

  private withoutRevoked(plan: GroupPlan): GroupPlan {
    const { number } = this.followed
    const result = this.store!.withoutRevoked(plan, this.followed)
    if (result === plan || number >= plan.number) return result
    const reason = `keys that were removed from the group file of epoch ${number} stay revoked here`
    const hint = `give this node the group file of epoch ${plan.number}`
    this.log("Warn", this.makeError(plan.number, reason, hint).message, "group_file")
    return result
  }

  /** Serves the node at its host's address, and connects it to the other members. */
  readonly start: Effect.Effect<void, ReplicaError> = Effect.gen(
    function* (this: GroupNode) {
      const { host } = this.deps.sharedHost
      host.join(this)
      // This offer comes first, so that it receives the channels that match no running epoch.
      if (this.canChange)
        this.cleanups.push(host.links.offer(this.anyEpoch, this.route, this.admit))
      const { live, disconnected } = this.membership.manifest
      for (const { plan } of disconnected) this.disconnect(plan)
      for (const { number } of live) yield* this.runtimes.get(number)!.listen(false)
      const labels = { group: this.file.group.name, node: `${this.deps.member.id}` }
      const collect = () => [makeOldEpochsMetric(this.membership.oldEpochs, labels)]
      this.cleanups.push(this.deps.observers.metrics?.add(collect) ?? (() => {}))
      if (this.canChange) this.cleanups.push(yield* this.listenWithoutEpoch())
      this.followFile(this.file.group)
    }.bind(this)
  )

  private get absence(): string {
    const isRemoved = this.role === "retired" || this.role === "released"
    return isRemoved ? `a membership change has removed node ${this.deps.member.id}` : NOT_RUNNING
  }

  /** Keeps the host listening, and rejects calls while the node has no running epoch. */
  private listenWithoutEpoch(): Effect.Effect<() => void, ReplicaError> {
    const { sharedHost, protocols } = this.deps
    const getError = () => makeUnaryError("not_ready", this.absence)
    const opened = sharedHost.open({
      group: { ...this.file.group, epoch: 0 },
      services: protocols.map(({ descriptor }) => descriptor),
      allowsReflection: false,
      isReady: () => false,
      peer: () => ({ code: "not_ready", detail: this.absence }),
      checkUnary: getError,
      unary: (_, done) => {
        done(getError())
        return () => {}
      }
    })
    const location = `node ${this.deps.member.id}, address ${sharedHost.address}`
    return Effect.mapError(opened, (failure) => new ReplicaError({ location, ...failure }))
  }

  /** Rejects new calls and channels from now on. */
  stopAccepting(): void {
    this.isStopped = true
    for (const runtime of this.runtimes.values()) runtime.stopAccepting()
    this.services.client.close()
  }

  /** Stops all epochs, and closes their channels with the given reason. */
  stop(goodbye?: Goodbye): void {
    this.isStopped = true
    for (const cleanup of this.cleanups.splice(0)) cleanup()
    this.withdrawFile()
    for (const { done, plan } of this.requests)
      done(this.makeError(plan.number, "the node has stopped", "ask again after a restart"))
    this.links.stop()
    this.services.client.close()
    for (const runtime of this.runtimes.values()) runtime.end(goodbye)
    this.deps.sharedHost.host.leave(this)
  }

  // ---------------------------------------------------------------- the host's interface

  get groups(): ReadonlyArray<Group["Service"]> {
    const { manifest, newest = this.file, requested } = this.membership
    return [newest, ...manifest.live, ...requested].map(({ group }) => group)
  }
  get dialer(): HostedReplica["dialer"] {
    return [...this.runtimes.values()].at(-1)!.dialer
  }
  get isChanging(): boolean {
    return this.canChange && this.membership.isBusy
  }
  get isIdle(): boolean {
    const runtimes = [...this.runtimes.values()]
    return !this.isChanging && this.links.isIdle && runtimes.every(({ isIdle }) => isIdle)
  }

  drain(): void {
    for (const { node } of this.runtimes.values()) node.endpoint.drain()
  }

  tick(): void {
    for (const runtime of this.runtimes.values()) runtime.tick()
    if (!this.canChange || this.isStopped) return
    this.links.tick()
    const nowMs = this.clock.nowMs()
    const isQuiet = !this.membership.isBusy && this.store?.isFounding !== true
    if (isQuiet && nowMs < this.membershipTickMs + QUIET_TICK_MS) return
    this.membershipTickMs = nowMs
    const hadLog = this.runtimes.size > 0
    const known = this.membership.newest?.number
    try {
      this.finishFounding()
      this.membership.tick()
    } catch (error) {
      const hint = getErrorHint(error, "fix the cause")
      return this.halt(getErrorMessage(error), hint, isDataLoss(error), error)
    }
    if (this.membership.newest?.number !== known) this.services.streams.review()
    for (const request of this.requests) this.review(request)
    this.reportWithdrawal()
    if (hadLog && this.runtimes.size === 0) this.leave()
  }

  /** Fixes the first epoch's requesters once a quorum has them. Until then, a file can be fixed. */
  private finishFounding(): void {
    const { store } = this
    if (
      store?.isFounding !== true ||
      ![...this.runtimes.values()].some((it) => it.node.core.hasStarted)
    )
      return
    store.isFounding = false
    store.save(store.manifest)
  }

  private reportWithdrawal(): void {
    const { manifest, requested } = this.membership
    const isWithdrawn = manifest.ballot.endorsed !== undefined && requested.length === 0
    if (isWithdrawn && !this.hasReportedWithdrawal) {
      const endorsed = this.epoch()!.endorsed!
      const remedy = `only a change to the current members in epoch ${endorsed.epoch} abandons it`
      this.log("Warn", `${describeEndorsed(endorsed)}, and may still take effect; ${remedy}`)
    }
    this.hasReportedWithdrawal = isWithdrawn
  }

  private get anyEpoch() {
    return { name: this.file.group.name, digest: new Uint8Array(0) }
  }

  /** Former members are admitted too, so that they learn of their removal. */
  private readonly admit = (key: Uint8Array | undefined): Goodbye | undefined => {
    const { plans, requested } = this.membership
    const { groups } = this
    if (key && [...plans, ...requested].some(({ keys }) => isMember(keys, key))) return undefined
    if (groups.some((it) => !checkAdmitted(it, key))) return undefined
    // A new candidate does not know the members that are leaving yet.
    if (plans.length === 0) return { code: "not_ready", detail: NOT_RUNNING }
    return checkAdmitted(groups[0]!, key)
  }

  /** Handles a channel that belongs to none of the running epochs. */
  private readonly route = (hello: Hello): ChannelPort | Goodbye => {
    const { membership, reportExcluded: onStatusRequest, getReport } = this
    if (isMembershipHello(hello))
      return this.links.accept({ membership, onStatusRequest, getReport })
    const { id } = this.deps.member
    const { plans, newest = this.file } = membership
    const plan = plans.find(({ digest }) => bytesEqual(digest, hello.groupDigest))
    if (plan !== undefined && plan.number < newest.number && this.hasPassed(plan))
      return this.makeGoodbye(plan)
    const isOutdated = plan === undefined && !membership.isBusy
    const own = { ...hello, node: id, groupDigest: newest.digest }
    const mismatch = isOutdated ? checkHello(own, hello) : undefined
    if (mismatch === undefined) return { code: "not_ready", detail: NOT_RUNNING }
    // After a disaster recovery, an unknown digest may belong to an epoch the survivor missed.
    return { ...mismatch, chain: membership.getRecoveries() }
  }

  /** Returns true if the node will never take part in the epoch again. */
  private hasPassed(plan: GroupPlan): boolean {
    return plan.number <= this.membership.manifest.opened || !this.membership.isMember(plan)
  }

  // ---------------------------------------------------------------- the operator's interface

  readonly change = (config: GroupConfig): Effect.Effect<void, GroupConfigError | ReplicaError> =>
    Effect.callback((resume) => {
      const plan = this.parse(config)
      if (isError(plan)) return resume(Effect.fail(plan))
      return Effect.sync(
        this.request(plan, (error) => resume(error ? Effect.fail(error) : Effect.void))
      )
    })

  readonly explain = (config: GroupConfig): string => {
    const plan = this.parse(config)
    if (isError(plan)) return plan.message
    return this.findOutcome(plan)?.message ?? toSingleLine(this.membership.explain(plan))
  }

  /** Asks for the group file's configuration, in place of that of its previous version. */
  followFile(group: Group["Service"]): void {
    const plan = (this.followed = toEpochPlan(this.view(group)))
    if (this.store !== undefined) this.store.groupFile = plan
    const { manifest, newest } = this.membership
    const withdraw = this.withdrawFile
    const isKnown = this.membership.plans.some(({ digest }) => bytesEqual(digest, plan.digest))
    const isNeeded = plan.number >= (newest?.number ?? 0) && !(isKnown && manifest.opened > 0)
    const done = (error?: ReplicaError) => error && this.log("Warn", error.message, "group_file")
    const problem = this.findAddedClient(plan) ?? (isNeeded ? this.validate(plan) : undefined)
    if (problem !== undefined) done(problem)
    else if (plan.number === newest?.number && this.store?.hasOtherAccess(plan)) {
      const reason = 'the epoch runs with other "clients" or "operators" than the group file'
      const hint = `restart the node, or set "epoch": ${plan.number + 1}`
      done(this.makeError(plan.number, reason, hint))
    }
    this.withdrawFile = isNeeded && problem === undefined ? this.request(plan, done) : () => {}
    withdraw()
  }

  get fixedReason(): string | undefined {
    return this.file.group.durable ? validateReconfigurable(this.specs)?.reason : NOT_DURABLE
  }

  readonly clients = (): Context.Context<never> | undefined =>
    [...this.runtimes.values()].some(({ node }) => !node.endpoint.notReadyReason)
      ? this.services.context
      : undefined

  readonly epoch = (): EpochInfo | undefined => {
    const { newest, plans, oldEpochs, endorsed } = this.membership
    if (newest === undefined) return undefined
    const { number, system } = newest
    const endpoint = this.runtimes.get(number)?.node.endpoint
    return {
      number,
      group: toGroupConfig(newest),
      role: this.role,
      connected: system.members.filter((member) => endpoint?.channelTo(member) !== undefined),
      seen: endpoint?.knownMembers ?? [],
      idMax: Math.max(...plans.map((it) => it.system.members.at(-1)!)),
      history: plans.map((it) => it.number),
      oldEpochs,
      endorsed: endorsed && toGroupConfig(endorsed)
    }
  }

  private readonly getReport = () => {
    const info = this.epoch()
    const epoch = info?.number ?? 0
    const isReady = this.runtimes.get(epoch)?.node.endpoint.isReady === true
    const { newest = this.file } = this.membership
    const configuration = digestConfiguration(newest)
    const notes = [...listNotes(info), ...(this.runtimes.get(epoch)?.notes ?? [])]
    return create(NodeReportSchema, { epoch, isReady, notes, configuration })
  }

  private get role(): EpochInfo["role"] {
    const { newest, manifest } = this.membership
    if (manifest.opened === 0 || newest === undefined) return "candidate"
    if (this.membership.isMember(newest))
      return manifest.opened === newest.number ? "member" : "candidate"
    return this.runtimes.size > 0 ? "retired" : "released"
  }

  /** Returns a function that withdraws the request. */
  private request(plan: GroupPlan, done: Request["done"]): () => void {
    const withdraw = this.membership.request(plan)
    if (withdraw === undefined) {
      done(this.makeError(plan.number, `too many changes (limit: ${CHANGES_MAX})`, "withdraw one"))
      return () => {}
    }
    const end = (): boolean => {
      if (this.requests.has(request)) withdraw()
      return this.requests.delete(request)
    }
    const wait = { reason: "", sinceMs: this.clock.nowMs() }
    const request: Request = { plan, wait, done: (error) => end() && done(error) }
    this.requests.add(request)
    this.deps.sharedHost.host.wake(this)
    return end
  }

  /** Ends a request that has an outcome, and otherwise explains what it is waiting for. */
  private review(request: Request): void {
    const { membership } = this
    const { plan, done, wait } = request
    const rejection = this.findOutcome(plan)
    if (rejection !== undefined) return done(rejection)
    if (plan.number <= (membership.newest?.number ?? 0))
      return void (membership.isEstablished && this.role !== "candidate" && done())
    const [reason, nowMs] = [toSingleLine(membership.explain(plan)), this.clock.nowMs()]
    if (reason !== wait.reason) request.wait = { reason, sinceMs: nowMs }
    const level = nowMs < wait.sinceMs + WAIT_MS.warn ? "Info" : "Warn"
    if (reason !== wait.reason || nowMs < wait.sinceMs + WAIT_MS.explain) return
    if (level !== wait.level)
      this.log(level, `membership change to epoch ${plan.number} is waiting: ${reason}`)
    wait.level = level
  }

  /** Returns an error if the group has decided on another configuration with the same number. */
  private findOutcome({ number, encodedConfig, digest }: GroupPlan): ReplicaError | undefined {
    const { manifest, newest } = this.membership
    if (newest === undefined || number > newest.number) return undefined
    const link = manifest.chain.find(({ plan }) => plan.number === number)
    const isDecided = link
      ? bytesEqual(link.certificate.next, encodedConfig)
      : bytesEqual(manifest.root!.digest, digest)
    const hint = `set "epoch": ${newest.number + 1} for the next change`
    return isDecided
      ? undefined
      : this.makeError(number, "the epoch has another configuration", hint)
  }

  private parse(config: GroupConfig): GroupPlan | GroupConfigError | ReplicaError {
    const group = parseGroup(config, "the next epoch")
    if (group instanceof GroupConfigError) return group
    const plan = toEpochPlan(this.view(group))
    return this.validate(plan) ?? plan
  }

  /** Returns the reason why this node cannot move to a configuration, if there is one. */
  private validate({ number, group, encodedConfig }: GroupPlan): ReplicaError | undefined {
    const { deps, specs } = this
    const { newest } = this.membership
    const { name, transport } = this.file.group
    const fail = (reason: string, hint: string) => this.makeError(number, reason, hint)
    if (group.name !== name)
      return fail(`configuration is for a different group, "${group.name}"`, "correct its name")
    if (group.transport === "unary" || transport === "unary")
      return fail('transport "unary" does not support membership changes', 'use transport "http2"')
    if (!group.durable || !this.canChange)
      return fail(NOT_DURABLE, 'bootstrap the group with "durable": true')
    const previous = newest?.number === number - 1 ? newest : undefined
    const hasSameKey = (id: NodeId): boolean => {
      const [before, after] = [previous?.keys.get(id), group.keys.get(id)]
      return before === undefined || after === undefined || bytesEqual(before, after)
    }
    const blocked =
      validateReconfigurable(specs) ??
      validateGroup(specs, group.system, group.clients) ??
      (previous && validateHandover(previous.system, group.system, hasSameKey))
    if (blocked !== undefined) return fail(blocked.reason, blocked.hint)
    // A stop sign must fit in a batch, and its certificate in the messages that lead clients on.
    const room = GOODBYE_CHAIN_BYTES_MAX - getOverheadBytesMax((newest ?? this.file).system)
    const bytesMax = Math.min(this.limits.bodyBytesMax / 4, room)
    if (encodedConfig.length > bytesMax) {
      const reason = `configuration too large: ${encodedConfig.length} bytes (limit: ${bytesMax})`
      return fail(reason, "list fewer members or clients")
    }
    if (group.system.rank(deps.member.id) < 0) return undefined
    const key = group.keys.get(deps.member.id)
    const { signer } = deps.member
    if (key !== undefined && signer !== undefined && !bytesEqual(key, signer.publicKey)) {
      const reason = `key mismatch: the configuration lists ${toHex(key)} for this node`
      return fail(reason, `set "key": "${toHex(signer.publicKey)}"`)
    }
    const listenProblem = checkListenAddress(group, deps.sharedHost.address)
    return listenProblem === undefined
      ? validateMember(deps, group)
      : new ReplicaError({ location: this.location, ...listenProblem })
  }

  // ---------------------------------------------------------------- epochs

  private get specs() {
    return this.deps.protocols.map(({ spec }) => spec)
  }
  /** Whether the membership can change at all, if only by disaster recovery. */
  private get canChange(): boolean {
    return this.store?.supportsEpochs === true && this.file.group.transport !== "unary"
  }

  private makePorts(): MembershipPorts<GroupPlan> {
    const { store, links, clock } = this
    const { transport } = this.deps
    const report = (failure: string | undefined) => void (failure && this.log("Warn", failure))
    return {
      clock,
      verify: transport.verify,
      parsePlan: this.parsePlan,
      getLinkSettings: ({ group }) => `${group.transport} ${group.security}`,
      requestStatus: links.requestStatus,
      requestRange: links.requestRange,
      save: (manifest) => void (store?.supportsEpochs && store.save(manifest, report)),
      localize: (plan) => this.withFileAccess(plan),
      create: (plan) => {
        store!.discard(plan.number, report)
        runToEnd(this.openRuntime(plan, true))
      },
      getNode: (number) => this.runtimes.get(number)?.node,
      start: (plan, isFirstTime) => {
        Effect.runSync(this.runtimes.get(plan.number)!.listen(isFirstTime))
        const members = listPeers(plan).map(formatPeer).join(", ")
        this.log("Info", `membership changed: epoch ${plan.number} is active with ${members}`)
      },
      disconnect: (plan) => this.disconnect(plan),
      stop: (plan, isQuarantined) => this.endEpoch(plan, isQuarantined),
      onPeerOpened: (member) => this.runtimes.get(this.membership.newest!.number)?.redial(member),
      report
    }
  }

  /** @throws ReplicaError if the epoch cannot start */
  private *openRuntime(plan: GroupPlan, init: boolean): Generator<number, void> {
    const { deps, store } = this
    const { number, group } = plan
    const requesters = store?.getRequesters(plan) ?? listRequesters(group)
    const runtime = yield* EpochRuntime.open({
      deps,
      limits: this.getLimits(group),
      services: this.services,
      requesters,
      requestersDigest: this.agreesOnClients(plan) ? digestRequesters(requesters) : undefined,
      group,
      init,
      disk: store === undefined ? deps.member.disk : this.withDisk(() => store.getDisk(number)),
      isNewest: () => this.membership?.newest?.number === number,
      ports: { halt: (...args) => this.halt(...args), wake: () => deps.sharedHost.host.wake(this) }
    })
    this.runtimes.set(number, runtime)
  }

  private makeGoodbye({ number }: GroupPlan): Goodbye {
    const detail = `epoch ${number} has ended on node ${this.deps.member.id}`
    return { code: "epoch_gone", detail, chain: this.membership.getChain(number) }
  }

  private disconnect(plan: GroupPlan): void {
    const { membership } = this
    this.runtimes.get(plan.number)!.disconnect(this.makeGoodbye(plan))
    const info = membership.oldEpochs.find(({ number }) => number === plan.number)!
    if (info.pendingEffects === 0) return
    const isRemoved = !membership.isMember(membership.newest!)
    const advice = isRemoved
      ? "; this node has been removed, so deleting it discards its Effects"
      : ""
    this.log("Warn", `${describeOldEpoch(info)}${advice}`)
  }

  private endEpoch(plan: GroupPlan, isQuarantined: boolean): void {
    const { number } = plan
    const runtime = this.runtimes.get(number)!
    const applied = Math.max(0, ...Object.values(runtime.node.engine.status.applied))
    this.runtimes.delete(number)
    runtime.end(this.makeGoodbye(plan))
    Effect.runFork(runtime.stopHandlers)
    if (!isQuarantined) return this.log("Info", `epoch ended: epoch ${number}`)
    const directory = this.store!.quarantine(plan)
    this.quarantineNotice =
      `data quarantined: epoch ${number} has ended (${this.describeRecovery()}) while this node ` +
      `was at index ${applied}; its data was moved to ${directory}, for the recover command`
    this.log("Warn", this.quarantineNotice)
  }

  private describeRecovery(): string {
    const { manifest, recovered } = this.membership
    const { plan, certificate } = manifest.chain.find((it) => it.plan.number === recovered)!
    const index = certificate.states[0]?.index ?? 0
    return `${listPeers(plan).map(formatPeer)} was recovered from index ${index}`
  }

  /** Tells the operator whether a member that was presumed lost has writes that the group lacks. */
  private readonly reportExcluded = (peer: Peer, { epoch, applied }: StatusRequest): void => {
    if (epoch === 0 || epoch >= this.membership.recovered || this.returned.has(peer.id)) return
    this.returned.add(peer.id)
    const name = formatPeer(peer)
    const event = `excluded member reconnected: ${name} was removed by disaster recovery`
    const indexes = `it had reached index ${applied}, and ${this.describeRecovery()}`
    this.log("Warn", `${event}; ${indexes}; check its quarantined data for lost writes`)
  }

  private leave(): void {
    const { location, quarantineNotice } = this
    const removed = quarantineNotice === undefined
    if (removed) this.log("Info", REMOVED)
    const reason = quarantineNotice ?? REMOVED
    const hint = "to rejoin the group, keep the data directory and restart the node"
    this.deps.member.onLeave?.(new ReplicaError({ location, reason, hint, removed }))
  }

  private halt(reason: string, hint = "fix the cause", dataLoss = false, thrown?: unknown): void {
    const { print, member, sharedHost } = this.deps
    const failure = new ReplicaError({
      location: this.location,
      reason: `halted: ${reason}`,
      hint: `${hint}, then restart the node`,
      dataLoss
    })
    this.isStopped = true
    print("Error", failure.message, { reason: "halted", thrown })
    // On a shared host, stop only this node, so that the nodes of other groups keep running.
    // Clients receive the detail, so it omits the reason, which may quote an exception.
    if (sharedHost.host.size > 1) this.stop({ code: "not_ready", detail: "node has halted" })
    else member.onHalt?.(failure)
  }

  private log(level: "Info" | "Warn", line: string, reason = "epoch"): void {
    const { print, member } = this.deps
    print(level, `node ${member.id}: group ${this.file.group.name}: ${line}`, { reason })
  }

  private makeError(epoch: number, reason: string, hint: string): ReplicaError {
    return new ReplicaError({ location: `${this.location}, epoch ${epoch}`, reason, hint })
  }

  /** Runs a disk operation, and rethrows any failure as a `ReplicaError`. */
  private withDisk<A>(work: () => A): A {
    try {
      return work()
    } catch (thrown) {
      const reason = getErrorMessage(thrown)
      const hint = getErrorHint(thrown, "check the disk")
      throw new ReplicaError({ location: this.location, reason, hint })
    }
  }
}
