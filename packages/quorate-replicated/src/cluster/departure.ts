/**
 * How a starting replica stops being a member of a crash-tolerant group.
 *
 * Each membership of the group is a numbered epoch. A new epoch is first announced to the members,
 * and takes effect when it is activated.
 *
 * Every member counts toward the quorum, whether it runs or not. Two invariants keep the membership
 * in line with the replicas that can run:
 * - A replica that added itself and then fails to start, for any reason, removes itself again.
 * - A replica that the group has removed never waits in its old epoch. It rejoins as a new member.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { GroupConfig } from "quorate"
import { type ChangeResponse, type EpochView, isDataLossError, mergeEpochs } from "quorate/internal"
import { ReplicaError } from "quorate/server"
import type { ControlPlane } from "./controlPlane.ts"
import {
  broadcastStep,
  isStaleChange,
  JoinPreemptedError,
  makeNextGroup,
  type ReplicaIdentity
} from "./identity.ts"

const WITHDRAW_POLL_MS = 200
/** A group runs at most `epochsMax` epochs at once, so a removal may wait for an old one to end. */
const WITHDRAW_TIMEOUT_MS = 30_000
/** The shorter timeout after an abort, whose caller is waiting. A removal takes about a second. */
const ABORTED_WITHDRAW_MS_MAX = 3_000
const REMOVAL_POLL_MS = 1_000
const CANCEL_RETRY_MS = 5_000

type Member = Pick<ReplicaIdentity, "id" | "group">

const getAddress = ({ id, group }: Member): string =>
  group.nodes.find((node) => node.id === id)!.address

const getPeers = (member: Member, group = member.group): ReadonlyArray<string> =>
  group.nodes.map(({ address }) => address).filter((address) => address !== getAddress(member))

/** The id alone does not identify a member, because a group can reuse the id of a removed one. */
const hasMember = ({ nodes }: GroupConfig, member: Member): boolean =>
  nodes.some(({ id, address }) => id === member.id && address === getAddress(member))

const findActive = (epochs: ReadonlyArray<EpochView>): EpochView | undefined =>
  epochs.findLast(({ state }) => state === "active")

/**
 * Removes a replica whose start has failed from the group that it was joining. Call it while the
 * node still runs, because the change may need the node's vote.
 *
 * The epoch that adds the replica may be about to take effect, so canceling that epoch would be a
 * race. This function instead proposes a later epoch without the replica, which gives the same
 * membership whether or not the earlier epoch took effect.
 * @returns false if the group did not confirm the removal in time
 */
export const withdraw = async (
  member: Member,
  control: ControlPlane,
  signal: AbortSignal | undefined
): Promise<boolean> => {
  const startMs = performance.now()
  const limitMs = () => (signal?.aborted ? ABORTED_WITHDRAW_MS_MAX : WITHDRAW_TIMEOUT_MS)
  for (; performance.now() < startMs + limitMs(); await sleep(WITHDRAW_POLL_MS)) {
    const responses = await broadcastStep(getPeers(member), { case: undefined }, control)
    const epochs = mergeEpochs(responses)
    const active = findActive(epochs)
    if (active === undefined) continue
    if (active.number <= member.group.epoch! || hasMember(active.group, member))
      await proposeRemoval(member, active, epochs.at(-1)!, control)
    else if (isActiveAtMajority(active, responses)) return true
  }
  return false
}

const proposeRemoval = async (
  member: Member,
  active: EpochView,
  last: EpochView,
  control: ControlPlane
): Promise<void> => {
  const remaining = active.group.nodes.filter(({ id }) => id !== member.id)
  const isRetry =
    last.state === "announced" && JSON.stringify(last.group.nodes) === JSON.stringify(remaining)
  const epoch = isRetry ? last.number : Math.max(last.number, member.group.epoch!) + 1
  const next = makeNextGroup(active.group, remaining, epoch)
  const peers = getPeers(member, next)
  const responses = await broadcastStep(
    peers,
    { case: "announce", value: JSON.stringify(next) },
    control
  )
  if (isStaleChange(active.number, next, responses)) return
  if (2 * responses.filter(({ error }) => error === "").length > remaining.length)
    await broadcastStep(peers, { case: "activate", value: epoch }, control)
}

