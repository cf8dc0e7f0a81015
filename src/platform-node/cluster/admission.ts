/**
 * Determines which member of a cluster a starting node is, and waits until it is one.
 *
 * | The data directory holds | The node |
 * |---|---|
 * | nothing | founds a cluster during a bootstrap, or joins a running one with a new key |
 * | a member | resumes as that member |
 * | a candidate | keeps its key, and asks to join again with its current settings |
 * | a member that has withdrawn after a failed start | joins again with a new key |
 * | corrupt or stale data | joins its cluster with a new key, and then moves that data aside |
 * | a member that was removed | waits to be readmitted, because its machine may be about to stop |
 * | a member of another cluster | waits while a rival runs at the node's addresses |
 *
 * Invariants:
 * - Only a node without data takes part in a bootstrap. A cluster whose disks are all corrupt thus
 *   stays down, instead of starting over with an empty state.
 * - A candidate gives up its key only once the group has decided against it. Until then, a quorum
 *   may be about to depend on that key.
 * - A node never joins another cluster than its data's, and never deletes data that it cannot use.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import { toHex } from "../../base/bytes.ts"
import type { Disk } from "../../base/ports.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { bootstrap, findConflict } from "./bootstrap.ts"
import { findFixedReason, POLL_MS, planJoin } from "./changes.ts"
import {
  type FounderKey,
  getOwnNode,
  isJoining,
  type MemberIdentity,
  makeSeed,
  quarantineMembers,
  readIdentity,
  readLiveGroups,
  type StoredIdentity,
  saveIdentity
} from "./identity.ts"
import { type ClusterView, decodeGroup, listAddresses, Peers } from "./peers.ts"
import { describeContest, describeRival, findRival } from "./rivals.ts"
import {
  type Answer,
  type Change,
  makeStatus,
  makeWaitingHost,
  withClusterService
} from "./service.ts"
import type { ClusterSettings } from "./settings.ts"

/** A shorter wait is normal and is not reported. */
export const REPORT_AFTER_MS = 3_000

/** Returns peers that answer for the node's own address locally, since it may be unreachable. */
export const makePeers = (settings: ClusterSettings, answer: Answer): Peers => {
  const { template, address: own, tls, ports, report } = settings
  const call = ports.makeCaller(tls?.dial)
  return new Peers({
    call: (address, change) => (address === own ? answer(change) : call(address, change)),
    name: template.group,
    faults: template.faults,
    size: template.nodes.length,
    report
  })
}

export class Admission {
  private readonly settings: ClusterSettings
  private readonly data: Disk
  private stored: StoredIdentity
  /** The newest membership of the stored member, unless it has left the cluster. */
  private readonly group: GroupConfig | undefined
  /** Whether the stored member can run again. */
  private readonly isIntact: boolean
  /** Whether the stored member has run an epoch, so that its log may hold acknowledged writes. */
  private readonly hasOpened: boolean
  private readonly addresses: ReadonlyArray<string>
  private readonly peers: Peers
  private founderKey: FounderKey | undefined
  /** The node's identity in a new cluster, once it has received the announcement. */
  private founded: MemberIdentity | undefined
  private readonly announced = Promise.withResolvers<void>()
  private isReadmitted = false
  private waitingFor = "the node is starting"

  /**
   * @param foundLoss the data loss that an attempt to run the stored member has revealed
   * @throws if the data directory cannot be used by this node
   */
  constructor(settings: ClusterSettings, data: Disk, foundLoss: string | undefined) {
    const { member, founder, dataLoss = foundLoss } = readIdentity(data)
    if (member !== undefined) checkName(member, settings, data.path)
    // A candidate's address may have been a mistake.
    if (member !== undefined && !isJoining(member)) checkAddress(member, settings, data.path)
    this.settings = settings
    this.data = data
    this.stored = { member, dataLoss }
    const live = member && readLiveGroups(data, member.id)
    this.group = live === undefined ? member?.group : live.at(-1)
    this.hasOpened = live !== undefined
    this.isIntact = this.group !== undefined && dataLoss === undefined
    this.addresses = listAddresses(settings.template.nodes)
    this.peers = makePeers(settings, this.answer)
    this.founderKey = founder
  }

