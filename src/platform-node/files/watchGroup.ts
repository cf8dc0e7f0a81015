/**
 * Watches a group file. Clients pick up new addresses and epochs, and nodes perform membership
 * changes. Both poll, because editors and container runtimes replace files in ways that file system
 * notifications do not reliably report.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import { bytesEqual } from "../../base/bytes.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { GroupConfigError, makeConfigError } from "../../runtime/group/errors.ts"
import type { Group, GroupConfig } from "../../runtime/group/Group.ts"
import { toEpochPlan } from "../../runtime/group/groupPlan.ts"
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
 * the file. If an epoch was announced by other means, such as a CLI command, and the file does not
 * describe it, this function does not activate it.
 * @param warn receives one line for each new error, such as an invalid file
 */
export const followGroup = async (
  readFile: () => unknown,
  reconfigurator: Reconfigurator,
  signal: AbortSignal,
  warn: (message: string) => void
): Promise<void> => {
  let announcedMs = 0
  let lastWarning = ""
  while (!signal.aborted) {
    await sleep(MEMBER_POLL_MS, undefined, { ref: false })
    const epochs = reconfigurator.epochs()
    const last = epochs.at(-1)
    if (last === undefined || signal.aborted) return
    try {
      const next = readFile() as GroupConfig
      const { epoch = 1 } = next
      const isWaiting = epoch === last.epoch && last.state === "announced"
      if (epoch <= last.epoch && !isWaiting) continue
      // This fails if a different membership has been announced with the same epoch number.
      await Effect.runPromise(reconfigurator.announce(next))
      if (!isWaiting) announcedMs = performance.now()
      else if (canActivate(epochs, last, performance.now() > announcedMs + MISSING_MEMBER_MS))
        await Effect.runPromise(Effect.ignore(reconfigurator.activate(epoch)))
    } catch (error) {
      const message = getErrorMessage(error)
      if (message !== lastWarning) warn(message)
      lastWarning = message
    }
  }
}

/**
 * Returns true if all members are connected. After the timeout, members whose entries are unchanged
 * may be missing, so that a crashed member cannot block the change. A new or moved member must
 * always be connected, or else the group could replace a healthy member with an address at which
 * nothing is running.
 */
const canActivate = (
  epochs: ReadonlyArray<EpochInfo>,
  { connected, group }: EpochInfo,
  hasTimedOut: boolean
): boolean => {
  const allConnected = connected.length + 1 >= group.nodes.length
  const activeNodes = epochs.findLast(({ state }) => state === "active")?.group.nodes ?? []
  const isConnectedOrUnchanged = ({ id, address }: GroupConfig["nodes"][number]) =>
    connected.includes(id) || activeNodes.some((node) => node.id === id && node.address === address)
  return allConnected || (hasTimedOut && group.nodes.every(isConnectedOrUnchanged))
}
