/**
 * Changes the members of a group: decide first, then open. Start reading this folder here.
 *
 * An *epoch* is the period during which a group has one configuration. Each epoch has its own
 * engine, log and channels, so a vote never counts in another membership. A node is in one of four
 * states:
 *
 *     candidate ──▶ member ──▶ retired ──▶ released
 *                    │  ▲
 *                    └──┘ the next epoch
 *
 * A change takes six steps:
 * 1. **Request.** An operator asks the nodes for the next configuration, as long as it wants it.
 * 2. **Catch up.** Each added node is a candidate, which only downloads the state (handover.ts).
 * 3. **Endorse.** A member endorses the change once it has reached the new members (survey.ts).
 * 4. **Decide.** Endorsements authorize a stop sign, and the first stop sign to execute wins. A
 *    group without a state machine votes instead (ballot.ts).
 * 5. **Certify.** The members sign the outcome, which yields a certificate (src/wire/statement.ts).
 * 6. **Open.** A node with the certificate and the state logs that state, and starts the next
 *    engine. The old one finishes its calls (oldEpoch.ts), and is disconnected. Its log is deleted
 *    once its pending Effects have succeeded.
 *
 * Invariants:
 * - An epoch has no log and no engine anywhere before it is certified, so nothing is ever canceled.
 * - A node votes in an epoch only once that epoch's initial state is on its disk.
 * - A node opens epochs in increasing order, and never opens one twice.
 * - No change waits for an Effect. A pending Effect keeps only its own epoch's log.
 * - An epoch's gaps pass to the newest epoch when it is disconnected, and any more when it ends.
 * - A node stops its engine only once it has opened a later epoch, or has been released.
 * - A removed member is released only once a quorum of a later epoch holds the state.
 * - No timer affects safety.
 *
 * test/models/membership.ts checks these rules, and docs/decisions/0014-epochs.md explains them.
 */

import { assert } from "../../base/assert.ts"
import { bytesEqual, NO_BYTES, toHex } from "../../base/bytes.ts"
import { mark } from "../../base/coverageMark.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Signer } from "../../base/ports.ts"
import { sha256 } from "../../base/sha256.ts"
import { tryOrUndefined } from "../../base/tryOrUndefined.ts"
import { GOODBYE_CHAIN_BYTES_MAX } from "../../wire/goodbye.ts"
import {
  isSameState,
  type MembershipStatus,
  makeMembershipStatus,
  makeStatusRequest,
  type StateInfo,
  type StatusRequest
} from "../../wire/membershipStatus.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import {
  type ChainPorts,
  ENDORSEMENT,
  encodeChain,
  encodeStatementPreimage,
  followChain,
  HANDOVER,
  isAuthentic,
  isCertificate,
  isSignedBy,
  type Link,
  makeStatement,
  mergeStatements,
  RECOVERY,
  type Statement,
  signStatement
} from "../../wire/statement.ts"
import type { FetchRange, RangeReply } from "../transfer/offers.ts"
import { openStateFile, type ReadFile } from "../wal/inheritedState.ts"
import { advanceBallot, type Ballot, listVotes } from "./ballot.ts"
import { Handover, type HandoverPorts, type Holder, type State } from "./handover.ts"
import { type EpochNode, OldEpoch, type OldEpochInfo } from "./oldEpoch.ts"
import {
  formatPeer,
  getPeerName,
  listPeers,
  type Peer,
  Survey,
  type SurveyPorts
} from "./survey.ts"

/** Everything that a node stores about its group's membership. */
export interface Manifest<Plan extends EpochPlan> {
  /** The epoch at which the chain starts. A new candidate has yet to learn it. */
  readonly root: Plan | undefined
  readonly chain: ReadonlyArray<Link<Plan>>
  /** The newest epoch that the node has opened, or 0 if it has never been a member. */
  readonly opened: number
  /** The epochs that have a log and connections, oldest first. */
  readonly live: ReadonlyArray<Plan>
  /** The epochs that keep their logs only for pending Effects, and the gaps already passed on. */
  readonly disconnected: ReadonlyArray<{ readonly plan: Plan; readonly gaps: number }>
  /** The initial state of the epoch `opened`, while it is stored for the members that lack it. */
  readonly initial: ReadonlyArray<StateInfo>
  /** The vote on the successor of the chain's last epoch. A stop sign needs only `endorsed`. */
  readonly ballot: Ballot
}

