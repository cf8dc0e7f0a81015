/**
 * Determines which member of a crash-tolerant group a replica is, and adds it if it is not one.
 *
 * Each replica persists its identity (its member ID and group) next to its WAL. A replica that has
 * lost its disk must not reuse its ID, because it has forgotten its promises and votes. It instead
 * announces a new epoch in which a new ID replaces the old ID, and then activates that epoch.
 *
 * A replica whose data is corrupt or stale also needs a new ID. Such a replica is quarantined:
 * - It runs only under a new member ID, which a majority of the group must announce first.
 * - It never takes part in a bootstrap, so a service whose disks are all corrupt stays down instead
 *   of starting over with an empty state.
 * - Its data is never deleted, and stays in place until the new ID is announced, so that
 *   `quorate-replicated recover` can salvage the data if no majority is left.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { GroupConfig } from "quorate"
import {
  type ChangeRequest,
  type ChangeResponse,
  type Disk,
  type EpochView,
  encodeMetadataFile,
  formatCause,
  getErrorMessage,
  getFaultsMax,
  type LiveTls,
  mergeEpochs,
  QUARANTINE,
  QUARANTINED_EPOCHS_DIR,
  readMetadataFile
} from "quorate/internal"
import { StorageError } from "quorate/server"
import { REPORT_AFTER_MS } from "../startup.ts"
import { Bootstrapper } from "./bootstrap.ts"
import type { ControlPlane } from "./controlPlane.ts"

export interface ReplicaIdentity {
  /** The replica's member ID. */
  readonly id: number
  /** The group's configuration when the replica joined. It does not reflect later changes. */
  readonly group: GroupConfig
  /** The replica's former member ID, if its data directory recorded one. */
  readonly previousId?: number
  /** Whether the group has accepted this member and the member has caught up. */
  readonly hasJoined: boolean
  /** Why this member must never run again, once it is quarantined. */
  readonly dataLoss?: string
}

interface JoinOptions {
  /** The configuration that the `nodes` option describes, with which a new group starts. */
  readonly initialGroup: GroupConfig
  /** This replica's position in `nodes`, starting at 1. */
  readonly self: number
  /** The data directory, which contains one subdirectory for each member id. */
  readonly data: Disk
  readonly control: ControlPlane
  /** The address to listen on. Default: the replica's address in `nodes`. */
  readonly listen?: string | undefined
  /** Whether the group bootstraps without an operator once all replicas are waiting. */
  readonly canBootstrap: boolean
  /** Receives warnings, such as what the replica is waiting for. */
  readonly report: (line: string) => void
  readonly tls: Required<LiveTls> | undefined
  /** Why the member in the data directory cannot run, if starting it has revealed data loss. */
  readonly dataLoss?: string | undefined
  /** The peers have reported that the member in the data directory was removed. */
  readonly isRemoved?: boolean
  /** Cancels the wait for an identity. */
  readonly signal?: AbortSignal | undefined
}

export const IDENTITY_FILE = "identity.json"
const POLL_MS = 200
/** The maximum random delay before a replica preempts another replica's stalled join. */
export const JOIN_JITTER_MS_MAX = 10_000
/** The time within which peers must respond to a join and connect to the new replica. */
const JOIN_TIMEOUT_MS = 30_000

/** Persists an identity. Call it before the replica sends any message under that identity. */
export const saveIdentity = (data: Disk, identity: ReplicaIdentity): void => {
  try {
    data.create(IDENTITY_FILE, encodeMetadataFile(identity))
  } catch (cause) {
    throw new Error(`failed to write ${data.path}/${IDENTITY_FILE}: ${getErrorMessage(cause)}`, {
      cause
    })
  }
}

const isMemberDirectory = (name: string): boolean => /^\d+$/.test(name)

/** Deletes the WALs of this replica's former member IDs. */
export const removeFormerMembers = async (data: Disk, identity: ReplicaIdentity): Promise<void> => {
  if (identity.previousId === undefined) return
  for (const name of data.list()) {
    const isMember = isMemberDirectory(name) && name !== `${identity.id}`
    // Quarantined epochs may be the only copy of some data. See docs/decisions/0038-recovery.md.
    if (!isMember || data.openDirectory!(name).list().includes(QUARANTINED_EPOCHS_DIR)) continue
    const failure = await new Promise<string | undefined>((done) =>
      data.removeDirectory!(name, done)
    )
    if (failure !== undefined) throw new Error(`failed to delete ${failure}`)
  }
}

