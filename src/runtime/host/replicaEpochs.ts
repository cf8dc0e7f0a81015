/**
 * Carries out membership changes on one node, and implements the `Reconfigurator` API.
 *
 * During a change, the node runs the old and the new epoch side by side, each with its own store
 * and its own channels.
 *
 * The pure `Epochs` state machine in src/server/membership/epochs.ts decides when an epoch opens,
 * is canceled or ends. This file validates proposed configurations, starts and stops an
 * `EpochRuntime` for each epoch, and records every transition in the *manifest*, a file that
 * `EpochStore` maintains.
 *
 * Invariants:
 * - An epoch is in the manifest before the node sends any message in it, so a restart resumes it.
 * - An epoch is durably marked as ended before its store is deleted.
 * - The node rejects channels for recently ended epochs with `epoch_gone` and the current
 *   configuration, so that a peer that missed the change can catch up.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { bytesEqual, toHex } from "../../base/bytes.ts"
import { getErrorHint, getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import { GroupConfigError, isDataLossError, ReplicaError } from "../../group/errors.ts"
import { type Group, type GroupConfig, parseGroup } from "../../group/Group.ts"
import {
  decodePlan,
  formatQuorums,
  type GroupPlan,
  toEpochPlan,
  toGroupConfig
} from "../../group/groupPlan.ts"
import { checkAdmitted } from "../../group/hostIdentity.ts"
import { withMemberView } from "../../group/learnerViews.ts"
import { checkListenAddress, listRequesters } from "../../group/linkPolicy.ts"
import {
  validateGroup,
  validateHandover,
  validateReconfigurable
} from "../../group/requirements.ts"
import { inheritsState } from "../../server/engine/types/protocol.ts"
import { type EpochPorts, Epochs } from "../../server/membership/epochs.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import type { EpochStatus } from "../../wire/messages/epochStatus.ts"
import { CALL_TIMEOUT_MS } from "../../wire/messages/message.ts"
import { makeClock } from "../transport/clocks.ts"
import { makeEndedEpochPort } from "./endedEpoch.ts"
import { EpochRuntime, type ReplicaDeps } from "./epochRuntime.ts"
import { ENDED_EPOCHS_MAX, type EpochStore, FORGOTTEN_EPOCHS_MAX } from "./epochStore.ts"
import { ExcludedMembers } from "./excludedMembers.ts"
import type { EpochInfo, Reconfigurator } from "./Reconfigurator.ts"
import { validateMember } from "./validateMember.ts"

/** The epochs of one node. Run `openAll` to completion before calling any other method. */
export class ReplicaEpochs implements Reconfigurator {
  /** The running epochs, by number, in ascending order. */
  readonly runtimes = new Map<number, EpochRuntime>()
  private readonly parts: ReplicaDeps
  /** The group as the group file describes it. */
  private readonly group: Group["Service"]
  /** The epoch manifest and stores, or `undefined` if the node is not durable. */
  private readonly store: EpochStore | undefined
  private readonly self: NodeId
  private readonly location: string
  private readonly core: Epochs
  private starting = true
  /** Epochs that `openAll` has yet to open. */
  private readonly unopened: Array<GroupPlan> = []
  /** The suspended epochs that still have a write in flight, and so cannot be opened yet. */
  private readonly releasing = new Set<number>()
  private stopTicks: () => void = () => {}
  private readonly view = (group: Group["Service"]) => withMemberView(group, this.parts.member)
  /** For each ended epoch, oldest first, a function that stops rejecting its channels. */
  private readonly endedEpochCleanups: Array<() => void> = []
  private readonly excludedMembers: ExcludedMembers
  /** The most informative notice from a peer that an epoch has ended, by epoch number. */
  private readonly endNotices = new Map<number, Goodbye>()