  /** Resolves with the identity under which the node may run. The caller must persist a new one. */
  async resolve(): Promise<MemberIdentity> {
    const { data, settings } = this
    const { dataLoss } = this.stored
    if (dataLoss !== undefined) this.reportDataLoss(dataLoss)
    // An ordinary restart does not wait, and its peers should not find a listener without links.
    if (this.isIntact && !this.isJoining) {
      const outcome = await this.decide(await this.survey())
      if (typeof outcome !== "string") return outcome
    }
    const identity = await this.whileListening(() => this.wait())
    if (dataLoss === undefined) return identity
    // Until now, the data has stayed where `recover` can salvage it if no quorum is left.
    const path = quarantineMembers(data, this.stored)
    const when = `once member ${identity.id} is ready, unless it has writes that a recovery lost`
    if (path !== undefined) settings.report(`quarantined data moved: delete ${path} ${when}`)
    return identity
  }

  private reportDataLoss(dataLoss: string): void {
    const { report } = this.settings
    const salvage = `npx quorate recover --data-dir ${this.data.path} --out NEW`
    // Without the identity and the manifest, `recover` finds no log.
    const advice = `restore a backup${this.hasOpened ? ` or run: ${salvage}` : ""}`
    if (this.addresses.length === 1)
      throw new Error(`${dataLoss}; no other node exists, so ${advice}`)
    report(
      `data quarantined: ${dataLoss}; rejoining as a new member once a quorum is running ` +
        `(if most disks are damaged, stop the nodes and ${advice})`
    )
  }

  private async whileListening<A>(run: () => Promise<A>): Promise<A> {
    const { address, listen = address, tls, ports } = this.settings
    const host = makeWaitingHost(() => this.waitingFor)
    const listener = await ports
      .makeTransport({ listen: tls?.listen, addressHint: ADDRESS_HINT })
      .listen(listen, withClusterService(host, this.answer))
      .pipe(
        Effect.mapError(({ reason, hint }) => new Error(`${listen}: ${reason}; ${hint}`)),
        Effect.runPromise
      )
    try {
      return await run()
    } finally {
      await Effect.runPromise(listener.close)
    }
  }

  private async wait(): Promise<MemberIdentity> {
    const { address, signal } = this.settings
    const quietUntilMs = performance.now() + REPORT_AFTER_MS
    const announced = this.announced.promise
    for (;;) {
      const statuses = await Promise.race([this.survey(), announced])
      signal.throwIfAborted()
      const outcome = this.founded ?? (await this.decide(statuses!))
      if (typeof outcome !== "string") return outcome
      this.waitingFor = outcome
      if (performance.now() > quietUntilMs) this.peers.report(address, outcome)
      await Promise.race([sleep(POLL_MS, undefined, { signal }), announced])
    }
  }

  /** The node's cluster may have grown beyond its list, and need the new members for a quorum. */
  private async survey(): Promise<ReadonlyArray<NodeStatus>> {
    const { peers, addresses, settings } = this
    const statuses = await peers.survey(addresses)
    const unlisted = [...new Set(statuses.map(({ cluster }) => cluster))]
      .map((cluster) => peers.view(cluster, statuses))
      .map(({ active, hasQuorum }) =>
        active && !hasQuorum ? listAddresses(active.group.nodes) : []
      )
      .filter((members) => members.includes(settings.address))
      .flatMap((members) => members.filter((address) => !addresses.includes(address)))
    return [...statuses, ...(await peers.survey(unlisted))]
  }