/** Whether the member has been removed from the group and runs no epoch. */
const hasLeft = (data: Disk, id: number): boolean => {
  if (!data.list().includes(`${id}`)) return false
  const file = readMetadataFile<{ live: ReadonlyArray<unknown> }>(
    data.openDirectory!(`${id}`),
    "epochs"
  )
  // The node reports a corrupt file when it starts.
  return "value" in file && file.value?.live.length === 0
}

/** Returns the stored identity if it is still valid, and otherwise waits to obtain a new one. */
export const resolveIdentity = async (options: JoinOptions): Promise<ReplicaIdentity> => {
  const { data, control } = options
  const file = readMetadataFile<ReplicaIdentity>(data, IDENTITY_FILE)
  if ("reason" in file && file.dataLoss !== true) throw new StorageError(file)
  const stored = "reason" in file ? undefined : file.value
  const [expectedService, service] = [options.initialGroup.group, stored?.group.group]
  if (service !== undefined && service !== expectedService)
    throw new Error(
      `data directory ${data.path} belongs to service "${service}": ` +
        `use a different directory for "${expectedService}"`
    )
  const { address } = options.initialGroup.nodes[options.self - 1]!
  const storedAddress = stored?.group.nodes.find(({ id }) => id === stored.id)?.address
  if (storedAddress !== undefined && storedAddress !== address)
    throw new Error(
      `data directory ${data.path} belongs to the replica at ${storedAddress}: ` +
        "give each replica its own directory"
    )
  const dataLoss = "reason" in file ? formatCause(file) : (options.dataLoss ?? stored?.dataLoss)
  if (dataLoss !== undefined) return quarantine({ ...options, dataLoss }, stored, address)
  const wasRemoved =
    stored !== undefined && (options.isRemoved === true || hasLeft(data, stored.id))
  if (stored?.hasJoined === true && !wasRemoved) {
    // Probe the peers for a TLS mismatch. Some links are dialed only by the peer, so this replica
    // would otherwise never learn that the peer rejects plaintext.
    void broadcastStep(getPeers(options), { case: undefined }, control, makeTlsWarner(options, 1))
    return stored
  }
  const bootstrapper = new Bootstrapper(options.initialGroup, address, control)
  const close = await control.serveBootstrap(options.listen ?? address, bootstrapper)
  try {
    return await waitForIdentity(options, stored, wasRemoved, address, bootstrapper)
  } finally {
    await close()
  }
}

/** Waits for a new identity, then moves the corrupt or stale data into the quarantine directory. */
const quarantine = async (
  options: JoinOptions & { readonly dataLoss: string },
  stored: ReplicaIdentity | undefined,
  address: string
): Promise<ReplicaIdentity> => {
  const { initialGroup, data, control, dataLoss, report } = options
  const salvage = `npx quorate-replicated recover --data-dir ${data.path} --out NEW`
  if (initialGroup.nodes.length === 1)
    throw new Error(`${dataLoss}; no other replica exists, so restore a backup or run: ${salvage}`)
  report(
    `replica data quarantined: ${dataLoss}; rejoining as a new member once a majority is running ` +
      `(if most disks are damaged, stop the replicas and run: ${salvage})`
  )
  // This bootstrapper is deliberately not served on the network. If it were, the peers could take
  // this replica for an empty one, and bootstrap a new, empty group in place of the damaged group.
  const identity = await waitForIdentity(
    options,
    stored,
    true,
    address,
    new Bootstrapper(initialGroup, address, control)
  )
  const quarantineDisk = data.openDirectory!(QUARANTINE)
  if (stored !== undefined) {
    // After a crash during the move, the old member must not restart with an empty log.
    saveIdentity(data, { ...stored, dataLoss })
    // With its own copy of the old identity, the directory is valid input for `recover`.
    saveIdentity(quarantineDisk, stored)
  }
  data.moveInto!(QUARANTINE, data.list().filter(isMemberDirectory))
  report(
    `quarantined data moved: delete ${quarantineDisk.path} once member ${identity.id} is ready`
  )
  return identity
}