  constructor(parts: ReplicaDeps, group: Group["Service"], store: EpochStore | undefined) {
    this.parts = parts
    this.group = group
    this.store = store
    this.self = parts.member.id
    this.location = `node ${this.self} of group "${group.name}"`
    this.excludedMembers = new ExcludedMembers(store?.recovered, (line) => this.warn(line))
    const ports: EpochPorts = {
      clock: makeClock(),
      inheritsState: inheritsState(parts.protocols.map(({ spec }) => spec)),
      // If an epoch assigns this node a new address, the epoch has no endpoint until the operator
      // restarts the node at that address.
      getNode: (number) => this.runtimes.get(number)?.node,
      parsePlan: (description) => this.resolvePlan(description),
      // Every plan in `core` comes from `announce` below or from `parsePlan`, so it is a GroupPlan.
      open: (plan) => this.open(plan as GroupPlan),
      suspend: (plan) => this.suspend(plan as GroupPlan),
      forget: (number) => this.forget(number),
      hasForgottenRival: (plan) => store?.hasForgottenRival(plan as GroupPlan) === true,
      drop: (number) => this.drop(number),
      quarantine: (number, next) => this.quarantine(number, next),
      report: (message) => this.report(message)
    }
    this.core = new Epochs(this.self, parts.limits, ports, store?.ended ?? 0, store?.canceled)
  }

  /**
   * Incrementally opens the epochs in the data directory and the group file. Yields the fraction of
   * the current epoch's WAL that has been replayed.
   *
   * @throws ReplicaError if an epoch cannot start
   */
  *openAll(): Generator<number, void> {
    for (const plan of this.plans()) {
      if (this.store?.live.some(({ number }) => number === plan.number)) this.core.add(plan)
      else this.core.announce(plan)
      for (const next of this.unopened.splice(0)) yield* this.startRuntime(next)
    }
    this.starting = false
  }

  /** Connects all epochs to their members and clients. */
  readonly start: Effect.Effect<void, ReplicaError> = Effect.gen(
    function* (this: ReplicaEpochs) {
      for (const digest of this.store?.digests ?? []) this.rejectEnded(digest)
      for (const run of this.runtimes.values()) yield* run.listen
      this.resumeGroupFile()
      const { host } = this.parts.sharedHost
      this.stopTicks = host.addTickable(this.core)
    }.bind(this)
  )

  /**
   * Resumes the group file's epoch if this node has canceled it. If the group chose that epoch and
   * the previous one has lost its quorum, only the operator can tell this node so.
   */
  private resumeGroupFile(): void {
    const { core, store } = this
    const file = toEpochPlan(this.group)
    if (core.numbers.includes(file.number)) return
    const { ended = 0, digests = [] } = store ?? {}
    if (file.number <= ended || digests.some((it) => bytesEqual(it, file.group.digest))) return
    // A node that joined later cannot know whether it has voted in the epoch, on another disk.
    if (ended === 0 && core.numbers.every((number) => number >= file.number)) return
    if ([...core.plans, ...core.canceled].some(({ number }) => number >= file.number))
      core.add(file)
  }

  /** Rejects new calls and channels from now on. */
  stopAccepting(): void {
    for (const run of this.runtimes.values()) run.stopAccepting()
  }
  /** Stops all epochs, and closes their channels with the given reason. */
  stop(goodbye?: Goodbye): void {
    this.stopTicks()
    this.releasing.clear()
    for (const cleanup of this.endedEpochCleanups.splice(0)) cleanup()
    for (const run of this.runtimes.values()) run.end(goodbye)
  }

  readonly announce = (config: GroupConfig): Effect.Effect<void, GroupConfigError | ReplicaError> =>
    Effect.gen(
      function* (this: ReplicaEpochs) {
        const group = parseGroup(config, "the next epoch")
        if (group instanceof GroupConfigError) return yield* group
        const plan = toEpochPlan(this.view(group))
        const problem = this.validatePlan(plan)
        if (problem !== undefined) return yield* problem
        if (this.core.plans.some(({ number }) => number === plan.number)) return
        this.core.announce(plan)
        this.warn(`membership change announced: epoch ${plan.number}`, "epoch_progress")
      }.bind(this)
    )

  readonly activate = (epoch: number): Effect.Effect<void, ReplicaError> =>
    Effect.suspend(() => {
      if (!this.core.plans.some(({ number }) => number === epoch))
        return this.makeError(
          epoch,
          "cannot activate an epoch that has not been announced",
          "announce the epoch first"
        )
      // A new member has started without an earlier epoch, so nothing has checked the change yet.
      const fixed = validateReconfigurable(this.parts.protocols.map(({ spec }) => spec))
      if (fixed !== undefined) return this.makeError(epoch, fixed.reason, fixed.hint)
      this.core.activate(epoch)
      return Effect.void
    })