export const EMPTY_MANIFEST: Manifest<never> = {
  root: undefined,
  chain: [],
  opened: 0,
  live: [],
  disconnected: [],
  initial: [],
  ballot: {}
}

/** Returns the epochs that have a log, oldest first. */
export const listLogs = <Plan extends EpochPlan>(manifest: Manifest<Plan>): ReadonlyArray<Plan> =>
  [...manifest.disconnected.map(({ plan }) => plan), ...manifest.live].sort(
    (a, b) => a.number - b.number
  )

export interface MembershipPorts<Plan extends EpochPlan>
  extends ChainPorts<Plan>,
    SurveyPorts<Plan>,
    HandoverPorts<Plan> {
  /** Durably replaces the manifest, and then deletes the logs that it no longer lists. */
  readonly save: (manifest: Manifest<Plan>) => void
  /** Describes how an epoch's members are dialed and authenticated, which its digest omits. */
  readonly getLinkSettings?: (plan: Plan) => string
  /** Returns the plan with which this node runs a certified epoch. It keeps the same digest. */
  readonly localize?: (plan: Plan) => Plan
  /** Creates an epoch's node with an empty log. It sends nothing until {@link start}. */
  readonly create: (plan: Plan) => void
  /** Returns the node of an epoch that has been created or has a log. */
  readonly getNode: (epoch: number) => EpochNode | undefined
  /** @param isFirstTime whether the node cannot have opened the epoch before, from another disk */
  readonly start: (plan: Plan, isFirstTime: boolean) => void
  /** Closes an epoch's channels permanently. See `ReplicaEndpoint.disconnectAll`. */
  readonly disconnect: (plan: Plan) => void
  /** @param isQuarantined whether the log must be kept, because no later epoch has inherited it */
  readonly stop: (plan: Plan, isQuarantined: boolean) => void
  /** Called when a member is first known to run the newest epoch, so that it can be dialed. */
  readonly onPeerOpened?: (member: NodeId) => void
}

export interface MembershipOptions<Plan extends EpochPlan> {
  readonly self: NodeId
  /** Absent in a group without keys. */
  readonly signer: Signer | undefined
  /** The protocols whose states carry over to the next epoch. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly limits: Limits
  /** The stored manifest. The host starts the nodes of its logs. */
  readonly manifest: Manifest<Plan>
  readonly ports: MembershipPorts<Plan>
}

/** The maximum number of different changes that a node is asked for at the same time. */
export const CHANGES_MAX = 8
/**
 * A chain is cut to this many certificates and bytes. A node that is further behind is replaced.
 */
export const CHAIN_MAX = { links: 64, bytes: 524_288 }

/**
 * The interval at which a node asks the members that it cannot reach whether they have moved on.
 */
const IDLE_POLL_MS = 1_000
/** How long a node keeps polling at the full rate after a sign of a change. */
const ALERT_MS = 3_000
/** How long a member tries to execute a certified stop sign before it fetches a snapshot. */
const FETCH_AFTER_MS = 1_000
/** The time for the first round of a ballot. Later rounds take longer. */
const ROUND_MS = 1_000
const NO_QUORUM = "this node is catching up, or has no links to a quorum"
/** The start of the obstacle that a wrong address or ID causes. */
export const UNREACHABLE = "cannot reach"

/** A configuration that the operator is asking for. */
interface Change<Plan> {
  readonly plan: Plan
  readonly id: Uint8Array
  askers: number
  /** Why this node does not endorse the change. */
  obstacle: string | undefined
}

export class Membership<Plan extends EpochPlan> {
  private readonly options: MembershipOptions<Plan>
  private readonly ports: MembershipPorts<Plan>
  private readonly survey: Survey<Plan>
  private readonly handover: Handover<Plan>
  private stored: Manifest<Plan>
  /** By the hexadecimal form of their IDs. */
  private readonly changes = new Map<string, Change<Plan>>()
  /** This node's statements about the newest epoch. */
  private statements: ReadonlyArray<Statement> = []
  /** The members of the newest epoch that are known to have opened it. */
  private readonly openedBy = new Set<NodeId>()
  /** The epoch whose initial state is being written to disk. */
  private opening: { plan: Plan; initial: ReadonlyArray<StateInfo> } | undefined
  /** The live epochs that are finishing their calls. */
  private readonly old = new Map<number, OldEpoch>()
  /** The newest epoch in which this process has seen its engine serve. */
  private servedEpoch = 0
  private alertUntilMs = 0
  private certifiedMs = 0
  private endorsedMs = 0