const getPeers = ({ initialGroup, self }: JoinOptions): ReadonlyArray<string> => {
  const { address } = initialGroup.nodes[self - 1]!
  return initialGroup.nodes.flatMap((node) => (node.address === address ? [] : [node.address]))
}

/**
 * Returns a callback that warns once about each peer that closes plaintext connections.
 * @param threshold the number of closed connections that triggers the warning. Pass 2 to tolerate
 * the single connection that a starting peer closes when it stops serving bootstrap requests.
 */
const makeTlsWarner = ({ report }: JoinOptions, threshold: number): ((address: string) => void) => {
  const closeCounts = new Map<string, number>()
  return (address) => {
    const count = (closeCounts.get(address) ?? 0) + 1
    closeCounts.set(address, count)
    const hint = "if that replica has a shared secret, give this replica the same secret"
    if (count === threshold)
      report(`peer may require TLS: ${address} closes plaintext connections; ${hint}`)
  }
}

/**
 * Polls the peers until one of these cases applies:
 * - A majority is running, and accepts an epoch that adds this replica under a new ID.
 * - No majority is running, and this replica can resume an interrupted join under its stored ID.
 * - The active epoch lists this address under an ID that no responding peer has ever seen.
 * - The group has just been bootstrapped, with this replica as a founding member.
 */
const waitForIdentity = async (
  options: JoinOptions,
  stored: ReplicaIdentity | undefined,
  needsNewId: boolean,
  address: string,
  bootstrapper: Bootstrapper
): Promise<ReplicaIdentity> => {
  const { initialGroup, self, data, canBootstrap, report, tls, control, signal } = options
  const isQuarantined = options.dataLoss !== undefined
  const [peers, onClosed] = [getPeers(options), makeTlsWarner(options, 2)]
  let quietUntilMs = isQuarantined ? Number.POSITIVE_INFINITY : performance.now() + REPORT_AFTER_MS
  let compareAtMs = quietUntilMs
  for (;;) {
    const changed = bootstrapper.waitForChange()
    // Stop waiting for responses once the group is bootstrapped. A peer that has already started
    // its node responds late, because that node is in turn waiting for this replica to start.
    const bootstrapped = bootstrapper.bootstrapped.then((): ReadonlyArray<ChangeResponse> => [])
    const responses = await Promise.race([
      broadcastStep(peers, { case: undefined }, control, onClosed),
      bootstrapped
    ])
    // Frequent probes from peers can end every pause below before the pause observes an abort.
    signal?.throwIfAborted()
    if (canBootstrap && self === 1 && stored === undefined && !isQuarantined)
      await bootstrapper.bootstrap()
    const { isBootstrapped } = bootstrapper
    const epochs = mergeEpochs(responses)
    const newest = epochs.findLast(({ state }) => state === "active")
    const listedNode = newest?.group.nodes.find((node) => node.address === address)
    const isNew =
      !isQuarantined && listedNode !== undefined && !newest!.seen.includes(listedNode.id)
    const hasMajority = newest !== undefined && responses.length * 2 > newest.group.nodes.length
    if (hasMajority && needsNewId && listedNode === undefined)
      checkVacancy(newest.group, options, address)
    if (hasMajority && !isNew) {
      const identity = await announceJoin(epochs, newest, stored?.id ?? 0, {
        address,
        others: peers,
        control,
        signal
      })
      if (identity !== undefined) return { ...identity, ...(stored && { previousId: stored.id }) }
    } else if (stored && !needsNewId && !hasMajority) return stored
    else if (isNew && (hasMajority || isBootstrapped))
      return { id: listedNode.id, group: newest!.group, hasJoined: false }
    else if (responses.length === 0 && isBootstrapped)
      return { id: self, group: initialGroup, hasJoined: false }
    if (performance.now() > quietUntilMs) {
      quietUntilMs = Number.POSITIVE_INFINITY
      const files = tls?.dial.ca === undefined ? "" : " --ca FILE --cert FILE --cert-key FILE"
      const secret = tls?.dial.shared === undefined ? "" : "set QUORATE_SECRET and "
      const command = `${secret}run: npx quorate-replicated bootstrap ${address}${files}`
      const advice =
        responses.length > 0
          ? "this replica will join once a majority of the group is running with its data"
          : canBootstrap
            ? "the group will bootstrap once all replicas are running: start the other replicas"
            : `if this is a new group, ${command}`
      report(`waiting to join a group: ${data.path} contains no state; ${advice}`)
    }
    if (performance.now() > compareAtMs) {
      compareAtMs = performance.now() + REPORT_AFTER_MS
      void bootstrapper.findNewConflicts().then((conflicts) => {
        for (const line of conflicts) report(line)
      })
    }
    await Promise.race([changed, sleep(POLL_MS, undefined, { signal })])
  }
}