  readonly cancel = (epoch: number): Effect.Effect<void, ReplicaError> =>
    Effect.suspend(() => {
      const plan = this.core.plans.find(({ number }) => number === epoch)
      if (plan === undefined) return Effect.void
      if (this.core.cancel(epoch)) return Effect.void
      if (!this.core.isTakingOver(plan) && this.core.numbers.every((number) => number >= epoch))
        return this.makeError(
          epoch,
          "cannot cancel this node's first epoch",
          "stop the node instead"
        )
      return this.makeError(
        epoch,
        "cannot cancel a membership change that is already taking effect",
        "revert it with another membership change"
      )
    })

  readonly follow = (config: GroupConfig, { hasBegun = true } = {}): void => {
    const group = parseGroup(config, "a missed epoch")
    if (group instanceof GroupConfigError) return
    const plan = this.resolvePlan(toEpochPlan(this.view(group)).encodedConfig)
    if (hasBegun) this.core.adopt(plan)
    else if (plan !== undefined) this.core.add(plan)
  }

  get fixedReason(): string | undefined {
    if (!this.group.durable) return NOT_DURABLE
    return validateReconfigurable(this.parts.protocols.map(({ spec }) => spec))?.reason
  }

  readonly clients = (): Context.Context<never> | undefined => {
    const started = [...this.runtimes.values()].filter(({ node }) => !node.endpoint.notReadyReason)
    // An epoch that lacks its predecessor's final state may still be canceled.
    return (started.findLast(({ node }) => !node.engine.status.lacksState) ?? started.at(-1))
      ?.context
  }

  readonly epochs = (): ReadonlyArray<EpochInfo> => {
    const { plans, canceled } = this.core
    const describe = (plan: EpochPlan, state: EpochInfo["state"]): EpochInfo => {
      const { number: epoch, system } = plan
      const node = this.runtimes.get(epoch)?.node
      const connected = system.members.filter(
        (member) => node?.endpoint.channelTo(member) !== undefined
      )
      const seen = node?.endpoint.knownMembers ?? []
      const starting = connected.filter((it) => this.core.getState(epoch, it) === "announced")
      return { epoch, state, connected, seen, starting, group: toGroupConfig(plan) }
    }
    return [
      ...plans.map((plan) => describe(plan, this.core.getState(plan.number) ?? "announced")),
      ...canceled.map((plan) => describe(plan, "canceled"))
    ].sort((a, b) => a.epoch - b.epoch)
  }

  /**
   * Returns the plan for an encoded configuration. An ending epoch looks up its successor on every
   * tick, so known plans are matched by their bytes instead of being parsed again.
   */
  private resolvePlan(description: Uint8Array): EpochPlan | undefined {
    const known = this.core.plans.find((plan) => bytesEqual(plan.encodedConfig, description))
    return known ?? decodePlan(description, this.group.name, this.view)
  }

  private makeError(epoch: number, reason: string, hint: string): ReplicaError {
    return new ReplicaError({ location: `${this.location}, epoch ${epoch}`, reason, hint })
  }