  /** Returns the node's identity, or else what the node is waiting for. */
  private async decide(statuses: ReadonlyArray<NodeStatus>): Promise<MemberIdentity | string> {
    const { peers, isIntact, isJoining, addresses, data } = this
    const { member } = this.stored
    if (member === undefined) {
      const largest = peers
        .listRunning(statuses)
        .toSorted((a, b) => a.statuses.length - b.statuses.length)
        .at(-1)
      if (largest === undefined) return this.describeBootstrap(statuses)
      return this.describeRemoval(largest) ?? this.join(largest)
    }
    const group = this.group ?? member.group
    const rival = findRival(peers, member, group, { addresses, statuses })
    if (rival?.cluster !== member.rival?.cluster) {
      this.stored = { ...this.stored, member: { ...member, rival } }
      saveIdentity(data, this.stored.member!)
      return this.decide(statuses)
    }
    if (rival !== undefined) return describeRival(data.path, member, rival)
    const contest = describeContest(peers, member, group, { addresses, statuses })
    if (contest !== undefined) return `data directory ${data.path} ${contest}`
    const view = peers.view(member.cluster, statuses, group.nodes.length)
    const isListed = view.active?.group.nodes.some(({ key }) => key === this.getKey()) === true
    if (isIntact && (!isJoining || isListed || this.hasOpened))
      return checkAddress(member, this.settings, data.path)
    if (view.hasQuorum) return this.describeRemoval(view) ?? this.join(view)
    // The quorum may need the vote of a candidate whose change has been decided.
    if (isIntact && getOwnNode(member).address === this.settings.address) return member
    return this.describeWait(`a quorum of cluster ${member.cluster} must run`)
  }

  /** Returns a message if the node has been a member, and the cluster does not want it back. */
  private describeRemoval({ active }: ClusterView): string | undefined {
    const { address } = this.settings
    const members = listAddresses(active!.group.nodes)
    // `recover` leaves a cluster of one node, which the nodes with unusable data then fill up.
    const fillsVacancy =
      this.stored.dataLoss !== undefined && members.length < this.addresses.length
    const isNew = this.isJoining && (!this.hasOpened || this.stored.member!.hasWithdrawn)
    const isWanted = this.isEmpty || isNew || this.isReadmitted || fillsVacancy
    if (isWanted || members.includes(address)) return undefined
    return (
      `${address} is no longer a member of the cluster (members: ${members.join(", ")}): ` +
      `stop this node, or run: npx quorate readmit --nodes ${members[0]},${address}`
    )
  }

  private async join(view: ClusterView): Promise<MemberIdentity | string> {
    const { address } = this.settings
    const { number, group, seen, idMax } = view.active!
    const founder = group.nodes.find(({ key }) => key === this.getKey())
    if (this.isEmpty && number === 1 && founder !== undefined && !seen.includes(founder.id))
      return this.describeWait("the other founders have yet to announce the cluster")
    const fixed = findFixedReason(view)
    if (fixed !== undefined) return `cannot join cluster ${view.cluster}: ${fixed}`
    const { member } = this.stored
    if (member !== undefined && number < (member.group.epoch ?? 1) - 1)
      return this.describeWait("the members that respond are catching up")
    const isUndecided = this.isIntact && this.isJoining && number < member!.group.epoch!
    // The key is new even if the node has offered another, which an older disk may still hold.
    const { id, seed } = isUndecided
      ? member!
      : { id: Math.max(idMax, member?.id ?? 0) + 1, seed: makeSeed() }
    const node = { id, address, key: this.toPublicKey(seed) }
    const next = await planJoin(this.peers, view, node, this.addresses)
    return { cluster: view.cluster, id, seed, group: next, hasJoined: false }
  }

  private describeBootstrap(statuses: ReadonlyArray<NodeStatus>): string {
    const { template, address, tls } = this.settings
    if (statuses.some(({ founder }) => founder === undefined))
      return this.describeWait("a quorum of the cluster must run with its data")
    const secret = tls?.dial.shared === undefined ? "" : "set QUORATE_SECRET and "
    const command = `${secret}run: npx quorate bootstrap --nodes ${address}`
    const advice = `if this is a new cluster, ${command}`
    return findConflict(template, statuses) ?? this.describeWait(advice)
  }