/**
 * Throws if a removed replica returns to a group that is already at its configured size. Its
 * machine may be back only temporarily. If it rejoined and then shut down, it would still count
 * toward the quorum size, and would use up one of the failures that the group tolerates.
 */
const checkVacancy = (
  { nodes }: GroupConfig,
  { initialGroup }: JoinOptions,
  address: string
): void => {
  if (nodes.length < initialGroup.nodes.length) return
  const members = nodes.map((node) => node.address).join(", ")
  const hint = 'stop this replica, or add its address to "nodes" on every replica'
  throw new Error(`${address} is no longer a member of the group (members: ${members}): ${hint}`)
}

/**
 * Announces an epoch in which this replica replaces any member at its address.
 *
 * A replacement machine may have a new address, in which case the `nodes` option no longer lists
 * the old address. The epoch therefore also drops the unlisted members, if none of them responds.
 * @param formerId the ID in this data directory, which the group may have forgotten
 * @returns the new identity, or `undefined` if the caller must poll and try again
 */
const announceJoin = async (
  epochs: ReadonlyArray<EpochView>,
  { number: base, group }: EpochView,
  formerId: number,
  {
    address,
    others,
    control,
    signal
  }: Pick<JoinOptions, "control" | "signal"> & {
    readonly address: string
    readonly others: ReadonlyArray<string>
  }
): Promise<ReplicaIdentity | undefined> => {
  const last = epochs.at(-1)!
  if (last.state === "announced") {
    // Another joining replica, the rival, has already announced an epoch. If the rival is connected
    // to the members, it is receiving the state, and a new announcement would cancel its join.
    const hasRival = ({ connected }: EpochView) =>
      connected.some((id) => !group.nodes.some((node) => node.id === id))
    if (hasRival(last)) return undefined
    // The rival is still starting, or has crashed. Wait for a random time, so that two joining
    // replicas do not keep preempting each other, and proceed only if it has made no progress.
    await sleep(JOIN_JITTER_MS_MAX * Math.random(), undefined, { signal })
    const latest = mergeEpochs(await broadcastStep(others, { case: undefined }, control)).at(-1)
    if (latest?.number !== last.number || latest.state !== "announced" || hasRival(latest))
      return undefined
  }
  const ids = epochs.flatMap((epoch) => epoch.group.nodes.map((node) => node.id))
  const id = Math.max(formerId, ...ids) + 1
  const unlisted = group.nodes.flatMap((node) =>
    node.address === address || others.includes(node.address) ? [] : [node.address]
  )
  const unreachable =
    (await broadcastStep(unlisted, { case: undefined }, control)).length === 0 ? unlisted : []
  const remaining = group.nodes.filter(
    (node) => node.address !== address && !unreachable.includes(node.address)
  )
  const next = makeNextGroup(group, [...remaining, { id, address }], last.number + 1)
  const announce = { case: "announce", value: JSON.stringify(next) } as const
  // Retry the same announcement, because a call that timed out may have taken effect. Announcing
  // a higher epoch would cancel this one, so slow members would never get to accept any epoch.
  const untilMs = performance.now() + JOIN_TIMEOUT_MS
  for (; performance.now() < untilMs; await sleep(POLL_MS, undefined, { signal })) {
    const responses = await broadcastStep(others, announce, control)
    if (isStaleChange(base, next, responses)) break
    const accepted = responses.filter(({ error }) => error === "").length
    if (2 * accepted > remaining.length) return { id, group: next, hasJoined: false }
    if (accepted < responses.length) break
  }
  return undefined
}