const isActiveAtMajority = (
  { number, group }: EpochView,
  responses: ReadonlyArray<ChangeResponse>
): boolean =>
  findActive(mergeEpochs(responses, (same) => 2 * same.length > group.nodes.length))?.number ===
  number

/**
 * Cancels the announced epochs that would give a running member's address to a new ID. A replica
 * leaves such an epoch behind if it crashes before it persists the new ID, and then resumes under
 * its old ID. No process would ever activate that epoch, so the peers would keep it open.
 * @param current returns the newest configuration that the node knows to have taken effect
 * @returns a promise that resolves once no peer has such an epoch, or when the signal aborts
 */
export const cancelAbandonedJoins = async (
  member: Member,
  current: () => GroupConfig,
  control: ControlPlane,
  signal: AbortSignal
): Promise<void> => {
  const isAbandoned = ({ state, group }: EpochView): boolean =>
    state === "announced" &&
    group.nodes.some(({ id, address }) => id !== member.id && address === getAddress(member))
  const cancelAt = async (peer: string): Promise<void> => {
    while (!signal.aborted && getPeers(member, current()).includes(peer)) {
      const responses = await broadcastStep([peer], { case: undefined }, control)
      const abandoned = mergeEpochs(responses).filter(isAbandoned)
      if (signal.aborted || (responses.length > 0 && abandoned.length === 0)) return
      for (const { number } of abandoned)
        await broadcastStep([peer], { case: "cancel", value: number }, control)
      await sleep(CANCEL_RETRY_MS, undefined, { signal, ref: false }).catch(() => {})
    }
  }
  await Promise.all(getPeers(member, current()).map(cancelAt))
}

/** The group has continued without the member in this data directory. */
export class RemovedError extends Error {
  /**
   * The reason to quarantine the member's data instead of deleting it. It is set when there is no
   * proof that the current members have inherited that data.
   */
  readonly dataLoss: string | undefined

  constructor(dataLoss?: string) {
    super(dataLoss ?? "the group has removed this replica")
    this.dataLoss = dataLoss
  }
}

/** Whether a start that failed with this error continues under a new member id. */
export const canRejoinAfter = (error: unknown): boolean =>
  error instanceof JoinPreemptedError ||
  error instanceof RemovedError ||
  (error instanceof ReplicaError && error.removed === true) ||
  isDataLossError(error)

/**
 * Polls the peers of a restarting replica until the signal aborts, to learn whether the group has
 * removed the replica while it was down. If a peer has already ended the replica's epoch, that peer
 * also rejects the replica's connections, and the node detects the removal without this function.
 * @param current returns the newest configuration that the node knows to have taken effect
 * @throws RemovedError
 */
export const watchForRemoval = async (
  member: Member,
  current: () => GroupConfig,
  control: ControlPlane,
  signal: AbortSignal
): Promise<never> => {
  for (; ; await sleep(REMOVAL_POLL_MS, undefined, { signal })) {
    const group = current()
    const epochs = mergeEpochs(
      await broadcastStep(getPeers(member, group), { case: undefined }, control)
    )
    const active = findActive(epochs)
    if (active === undefined || active.number <= (group.epoch ?? 1)) continue
    const wasMember = epochs.some((it) => it.state === "over" && hasMember(it.group, member))
    if (wasMember && !hasMember(active.group, member)) throw new RemovedError()
    const hasKnownPeer = group.nodes.some(
      ({ id }) => id !== member.id && hasMember(active.group, { id, group })
    )
    // Every peer that this replica knew has been replaced. The new members have never heard of its
    // epoch, so they would never tell it that the epoch has ended, and it would wait indefinitely.
    if (!hasKnownPeer && epochs[0]!.number > (group.epoch ?? 1))
      throw new RemovedError("every other member was replaced while this replica was down")
  }
}