  /** Returns the reason why this node cannot move to the announced epoch, if there is one. */
  private validatePlan(plan: GroupPlan): ReplicaError | undefined {
    const { number, group, encodedConfig } = plan
    const { parts, group: currentGroup, store } = this
    const fail = (reason: string, hint: string) => this.makeError(number, reason, hint)
    if (group.name !== currentGroup.name) {
      return fail(
        `configuration is for a different group, "${group.name}"`,
        "announce a configuration for this group"
      )
    }
    if (number <= (store?.ended ?? 0)) {
      return fail("epoch has already ended on this node", "use a higher epoch number")
    }
    const known = [...this.core.plans, ...this.core.canceled]
    const existing = known.find((it) => it.number === number)
    const last = Math.max(...known.map((it) => it.number))
    const nextEpochHint = `set "epoch": ${last + 1} for the next change`
    if (existing !== undefined && !bytesEqual(existing.encodedConfig, encodedConfig))
      return fail("a different configuration was already announced for this epoch", nextEpochHint)
    // Epoch numbers have 32 bits, and one mistaken announcement must not use them up.
    if (number > last + EPOCH_STEP_MAX)
      return fail(`epoch number is more than ${EPOCH_STEP_MAX} above the last`, nextEpochHint)
    const isKnown = this.core.plans.some((it) => it.number === number)
    if (!isKnown && number <= last)
      return fail("epoch was canceled or superseded by another membership change", nextEpochHint)
    const specs = parts.protocols.map(({ spec }) => spec)
    const inherits = inheritsState(specs)
    if (existing === undefined && !this.core.canAnnounce(plan)) {
      const { epochLingerMs } = parts.limits
      const seconds = (inherits ? CALL_TIMEOUT_MS : epochLingerMs) / 1_000
      return fail(
        `too many live epochs (${this.core.plans.length})`,
        `try again after ${seconds} seconds`
      )
    }
    // An epoch that is only announced may be canceled, so it is not the baseline.
    const previous = this.core.plans.findLast((it) => this.core.isTakingOver(it)) ?? group
    const blocked =
      validateReconfigurable(specs) ??
      (inherits ? validateHandover(specs, previous.system, group.system) : undefined)
    if (blocked !== undefined) return fail(blocked.reason, blocked.hint)
    if (!currentGroup.durable || !group.durable || store?.supportsEpochs !== true) {
      return fail(NOT_DURABLE, 'bootstrap the group with "durable": true')
    }
    if (group.transport === "unary" || currentGroup.transport === "unary") {
      return fail('transport "unary" does not support membership changes', 'use transport "http2"')
    }
    if (encodedConfig.length > parts.limits.bodyBytesMax) {
      const limit = `${parts.limits.bodyBytesMax}`
      return fail(
        `configuration is too large: ${encodedConfig.length} bytes (limit: ${limit})`,
        "list fewer members"
      )
    }
    if (group.system.rank(this.self) < 0) {
      // This node is leaving, so its own keys and address need no checks. It must still check that
      // the protocols accept the new group. Otherwise it could help to end the current epoch in
      // favor of an epoch that none of the new members can start.
      const problem = validateGroup(specs, group.system)
      return problem && fail(problem.reason, problem.hint)
    }
    const key = group.keys.get(this.self)
    const { signer } = parts.member
    if (key !== undefined && signer !== undefined && !bytesEqual(key, signer.publicKey)) {
      const reason = `key mismatch: the configuration lists ${toHex(key)} for this node`
      return fail(reason, `set "key": "${toHex(signer.publicKey)}"`)
    }
    const listenProblem = checkListenAddress(group, parts.sharedHost.address)
    return listenProblem === undefined
      ? validateMember(parts, group)
      : new ReplicaError({ location: this.location, ...listenProblem })
  }

  /** Returns the epochs to open at startup, reconciling the manifest with the group file. */
  private plans(): ReadonlyArray<GroupPlan> {
    const { group, store } = this
    const file = toEpochPlan(group)
    const { live = [], canceled = [], ended = 0 } = store ?? {}
    const last = Math.max(ended, ...[...live, ...canceled].map(({ number }) => number))
    if (file.number > last) return [...live, file]
    // Until a second epoch is announced, the file may change anything but the quorums, because the
    // new ones might not intersect the old ones.
    if (last === 1 && ended === 0) {
      if (formatQuorums(live[0] ?? file) === formatQuorums(file)) return [file]
      throw this.makeError(
        1,
        "the group file has other members or quorums than the data directory",
        'restore the group file; a membership change needs a higher "epoch"'
      )
    }
    // Removing a client from this file would have no effect on the later epochs.
    const newest = live.at(-1)?.number ?? 0
    if (file.number < newest && store!.hasOtherAccess(file)) {
      throw this.makeError(
        file.number,
        '"clients" or "operators" changed in a group file that describes an earlier epoch',
        `make the change in the group file of epoch ${newest}`
      )
    }
    // If the file describes a stored epoch, prefer the file, whose addresses may be newer.
    const matchesFile = ({ group: stored }: GroupPlan) => bytesEqual(stored.digest, group.digest)
    if (live.length > 0) return live.map((plan) => (matchesFile(plan) ? file : plan))
    throw new ReplicaError({
      location: this.location,
      reason: `epoch ${file.number} has ended, and the data directory contains no later epoch`,
      hint: "start the node with the latest group file, or retire it if it is no longer a member"
    })
  }