  private describeWait(advice: string): string {
    const { address } = this.settings
    const alias = this.addresses.find(
      (it) => it !== address && this.peers.routes.get(it) === address
    )
    if (alias !== undefined)
      return `cannot join: ${alias} leads to this node, whose ID selects ${address}; correct the ID`
    const contents = this.isEmpty ? "no state" : "no usable state"
    return `waiting to join a cluster: ${this.data.path} contains ${contents}; ${advice}`
  }

  private get isJoining(): boolean {
    return this.stored.member !== undefined && isJoining(this.stored.member)
  }
  private get isEmpty(): boolean {
    return !(this.stored.member ?? this.stored.dataLoss ?? this.founded)
  }
  private getKey(): string {
    const seed = (this.stored.member ?? this.founderKey)?.seed
    return seed === undefined ? "" : this.toPublicKey(seed)
  }
  private toPublicKey(seed: string): string {
    return toHex(this.settings.ports.makeSigner(seed).publicKey)
  }

  private readonly answer: Answer = async (change) => {
    const error = (change && (await this.change(change))) ?? ""
    const { template, address } = this.settings
    const preparedMs = this.founderKey?.preparedMs ?? 0
    return makeStatus({
      name: template.group,
      address,
      cluster: (this.stored.member ?? this.founded)?.cluster ?? "",
      key: this.getKey(),
      ...(this.isEmpty && { founder: { template: JSON.stringify(template), preparedMs } }),
      waitingFor: this.waitingFor,
      size: (this.group ?? this.stored.member?.group)?.nodes.length ?? 0,
      yieldedTo: this.stored.member?.rival?.cluster ?? "",
      error
    })
  }

  /** Returns the reason for rejecting the step, if it is rejected. */
  private async change({ cluster, step }: Change): Promise<string | undefined> {
    this.isReadmitted ||= step.case === "readmit" && cluster === this.stored.member?.cluster
    if (!this.isEmpty) return this.waitingFor
    if (step.case === "bootstrap") return bootstrap(this.peers, this.settings.template)
    if (step.case === "found") return this.found(cluster, step.value)
    if (step.case !== "prepare") return this.waitingFor
    if (this.founderKey !== undefined) return undefined
    const founderKey = { seed: makeSeed(), preparedMs: Date.now() }
    saveIdentity(this.data, founderKey)
    this.founderKey = founderKey
    return undefined
  }

  private found(cluster: string, json: string): string | undefined {
    const group = decodeGroup(json)
    const node = group?.nodes.find(({ key }) => key === this.getKey())
    if (node?.address !== this.settings.address || (group!.epoch ?? 1) > 1 || cluster === "")
      return "this node is not a founder of that cluster"
    const { seed } = this.founderKey!
    this.founded = { cluster, id: node.id, seed, group: group!, hasJoined: false }
    this.announced.resolve()
    return undefined
  }
}

const ADDRESS_HINT = "correct this node's entry in QUORATE_NODES, or set QUORATE_LISTEN"

const checkName = (member: MemberIdentity, settings: ClusterSettings, path: string): void => {
  const [name, expected] = [member.group.group, settings.template.group]
  if (name !== expected)
    throw new Error(
      `data directory ${path} belongs to service "${name}": ` +
        `use a different directory for "${expected}"`
    )
  const { faults } = member.group
  if (faults !== settings.template.faults)
    throw new Error(
      `data directory ${path} belongs to a cluster with "faults": "${faults}", which cannot ` +
        "change: run that cluster's protocol, or use a different directory"
    )
}

const checkAddress = (member: MemberIdentity, settings: ClusterSettings, path: string) => {
  const { address } = getOwnNode(member)
  if (address !== settings.address)
    throw new Error(
      `data directory ${path} belongs to the node at ${address} in cluster ${member.cluster}: ` +
        "give each node its own directory, or mount this node's own volume"
    )
  return member
}