/**
 * Returns true if another change is replacing the epoch `base`, from which `next` was derived.
 * Activating `next` would undo that change, for example by evicting a replica that has just joined.
 * @param responses the responses to the announcement of `next`, which cancels every earlier change
 * that has not begun to take effect
 */
export const isStaleChange = (
  base: number,
  next: GroupConfig,
  responses: ReadonlyArray<ChangeResponse>
): boolean =>
  mergeEpochs(responses).some(({ number, state }) =>
    number === base
      ? state === "closing" || state === "over"
      : number > base && number < next.epoch! && state !== "canceled"
  )

/** Returns the configuration of an epoch with these members and the highest possible `f`. */
export const makeNextGroup = (
  group: GroupConfig,
  nodes: GroupConfig["nodes"],
  epoch: number
): GroupConfig => ({ ...group, nodes, f: getFaultsMax("crash", nodes.length), epoch })

/** A concurrent membership change canceled this replica's epoch. The replica may join again. */
export class JoinPreemptedError extends Error {}

/** Activates an announced epoch, and waits for it to take effect. A new member must be running. */
export const activateEpoch = async (
  { id, group }: Pick<ReplicaIdentity, "id" | "group">,
  control: ControlPlane,
  signal?: AbortSignal
): Promise<void> => {
  const { epoch = 1, nodes } = group
  if (epoch === 1) return
  const peers = nodes.flatMap((node) => (node.id === id ? [] : [node.address]))
  for (
    let untilMs = performance.now() + JOIN_TIMEOUT_MS;
    ;
    await sleep(POLL_MS, undefined, { signal })
  ) {
    await broadcastStep(peers, { case: "activate", value: epoch }, control)
    const responses = await broadcastStep(peers, { case: undefined }, control)
    const view = mergeEpochs(responses).find(({ number }) => number === epoch)
    if (view !== undefined && view.state !== "announced" && view.state !== "canceled") return
    if (view?.state === "canceled")
      throw new JoinPreemptedError("a concurrent membership change took precedence: try again")
    // Extend the deadline while the new member is connected, as state transfer can take minutes.
    if (view?.connected.includes(id)) untilMs = performance.now() + JOIN_TIMEOUT_MS
    if (performance.now() > untilMs)
      throw new Error(
        "timed out waiting for the membership change: start the other replicas and try again"
      )
  }
}

/**
 * Restricts membership calls to replicas of the service `name`. A replica of any other service is
 * reported once and then treated as unreachable, so that this replica never joins the wrong group.
 */
export const restrictToService = (
  control: ControlPlane,
  name: string,
  report: (line: string) => void
): ControlPlane => {
  const reported = new Set<string>()
  return {
    ...control,
    changeMembers: async (address, ...rest) => {
      const response = await control.changeMembers(address, ...rest)
      const otherService = mergeEpochs([response]).find(({ group }) => group.group !== name)?.group
        .group
      if (otherService === undefined) return response
      const problem = `${address} runs service "${otherService}", not "${name}"`
      const line = `configuration mismatch: ${problem}; give each service its own addresses`
      if (!reported.has(address)) report(line)
      reported.add(address)
      throw new Error(line)
    }
  }
}

/**
 * Sends one step of a membership change (announce or activate) to each address, and returns the
 * responses that arrive. An empty step only queries the epochs. The caller need not know the
 * group's configuration.
 */
export const broadcastStep = async (
  addresses: ReadonlyArray<string>,
  step: ChangeRequest["step"],
  control: ControlPlane,
  onClosed?: (address: string) => void
): Promise<ReadonlyArray<ChangeResponse>> => {
  const results = await Promise.allSettled(
    addresses.map((address) => control.changeMembers(address, step, onClosed))
  )
  return results.flatMap((it) => (it.status === "fulfilled" ? [it.value] : []))
}