  /**
   * Returns true if the epoch moves this node to a different address. The node participates in such
   * an epoch only after it restarts at that address.
   */
  private movesAddress({ number, group }: GroupPlan): boolean {
    const { address } = this.parts.sharedHost
    const isHere = (candidate: Group["Service"]) => candidate.addresses.get(this.self) === address
    const earlierRuntimes = [...this.runtimes.values()].filter((run) => run.group.epoch < number)
    return !isHere(group) && earlierRuntimes.some((run) => isHere(run.group))
  }

  private open(plan: GroupPlan): void {
    if (this.starting) {
      this.unopened.push(plan)
      return
    }
    if (this.releasing.has(plan.number)) return
    try {
      if (this.store?.mayHaveDeleted(plan.number) === true) {
        const reason = `more than ${FORGOTTEN_EPOCHS_MAX} later changes were canceled on this node`
        return this.report(`cannot resume epoch ${plan.number}: ${reason}; make another change`)
      }
      this.store?.discardConflicting(plan, (failure) => failure && this.report(failure))
      runToEnd(this.startRuntime(plan))
      const runtime = this.runtimes.get(plan.number)
      if (runtime !== undefined) Effect.runSync(runtime.listen)
    } catch (error) {
      this.halt(getErrorMessage(error), undefined, isDataLossError(error))
    }
  }

  /** @throws ReplicaError if the epoch cannot start */
  private *startRuntime(plan: GroupPlan): Generator<number, void> {
    // The change may have been announced by a peer, or before the node ran its current protocols.
    const specs = this.parts.protocols.map(({ spec }) => spec)
    const fixed = this.runtimes.size > 0 ? validateReconfigurable(specs) : undefined
    if (fixed !== undefined) throw this.makeError(plan.number, fixed.reason, fixed.hint)
    const runtime = yield* this.openRuntime(plan)
    if (!this.movesAddress(plan)) return this.addRuntime(runtime)
    const address = plan.group.addresses.get(this.self)
    this.report(
      `node address changed: epoch ${plan.number} lists this node at ` +
        `${address}; restart it at that address`
    )
    runtime.end()
  }

  /** Keeps {@link runtimes} sorted, because a canceled epoch can reopen after its successor. */
  private addRuntime(runtime: EpochRuntime): void {
    const all = [...this.runtimes.values(), runtime].sort((a, b) => a.group.epoch - b.group.epoch)
    this.runtimes.clear()
    for (const it of all) this.runtimes.set(it.group.epoch, it)
  }

  private *openRuntime(plan: GroupPlan): Generator<number, EpochRuntime> {
    const { parts, store } = this
    const { number, group } = plan
    const isInManifest = store?.live.some((live) => live.number === number) === true
    // Creating an empty WAL is safe only if this node has never voted in the epoch. That holds for
    // an epoch that is announced while the node is running. At startup, it holds for an epoch that
    // is missing from the manifest, provided that either the data directory is new or an earlier
    // epoch has opened, which shows that the directory was not lost.
    const isIntact = store?.isNew === true || this.runtimes.size > 0
    const init = !this.starting || (!isInManifest && isIntact)
    const runtime = yield* EpochRuntime.open({
      deps: parts,
      requesters: store?.getRequesters(plan) ?? listRequesters(group),
      group,
      init,
      disk: store === undefined ? parts.member.disk : this.getDisk(number, store),
      state: () => this.core.getState(number),
      ports: {
        halt: (...args) => this.halt(...args),
        epoch: (member, status) => this.handleStatus(number, member, status),
        onEpochEnded: (member, goodbye) => {
          const { nextEpoch } = goodbye
          const previousNotice = this.endNotices.get(number)
          // Prefer a notice that names the successor. A notice of disaster recovery is never
          // replaced, because `notifyLeft` needs it to tell an exclusion from a regular removal.
          if (
            previousNotice === undefined ||
            (nextEpoch !== undefined && previousNotice.recovered !== true)
          )
            this.endNotices.set(number, goodbye)
          this.core.handleEnded(number, member, nextEpoch)
        }
      }
    })
    this.listAsRunning(plan)
    return runtime
  }