  constructor(options: MembershipOptions<Plan>) {
    const { protocols, limits, manifest, ports } = options
    this.options = options
    this.ports = ports
    this.stored = manifest
    this.survey = new Survey(ports)
    this.handover = new Handover(protocols, limits, ports)
    this.holdInitialState()
  }

  get manifest(): Manifest<Plan> {
    return this.stored
  }
  /** The epochs that this node knows to be certified, oldest first. */
  get plans(): ReadonlyArray<Plan> {
    const { root, chain, live } = this.stored
    const plans = root === undefined ? [] : [root, ...chain.map(({ plan }) => plan)]
    // The node's group file may have newer addresses for an epoch that it runs.
    return plans.map((plan) => live.find(({ number }) => number === plan.number) ?? plan)
  }
  get newest(): Plan | undefined {
    return this.plans.at(-1)
  }
  get requested(): ReadonlyArray<Plan> {
    return [...this.changes.values()].map(({ plan }) => plan)
  }

  get oldEpochs(): ReadonlyArray<OldEpochInfo> {
    const { stored, old, ports } = this
    const plans = listLogs(stored).filter(({ number }) => number !== this.newest?.number)
    return plans.map((plan) => ({
      number: plan.number,
      waitingFor: !stored.live.includes(plan)
        ? "effects"
        : old.has(plan.number)
          ? "calls"
          : "handover",
      pendingEffects: ports.getNode(plan.number)?.engine.status.pendingEffects ?? 0
    }))
  }
  /** The latest change that this node has endorsed, until the group has decided on any. */
  get endorsed(): Plan | undefined {
    const { endorsed } = this.stored.ballot
    return endorsed && this.ports.parsePlan(endorsed.next)
  }

  /** Returns true if the configuration lists this node, with its key. */
  isMember({ system, keys }: Pick<EpochPlan, "system" | "keys">): boolean {
    const { self, signer } = this.options
    const key = keys.get(self)
    return system.rank(self) >= 0 && (!key || !signer || bytesEqual(key, signer.publicKey))
  }
  /** Whether a quorum of the newest epoch holds its state. */
  get isEstablished(): boolean {
    return this.newest?.system.isQuorum(this.openedBy) === true
  }
  /** Whether a change is in progress, during which the host must tick at its full rate. */
  get isBusy(): boolean {
    return this.isChanging || this.stored.live.length > 1 || this.nowMs < this.alertUntilMs
  }

  /** The newest epoch that a disaster recovery has created, or 0 if there is none. */
  get recovered(): number {
    return this.stored.chain.findLast((it) => it.certificate.kind === RECOVERY)?.plan.number ?? 0
  }

  /** Returns the encoded chain that leads from an epoch toward the newest one. */
  getChain(from: number): Uint8Array {
    return encodeChain(this.getCertificates(from), GOODBYE_CHAIN_BYTES_MAX)
  }

  /** Returns only the certificates of disaster recoveries, encoded like a chain. */
  getRecoveries(): Uint8Array {
    const recoveries = this.getCertificates(0).filter(({ kind }) => kind === RECOVERY)
    return encodeChain(recoveries, GOODBYE_CHAIN_BYTES_MAX)
  }

  /**
   * Asks for a change until the returned function is called. A configuration that is not the next
   * one is never endorsed, but shows a node that is behind whom to ask for the chain.
   *
   * @returns `undefined` if `CHANGES_MAX` other changes have been requested
   */
  request(plan: Plan): (() => void) | undefined {
    const id = sha256(plan.encodedConfig)
    const key = toHex(id)
    if (!this.changes.has(key) && this.changes.size >= CHANGES_MAX) return undefined
    const change = this.changes.get(key) ?? { plan, id, askers: 0, obstacle: "it has just begun" }
    this.changes.set(key, change)
    change.askers++
    return () => void (--change.askers === 0 && this.changes.delete(key))
  }

