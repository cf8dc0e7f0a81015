/**
 * Watches a group file. Clients pick up new addresses and epochs, and nodes perform membership
 * changes. Both poll, because editors and container runtimes replace files in ways that file system
 * notifications do not reliably report.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import { bytesEqual } from "../../base/bytes.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { GroupConfigError, makeConfigError } from "../../group/errors.ts"
import type { Group, GroupConfig } from "../../group/Group.ts"
import { toEpochPlan } from "../../group/groupPlan.ts"
import type { EpochInfo, Reconfigurator } from "../../runtime/host/Reconfigurator.ts"

/** The interval at which a client rereads its group file. */
export const CLIENT_POLL_MS = 2_000

type WatchedGroup = Group["Service"]

/**
 * Polls a client's group file, and calls `onChange` when the addresses change or the epoch
 * increases. An invalid version causes one warning, and the previous version stays in use.
 */
export const watchGroup = Effect.fnUntraced(function* (
  first: WatchedGroup,
  path: string,
  read: Effect.Effect<WatchedGroup, GroupConfigError>,
  onChange: (group: WatchedGroup) => void
) {
  let last = first
  let lastWarning = ""
  for (;;) {
    yield* Effect.sleep(CLIENT_POLL_MS)
    const next = yield* Effect.catch(read, Effect.succeed)
    const problem = next instanceof GroupConfigError ? next : validateSuccessor(last, next, path)
    if (problem !== undefined) {
      if (problem.message !== lastWarning) yield* Effect.logWarning(problem.message)
      lastWarning = problem.message
    } else if (!(next instanceof GroupConfigError)) {
      lastWarning = ""
      if (bytesEqual(toEpochPlan(next).encodedConfig, toEpochPlan(last).encodedConfig)) continue
      last = next
      onChange(next)
    }
  }
})

/** Returns an error if `next` is neither the same membership as `last` nor a later epoch of it. */
const validateSuccessor = (
  last: WatchedGroup,
  next: WatchedGroup,
  path: string
): GroupConfigError | undefined => {
  if (next.name !== last.name) {
    const reason = `the group name changed from "${last.name}" to "${next.name}"`
    return makeConfigError(path, reason, "restore the previous file, or restart the client")
  }
  if (next.epoch > last.epoch) return undefined
  if (next.epoch === last.epoch && bytesEqual(next.digest, last.digest)) return undefined
  const reason =
    `the membership changed, but "epoch" did not increase (was ${last.epoch}, ` +
    `now ${next.epoch})`
  return makeConfigError(path, reason, 'increment "epoch" with each membership change')
}

/** The interval at which a node rereads its group file. */
const MEMBER_POLL_MS = 1_000
/** How long activation waits for an existing member that has not connected in the new epoch. */
const MISSING_MEMBER_MS = 10_000

/**
 * Polls a node's group file, announces the next epoch as soon as the file describes it, and
 * activates that epoch once its members are connected. Each operator therefore only has to replace
 * the file. An epoch that the file does not describe is never activated.
 * @param log receives each new step of a change, and each new error, such as an invalid file
 */
export const followGroup = async (
  readFile: () => unknown,
  node: Reconfigurator,
  { self, signal, log }: Follower
): Promise<void> => {
  let announcedMs = 0
  let lastLine = ""
  const report: Follower["log"] = (level, line) => {
    if (line !== lastLine) log(level, line)
    lastLine = line
  }
  while (!signal.aborted) {
    await sleep(MEMBER_POLL_MS, undefined, { ref: false })
    const epochs = node.epochs()
    const last = epochs.at(-1)
    if (last === undefined || signal.aborted) return
    try {
      const next = readFile() as GroupConfig
      const { epoch = 1 } = next
      const isWaiting = epoch === last.epoch && last.state === "announced"
      if (epoch <= last.epoch && !isWaiting) continue
      // This fails if a different membership has been announced with the same epoch number.
      await Effect.runPromise(node.announce(next))
      if (!isWaiting) announcedMs = performance.now()
      const hasTimedOut = performance.now() > announcedMs + MISSING_MEMBER_MS
      if (!isWaiting) continue
      const missing = listMissing(epochs, last, self, hasTimedOut)
      if (missing.length === 0) {
        await Effect.runPromise(node.activate(epoch))
        report("Info", `membership change in progress: epoch ${epoch} is waiting for the state`)
      } else if (hasTimedOut && last.group.nodes.some(({ id }) => id === self))
        report("Warn", describeMissing(epoch, missing))
    } catch (error) {
      report("Warn", getErrorMessage(error))
    }
  }
}

interface Follower {
  readonly self: NodeId
  readonly signal: AbortSignal
  readonly log: (level: "Info" | "Warn", line: string) => void
}

/**
 * Lists the members that must connect before the epoch is activated. After the timeout, members
 * whose entries are unchanged may be missing, so that a crashed member cannot block the change. A
 * new or moved member must always be connected, or else the group could replace a healthy member
 * with an address at which nothing is running.
 */
const listMissing = (
  epochs: ReadonlyArray<EpochInfo>,
  { connected, group }: EpochInfo,
  self: NodeId,
  hasTimedOut: boolean
): GroupConfig["nodes"] => {
  const active = epochs.findLast(({ state }) => state === "active")?.group.nodes ?? []
  return group.nodes.filter(
    ({ id, address }) =>
      id !== self &&
      !connected.includes(id) &&
      !(hasTimedOut && active.some((node) => node.id === id && node.address === address))
  )
}

const describeMissing = (epoch: number, missing: GroupConfig["nodes"]): string => {
  const nodes = missing.map(({ id, address }) => `node ${id} at ${address}`).join(", ")
  const hint = 'start each with the new group file, or correct the file and raise "epoch" again'
  return `membership change blocked: epoch ${epoch} has no link to ${nodes}; ${hint}`
}