  /** Stops a canceled epoch, but keeps its store. */
  private suspend(plan: GroupPlan): void {
    const { number } = plan
    const runtime = this.runtimes.get(number)
    const { store } = this
    try {
      // A deferred epoch has no store yet. The one with its number may belong to a rival.
      if (!this.releasing.has(number)) store?.cancel(plan)
    } catch (thrown) {
      return this.halt(getErrorMessage(thrown))
    }
    this.runtimes.delete(number)
    this.warn(`membership change canceled: epoch ${number}`, "epoch_progress")
    if (runtime === undefined) return
    this.releasing.add(number)
    runtime.end({ code: "not_ready", detail: `epoch ${number} was canceled on this node` }, () => {
      const isResumed = this.releasing.delete(number) && this.core.numbers.includes(number)
      if (isResumed) this.open(this.core.plans.find((it) => it.number === number) as GroupPlan)
    })
    Effect.runFork(runtime.stopHandlers)
  }

  private forget(number: number): void {
    try {
      this.store?.forget(number, (failure) => failure && this.report(failure))
    } catch (thrown) {
      this.halt(getErrorMessage(thrown))
    }
  }

  private handleStatus(number: number, member: NodeId, status: EpochStatus): void {
    const before = this.core.getState(number)
    this.core.handleStatus(number, member, status)
    if (member === this.self && status.state !== before)
      this.warn(`epoch state changed: epoch ${number} is ${status.state}`, "epoch_progress")
  }

  private getDisk(number: number, store: EpochStore) {
    return this.withDisk(() => store.getDisk(number))
  }

  /**
   * Records an epoch as running. Call it after its store exists and before its node sends anything.
   *
   * The first epoch is recorded too. If the operator restarts the node with the next epoch's group
   * file, the manifest is the only remaining source of the first epoch's configuration.
   */
  private listAsRunning(plan: GroupPlan): void {
    const { store } = this
    if (store?.supportsEpochs === true) this.withDisk(() => store.add(plan))
  }

  /** Ends an epoch permanently and deletes its store. */
  private drop(number: number): void {
    const { store } = this
    const failed = (failure: string | undefined) => failure && this.report(failure)
    const ended = this.finish(number, (plan) => store?.end(plan, failed))
    if (ended === undefined) return
    this.warn(
      this.runtimes.size > 0
        ? `epoch ended: epoch ${number}`
        : `epoch ended: epoch ${number}; ${NO_OTHER_EPOCH}`,
      "epoch_progress"
    )
    this.notifyLeft(`epoch ${number} has ended; ${NO_OTHER_EPOCH}`)
  }

  /** Ends an epoch permanently, but preserves its store for the operator. */
  private quarantine(number: number, next: Uint8Array | undefined): void {
    const { store } = this
    const failed = (failure: string | undefined) => failure && this.report(failure)
    let directory = ""
    const ended = this.finish(
      number,
      (plan) => {
        directory = store?.quarantine(plan, failed) ?? ""
      },
      next
    )
    if (ended === undefined) return
    const cause = this.endNotices.get(number)?.detail ?? "the other members ended it"
    const summary =
      `data quarantined: epoch ${number} has ended (${cause}) while this ` +
      `node was at index ${ended.node.endpoint.applied}`
    const line = `${summary}; its data was moved to ${directory}, for the recover command`
    this.warn(line)
    this.notifyLeft(line)
  }

  private report(message: string): void {
    const { parts, group, self } = this
    const annotations = { reason: "epoch", group: group.name, node: self }
    parts.sharedHost.host.reporter.log(
      `group ${group.name}: ${message}`,
      annotations,
      `epoch: ${message}`
    )
  }