  /** Explains why a requested change has not been decided. It may quote a faulty peer. */
  explain(plan: Plan): string {
    const id = sha256(plan.encodedConfig)
    const { newest } = this
    if (newest === undefined)
      return `too few members are running with this configuration: ${this.listSilent(plan)}`
    if (plan.number !== newest.number + 1)
      return `the group is in epoch ${newest.number}; set "epoch": ${newest.number + 1}`
    const own = this.changes.get(toHex(id))?.obstacle
    if (this.current?.endpoint.isParticipating === true)
      return own ?? "too few other members have endorsed it"
    for (const peer of [newest, plan].flatMap(listPeers)) {
      if (newest.system.rank(peer.id) < 0) continue
      const change = this.survey.getStatus(peer)?.changes.find((it) => bytesEqual(it.id, id))
      if (change?.obstacle) return `${formatPeer(peer)} reports: ${change.obstacle}`
    }
    if (this.current !== undefined) return NO_QUORUM
    return "too few members have been asked for this change; give them the same configuration"
  }

  /** Answers a node that a known or requested configuration lists. */
  answer(request: StatusRequest): MembershipStatus {
    const { root, opened } = this.stored
    if (request.isChanging || request.epoch > (this.newest?.number ?? 0)) this.alert()
    return makeMembershipStatus({
      root: request.epoch === 0 ? (root?.encodedConfig ?? NO_BYTES) : NO_BYTES,
      certificates: this.getCertificates(request.epoch),
      opened,
      statements: [...this.statements],
      changes: Array.from(this.changes.values(), ({ id, obstacle = "" }) => ({ id, obstacle })),
      initialStates: this.handover.initialStates,
      hasState: this.handover.hasPrefetched,
      digest: this.newest?.digest ?? NO_BYTES
    })
  }

  /** Sends a part of a snapshot to a node that may need the state. */
  serve(peer: NodeId, range: FetchRange): RangeReply {
    return this.handover.serve(peer, range)
  }

  /**
   * Call this every `tickMs`, or less often while the node is not {@link isBusy}.
   * @throws Error if the disk fails, or if its data turns out to be stale
   */
  tick(): void {
    if (this.stored.root === undefined) this.findRoot()
    for (const { certificates } of this.survey.statuses) this.extend(certificates)
    if (this.newest !== undefined) {
      this.prepareState()
      this.agree(this.newest)
      this.open()
      this.countOpened(this.newest)
      if (this.opening === undefined) this.endOld(this.newest)
    }
    this.handover.tick()
    this.poll()
  }

  private get nowMs(): number {
    return this.ports.clock.nowMs()
  }
  private get inheritsState(): boolean {
    return this.options.protocols.length > 0
  }
  /** The node of the newest epoch, if this node has opened it. */
  private get current(): EpochNode | undefined {
    const { opened, live } = this.stored
    const isOpen = opened === this.newest?.number && live.length > 0
    return isOpen ? this.ports.getNode(opened) : undefined
  }
  private save(change: Partial<Manifest<Plan>>): void {
    const manifest = { ...this.stored, ...change }
    this.ports.save(manifest)
    this.stored = manifest
  }

  // ---------------------------------------------------------------- polling

  private get isChanging(): boolean {
    const { current, newest, stored } = this
    if (this.changes.size > 0 || this.statements.length > 0) return true
    if (current !== undefined) return current.engine.status.isEnding
    return stored.live.length > 0 || (newest !== undefined && this.isMember(newest))
  }

  private alert(): void {
    this.alertUntilMs = this.nowMs + ALERT_MS
  }

  private poll(): void {
    const { current, newest, isChanging, stored } = this
    const isAlert = isChanging || this.nowMs < this.alertUntilMs
    const isInDoubt = ({ id }: Peer) =>
      current?.endpoint.channelTo(id) === undefined ||
      (stored.initial.length > 0 && !this.openedBy.has(id))
    const peers = isAlert
      ? [...this.listRelevant(), ...this.requested].flatMap(listPeers)
      : (current === undefined ? [] : listPeers(newest!)).filter(isInDoubt)
    const applied = Object.values(this.ports.getNode(stored.opened)?.engine.status.applied ?? {})
    this.survey.poll(
      peers.filter((peer) => !this.isSelf(peer)),
      makeStatusRequest({
        epoch: newest?.number ?? 0,
        isChanging,
        applied: Math.max(0, ...applied)
      }),
      isAlert ? this.options.limits.tickMs : IDLE_POLL_MS
    )
  }

