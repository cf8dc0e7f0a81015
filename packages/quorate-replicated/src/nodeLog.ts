/**
 * Writes the events of a replica's node, which runs the consensus protocol, to the replica's log.
 * The node logs through Effect, and reports its leader and its membership through a callback.
 */
import * as Cause from "effect/Cause"
import * as Logger from "effect/Logger"
import * as References from "effect/References"
import type { MemberStatus } from "quorate/runtime"
import type { Log, LogLevel } from "./log.ts"

/** The node prefixes its lines with names that the entry's fields already contain. */
const PREFIX = /^(node|replica) \d+: (group \S+: )?/

/** The level of each `reason` for which the node's own level would mislead an application. */
const LEVELS = new Map<unknown, LogLevel>([
  ["reconnected", "info"],
  ["recovered", "info"],
  ["handler_threw", "error"]
])

const getLevel = (logLevel: string, reason: unknown): LogLevel =>
  LEVELS.get(reason) ?? (logLevel === "Error" ? "error" : logLevel === "Warn" ? "warn" : "info")

/** Returns an Effect logger that forwards every entry to `log`. */
export const makeNodeLogger = (log: Log) =>
  Logger.make(({ logLevel, message, cause, fiber }) => {
    const { group: _, ...fields } = fiber.getRef(References.CurrentLogAnnotations)
    // This line is rate limited. `makeStatusReporter` reports every leader change instead.
    if (fields["reason"] === "leader change") return
    const line = String(message).replace(PREFIX, "")
    const exception = cause.reasons.length > 0 && { err: Cause.squash(cause) }
    log[getLevel(logLevel, fields["reason"])](line, { ...fields, ...exception })
  })

/** Returns the node's `onStatus` callback, which logs leader changes and membership changes. */
export const makeStatusReporter = (log: Log): ((status: MemberStatus) => void) => {
  let last: MemberStatus | undefined
  /** The most recent leader, or 0 before the first. */
  let lastLeader = 0
  return (status) => {
    const { epoch, addresses, leader = 0 } = status
    // After a membership change, the node keeps running the old membership for a while.
    if (last !== undefined && epoch < last.epoch) return
    const previous = last
    last = status
    if (epoch !== previous?.epoch) reportMembership(log, status, previous)
    else if (leader === 0 && previous.leader)
      log.warn("leader lost: no leader has been elected; check that a quorum is running", {
        reason: "no leader"
      })
    // Do not report a leader that keeps its role in a new membership.
    if (leader === 0 || leader === previous?.leader) return
    const isReplacement = lastLeader !== 0 && lastLeader !== leader
    const change = isReplacement ? `replaced node ${lastLeader}` : "is the leader"
    const address = addresses.get(leader)
    log.info(`leader change: node ${leader} (${address}) ${change}`, {
      reason: "leader change",
      leader,
      address
    })
    lastLeader = leader
  }
}

const reportMembership = (log: Log, current: MemberStatus, previous?: MemberStatus): void => {
  const list = (status?: MemberStatus) =>
    [...(status?.addresses ?? [])].map(([id, address]) => `node ${id} (${address})`)
  const [before, after] = [list(previous), list(current)]
  const { epoch, addresses } = current
  const fields = { epoch, members: [...addresses.values()] }
  const summary = `epoch ${epoch} consists of ${after.join(", ")}`
  if (previous === undefined)
    return log.info(`membership: ${summary}`, { reason: "membership", ...fields })
  const changes = [
    ...after.filter((node) => !before.includes(node)).map((node) => `added ${node}`),
    ...before.filter((node) => !after.includes(node)).map((node) => `removed ${node}`)
  ]
  log.info(`membership change: ${[...changes, summary].join("; ")}`, {
    reason: "membership change",
    ...fields
  })
}