  private halt(reason: string, hint = "fix the cause", dataLoss = false, thrown?: unknown): void {
    const { print, member, sharedHost } = this.parts
    const failure = new ReplicaError({
      location: this.location,
      reason: `halted: ${reason}`,
      hint: `${hint}, then restart the node`,
      dataLoss
    })
    print("Error", failure.message, { reason: "halted", thrown })
    // On a shared host, stop only this node, so that the nodes of other groups keep running.
    // Clients receive the detail, so it omits the reason, which may quote an exception.
    if (sharedHost.host.size > 1) this.stop({ code: "not_ready", detail: "node has halted" })
    else member.onHalt?.(failure)
  }

  /** Logs a warning without a rate limit, for possible data loss or reconfiguration progress. */
  private warn(line: string, reason: "epoch" | "epoch_progress" = "epoch"): void {
    const { parts, group, self } = this
    const annotations = { reason, group: group.name, node: self }
    parts.sharedHost.host.warn(`group ${group.name}: ${line}`, annotations)
  }

  /** Calls `onLeave` if this node no longer participates in any epoch. */
  private notifyLeft(reason: string): void {
    const hint = "to rejoin the group, keep the data directory and restart the node"
    if (this.runtimes.size > 0) return
    const removed = [...this.endNotices.values()].every(({ recovered }) => recovered !== true)
    this.parts.member.onLeave?.(
      new ReplicaError({ location: this.location, reason, hint, removed })
    )
  }

  /**
   * Ends an epoch and starts rejecting its channels.
   *
   * @param close deletes or quarantines the epoch's store
   * @returns the stopped runtime, or `undefined` if the epoch was not running or the disk failed
   */
  private finish(
    number: number,
    close: (plan: GroupPlan) => void,
    next?: Uint8Array
  ): EpochRuntime | undefined {
    const { store } = this
    const runtime = this.runtimes.get(number)
    const storedPlans = [...(store?.live ?? []), ...(store?.canceled ?? [])]
    const plan = runtime
      ? toEpochPlan(runtime.group)
      : storedPlans.find((it) => it.number === number)
    try {
      if (plan !== undefined) close(plan)
    } catch (thrown) {
      this.halt(getErrorMessage(thrown))
      return undefined
    }
    if (plan !== undefined) this.rejectEnded(plan.group.digest, next)
    if (runtime === undefined) return undefined
    this.runtimes.delete(number)
    const { detail = `epoch ${number} has ended on this node`, recovered = false } =
      this.endNotices.get(number) ?? {}
    const nextEpoch = this.core.current ?? next
    runtime.end({ code: "epoch_gone", detail, recovered, ...(nextEpoch && { nextEpoch }) })
    Effect.runFork(runtime.stopHandlers)
    return runtime
  }

  /**
   * Answers members and clients that still open channels for an ended epoch with `epoch_gone`.
   *
   * @param successor describes the next epoch, in case this node does not know a newer epoch itself
   */
  private rejectEnded(digest: Uint8Array, successor?: Uint8Array): void {
    const { group, parts } = this
    const wasMember = (key: Uint8Array): boolean => this.store?.wasMember(key) === true
    const port = makeEndedEpochPort({
      group: group.name,
      self: this.self,
      digest,
      next: () => this.core.current ?? successor,
      recoveryIndex: this.excludedMembers.recoveryIndex(digest),
      wasMember,
      onMemberReturn: (member, applied) => this.excludedMembers.reportReturn(member, applied)
    })
    // A removed member is not in the current configuration, which would reject its key before it
    // could receive `epoch_gone`. Admit the keys of former members too.
    const checkHost = (key: Uint8Array | undefined): Goodbye | undefined =>
      key !== undefined && wasMember(key)
        ? undefined
        : checkAdmitted((this.core.newest as GroupPlan | undefined)?.group ?? group, key)
    const { links } = parts.sharedHost.host
    this.endedEpochCleanups.push(links.offer({ name: group.name, digest }, () => port, checkHost))
    if (this.endedEpochCleanups.length > ENDED_EPOCHS_MAX) this.endedEpochCleanups.shift()?.()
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

const EPOCH_STEP_MAX = 1_000
const NOT_DURABLE = "membership changes require a durable group"
const NO_OTHER_EPOCH = "this node is no longer a member and can be stopped"