  /** Returns the epochs whose members may have a certificate or a state that this node needs. */
  private listRelevant(): ReadonlyArray<Plan> {
    const { plans, stored } = this
    if (stored.live.length > 0) return plans.filter(({ number }) => number >= stored.opened)
    const first = plans.findIndex((plan) => plan.number > stored.opened && this.isMember(plan))
    return plans.slice(first < 0 ? -1 : Math.max(0, first - 1))
  }

  /** An entry that moves this node is like any other, because its address must be checked. */
  private isSelf(peer: Peer): boolean {
    if (peer.id !== this.options.self || !this.isMember(peer.plan)) return false
    const { newest } = this
    const isRequested = this.current !== undefined && peer.plan.number > newest!.number
    return !isRequested || getPeerName(peer) === getPeerName({ plan: newest!, id: peer.id })
  }

  private listSilent(plan: Plan): string {
    const silent = listPeers(plan).filter((it) => !this.isSelf(it) && !this.survey.getStatus(it))
    return silent.map((it) => `${formatPeer(it)}: ${this.survey.getFailure(it)}`).join("; ")
  }

  private countOpened(newest: Plan): void {
    for (const peer of listPeers(newest)) {
      const { opened = 0 } = (this.isSelf(peer) ? this.stored : this.survey.getStatus(peer)) ?? {}
      if (opened < newest.number || this.openedBy.has(peer.id)) continue
      this.openedBy.add(peer.id)
      this.ports.onPeerOpened?.(peer.id)
    }
    const { initial, opened } = this.stored
    if (initial.length === 0) return this.current?.wal?.dropStateFiles()
    if (opened !== newest.number || this.openedBy.size < newest.system.size) return
    this.handover.held.delete(opened)
    this.save({ initial: [] })
  }

  // ---------------------------------------------------------------- the chain

  private getCertificates(from: number): Array<Statement> {
    return this.stored.chain.flatMap(({ certificate, plan }) =>
      plan.number > from ? certificate : []
    )
  }

  /**
   * Gives a new candidate its first chain. The candidate trusts only its own configuration, so a
   * correct member of that must vouch for the whole chain.
   */
  private findRoot(): void {
    for (const plan of this.requested) {
      const claims = listPeers(plan).flatMap((peer) => {
        const { root: config = NO_BYTES, certificates = [] } = this.survey.getStatus(peer) ?? {}
        const root = this.ports.parsePlan(config)
        if (root === undefined) return []
        // Several rounds of a ballot can certify the same successor.
        const said = certificates.map((it) => encodeStatementPreimage({ ...it, round: 0 }))
        const history = [this.ports.getLinkSettings?.(root), ...[root.digest, ...said].map(toHex)]
        return [{ id: peer.id, root, certificates, history: history.join() }]
      })
      for (const { root, certificates, history } of claims) {
        const witnesses = claims.filter((it) => it.history === history).map(({ id }) => id)
        if (!plan.system.isQuorum(witnesses, plan.system.oneCorrect)) continue
        const chain = followChain([root], certificates, this.ports)
        if (chain.length < certificates.length) continue
        return this.append(chain, root)
      }
    }
  }

  private extend(certificates: ReadonlyArray<Statement>): void {
    const { plans } = this
    const links = plans.length === 0 ? [] : followChain(plans, certificates, this.ports)
    if (links.length > 0) this.append(links)
  }

  private append(links: ReadonlyArray<Link<Plan>>, root = this.stored.root): void {
    const chain = [...this.stored.chain, ...links]
    const getBytes = () => encodeChain(chain.map(({ certificate }) => certificate)).length
    while (chain.length > CHAIN_MAX.links || (chain.length > 1 && getBytes() > CHAIN_MAX.bytes))
      root = chain.shift()!.plan
    this.save({ root, chain, ballot: {} })
    this.statements = []
    this.openedBy.clear()
    this.certifiedMs = this.nowMs
    this.alert()
  }

  // ---------------------------------------------------------------- endorsing and certifying

  private prepareState(): void {
    const { opened, live } = this.stored
    const node = live.length > 0 && this.inheritsState ? this.ports.getNode(opened) : undefined
    const isWanted = node?.core.hasStarted && this.requested.some((it) => it.number === opened + 1)
    if (node !== undefined) this.handover.prepare(opened, node.engine, isWanted === true)
  }

  /** Makes this node's statements about the newest epoch, and acts on those of all members. */
  private agree(newest: Plan): void {
    const { current } = this
    for (const change of this.changes.values()) change.obstacle = this.findObstacle(change, newest)
    if (current === undefined) return
    if (current.core.hasStarted) this.servedEpoch = newest.number
    const ready = [...this.changes]
      .filter(([, { obstacle }]) => obstacle === undefined)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([, { plan }]) => plan.encodedConfig)
    const heard = listPeers(newest)
      .flatMap((peer) => this.survey.getStatus(peer)?.statements.slice(0, CHANGES_MAX) ?? [])
      .filter((it) => isAuthentic(it, newest, this.ports))
    this.statements = this.inheritsState
      ? this.endorse(newest, current, ready)
      : this.vote(newest, ready[0], heard)
    for (const statement of mergeStatements([...this.statements, ...heard])) {
      const { kind, next, signatures } = statement
      if (kind === HANDOVER && isCertificate(statement, newest.system))
        return this.extend([statement])
      const isAuthorized =
        kind === ENDORSEMENT && isSignedBy(newest.system, "oneCorrect", signatures)
      if (isAuthorized && this.inheritsState && current.core.hasStarted)
        current.core.push({ kind: "stopSign", atMs: this.nowMs, next, signatures })
    }
  }

  private endorse(newest: Plan, { engine }: EpochNode, ready: ReadonlyArray<Uint8Array>) {
    const next = engine.status.nextConfig
    // After a restart, the other state machines need an authorized stop sign again.
    const endorsed = next === undefined ? ready : [next]
    const statements = endorsed.map((it) => makeStatement(ENDORSEMENT, newest, { next: it }))
    // An endorsement never expires, so the operator must learn of it even after a restart.
    const recorded = this.stored.ballot.endorsed?.next ?? NO_BYTES
    if (endorsed.length > 0 && !endorsed.some((it) => bytesEqual(it, recorded)))
      this.save({ ballot: { endorsed: statements[0] } })
    const states = this.handover.held.get(newest.number + 1)?.map(({ info }) => info)
    if (next && states) statements.push(makeStatement(HANDOVER, newest, { next, states }))
    return statements.map(this.sign)
  }

  private vote(plan: Plan, ready: Uint8Array | undefined, others: ReadonlyArray<Statement>) {
    const before = this.stored.ballot
    const hasTimedOut = this.nowMs >= this.endorsedMs + ROUND_MS * (before.endorsed?.round ?? 0)
    const heard = mergeStatements([...this.statements, ...others])
    const ballot = advanceBallot(before, { plan, ready, heard, hasTimedOut })
    if (ballot.endorsed !== before.endorsed) this.endorsedMs = this.nowMs
    if (ballot !== before) this.save({ ballot })
    return [
      ...listVotes(ballot, { plan, ready }).map(this.sign),
      ...(ballot.lock ? [ballot.lock] : [])
    ]
  }

  /** Reuses the last tick's signature if there is one. */
  private readonly sign = (statement: Statement): Statement => {
    const preimage = encodeStatementPreimage(statement)
    const signed = this.statements.find((it) => bytesEqual(encodeStatementPreimage(it), preimage))
    return signed ?? signStatement(statement, this.options.self, this.options.signer)
  }

  private findObstacle({ plan, id }: Change<Plan>, newest: Plan): string | undefined {
    const { current, inheritsState } = this
    if (plan.number !== newest.number + 1) return `this node is in epoch ${newest.number}`
    if (current?.endpoint.isParticipating !== true) return NO_QUORUM
    for (const peer of listPeers(plan)) {
      const { id: member } = peer
      if (getPeerName(peer) === getPeerName({ plan: newest, id: member })) continue
      const status = this.survey.getStatus(peer)
      const name = formatPeer(peer)
      if (status === undefined) return `${UNREACHABLE} ${name} (${this.survey.getFailure(peer)})`
      if (!status.changes.some((it) => bytesEqual(it.id, id)))
        return `${name} runs with another configuration; give it the same one`
      // A new node that is given the file of epoch 1 founds a group of its own.
      const isKnown = this.plans.some(({ digest }) => bytesEqual(digest, status.digest))
      if (status.opened === 1 && status.certificates.length === 0 && !isKnown)
        return `${name} was first started with "epoch": 1; give it a new data directory and key`
      if (!bytesEqual(status.digest, newest.digest)) return `${name} is catching up`
      const hasState =
        status.opened === newest.number || (status.hasState && this.handover.hasFetched(member))
      if (inheritsState && !hasState) return `${name} is downloading the state`
    }
    const running = listPeers(plan).filter((it) => this.isSelf(it) || this.survey.getStatus(it))
    if (!plan.system.isQuorum(running.map((it) => it.id)))
      return `too few of the next members respond: ${this.listSilent(plan)}`
    return inheritsState && !this.handover.isPrepared
      ? "this node is encoding its state"
      : undefined
  }

  // ---------------------------------------------------------------- opening and ending epochs

  /** Opens the newest epoch whose state this node can get, which may not be the newest of all. */
  private open(): void {
    if (this.opening !== undefined) return this.finishOpening()
    const { chain, opened, live } = this.stored
    const after = Math.max(opened, this.recovered)
    const links = chain.filter(({ plan }) => plan.number > after && this.isMember(plan))
    if (links.length === 0 || this.isReleased) return this.prefetch()
    // There is room for only one old state, whose epoch is disconnected within a second.
    if (live.length > 1 && this.inheritsState) return
    for (const { plan, certificate } of links.toReversed()) {
      const own = this.inheritsState ? this.handover.held.get(plan.number) : []
      if (own !== undefined) return this.beginOpening(plan, own)
      const holders = this.findHolders(plan, certificate)
      if (holders.length === 0) {
        this.checkNotOpened(plan)
        continue
      }
      const mayStop = opened + 1 === plan.number && live.length > 0
      if (mayStop && this.nowMs < this.certifiedMs + FETCH_AFTER_MS) return
      const fetched = this.handover.fetch(holders)
      return fetched && this.beginOpening(plan, fetched)
    }
  }

  /** The members keep an epoch's initial state until all of them have opened that epoch. */
  private checkNotOpened(plan: Plan): void {
    const { number, digest, system } = plan
    const witnesses = listPeers(plan).flatMap((peer) => {
      const status = this.survey.getStatus(peer)
      const isRunning = status?.opened === number && bytesEqual(status.digest, digest)
      return isRunning && status.initialStates.every((it) => it.epoch !== number) ? peer.id : []
    })
    if (!system.isQuorum(witnesses, system.oneCorrect)) return
    const reason = `data directory is stale: this node has already run epoch ${number}`
    const hint = "put its latest data directory back, or replace this member"
    throw Object.assign(new Error(reason), { hint, dataLoss: true })
  }

  private prefetch(): void {
    const newest = this.newest!
    const isCandidate = this.requested.some((it) => it.number > newest.number && this.isMember(it))
    if (!isCandidate || !this.inheritsState || this.isMember(newest)) return
    // The epoch's addresses may have been edited since, and nobody certifies those of epoch 1.
    const sources = newest.system.members.flatMap((id) => {
      const key = newest.keys.get(id) ?? NO_BYTES
      const plans = this.requested.filter((it) => bytesEqual(it.keys.get(id) ?? NO_BYTES, key))
      const entries = [newest, ...plans].map((plan) => ({ plan, id }))
      return entries.findLast((it) => this.survey.getStatus(it)) ?? []
    })
    this.handover.prefetch(sources)
  }

  /** With crash faults, any member's copy will do. Equal states can differ in their encoding. */
  private findHolders(plan: Plan, { states: certified }: Statement): ReadonlyArray<Holder<Plan>> {
    const around = this.plans.filter(
      ({ number }) => number === plan.number - 1 || number === plan.number
    )
    const holders = around.flatMap(listPeers).flatMap((peer) => {
      const held = this.survey
        .getStatus(peer)
        ?.initialStates.find(({ epoch }) => epoch === plan.number)
      return held === undefined ? [] : [{ peer, states: held.states }]
    })
    const isCrash = around.every(({ system }) => system.model === "crash")
    const trusted = isCrash ? (holders[0]?.states ?? certified) : certified
    return holders.filter(({ states }) => isSameState(states, trusted))
  }

  private beginOpening(certified: Plan, states: ReadonlyArray<State>): void {
    const plan = this.ports.localize?.(certified) ?? certified
    this.opening = { plan, initial: states.map(({ info }) => info) }
    this.ports.create(plan)
    const { core, engine } = this.ports.getNode(plan.number)!
    core.inherit(states)
    // A node that is new, or that has skipped an epoch, has missed that epoch's decisions.
    const gaps = engine.status.countFinalGaps(this.stored.opened === plan.number - 1)
    if (gaps > 0) core.inheritGaps(plan.number - 1, gaps)
  }

  private finishOpening(): void {
    const { plan, initial } = this.opening!
    if (this.ports.getNode(plan.number)?.core.isDurable !== true) return
    const { opened, live } = this.stored
    assert(plan.number > opened, "epochs must open in order")
    this.opening = undefined
    mark("event: membership change")
    this.save({ opened: plan.number, live: [...live, plan], initial })
    this.handover.stopOffering()
    this.holdInitialState()
    this.alert()
    // A process that has served in the previous epoch passed the startup barrier with this disk.
    this.ports.start(plan, this.servedEpoch === plan.number - 1)
  }

  private holdInitialState(): void {
    const { opened, initial } = this.stored
    // The receiver detects a file that is corrupt or unreadable, and asks another member.
    const read: ReadFile = (name, from, length) =>
      tryOrUndefined(() => this.ports.getNode(opened)?.wal?.readFile(name, from, length)) ??
      new Uint8Array(length)
    const states = initial.map((info) => ({ info, blob: openStateFile(read, info) }))
    this.handover.held.clear()
    if (states.length > 0) this.handover.held.set(opened, states)
  }

  /** An epoch that has a successor once had a quorum, so only the last two can need this node. */
  private get isReleased(): boolean {
    const [newest, previous] = this.plans.toReversed()
    if (this.isMember(newest!)) return false
    return previous === undefined || !this.isMember(previous) || this.isEstablished
  }

  private endOld(newest: Plan): void {
    for (const plan of this.stored.live) if (plan.number < newest.number) this.retire(plan, newest)
    for (const entry of this.stored.disconnected) {
      const { core, engine } = this.ports.getNode(entry.plan.number) ?? {}
      if (engine === undefined || core!.hasPendingEffects) continue
      if (!this.passGaps(entry.plan, engine.status.countFinalGaps(true) - entry.gaps)) continue
      this.ports.stop(entry.plan, false)
      this.save({ disconnected: this.stored.disconnected.filter((it) => it !== entry) })
    }
  }

  /** Disconnects a live epoch that has a successor, once nobody needs it. */
  private retire(plan: Plan, newest: Plan): void {
    const { ports } = this
    // The log may hold writes that the survivor of a disaster recovery never received.
    if (plan.number < this.recovered) {
      ports.stop(plan, true)
      return this.unlist(plan, [])
    }
    const node = ports.getNode(plan.number)
    if (node === undefined || !this.hasFinishedCalls(plan, node, newest)) return
    const { status } = node.engine
    const gaps = status.countFinalGaps(plan.system.isQuorum(status.overMembers))
    if (!this.passGaps(plan, gaps)) return
    this.unlist(plan, [{ plan, gaps }])
    ports.disconnect(plan)
  }

  private hasFinishedCalls(plan: Plan, node: EpochNode, newest: Plan): boolean {
    const { number } = plan
    const { opened } = this.stored
    if (number === opened && !this.isReleased) return false
    if (!this.old.has(number)) {
      const { inheritsState, options, ports } = this
      const timing = { lingerMs: options.limits.epochLingerMs, clock: ports.clock }
      this.old.set(
        number,
        new OldEpoch({ plan, chain: this.getChain(number), inheritsState, ...timing })
      )
    }
    const isHurried = opened < newest.number || this.requested.some((it) => it.number > opened)
    return this.old.get(number)!.tick(node, isHurried)
  }

  /** Returns true once the gaps are durable in the node's newest epoch, if it still has one. */
  private passGaps({ number }: Plan, gaps: number): boolean {
    if (gaps <= 0) return true
    const { opened, live } = this.stored
    if (number < opened && live.at(-1)?.number === opened)
      return this.ports.getNode(opened)?.core.inheritGaps(number, gaps) === true
    this.ports.report(`this node may have missed decisions: epoch ${number} has ended with gaps`)
    return true
  }

  private unlist(plan: Plan, added: Manifest<Plan>["disconnected"]): void {
    const { opened, live, disconnected } = this.stored
    this.old.delete(plan.number)
    if (plan.number === opened) this.handover.held.clear()
    this.save({
      live: live.filter((it) => it !== plan),
      disconnected: [...disconnected, ...added],
      ...(plan.number === opened && { initial: [] })
    })
  }
}
