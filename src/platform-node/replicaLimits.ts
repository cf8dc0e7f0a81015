/** The limits that an operator can override on one node. */
import { findViolatedConstraint } from "../base/checkLimits.ts"
import { LIMITS } from "../base/limits.ts"

/**
 * The resource limits that an operator can set for each node.
 * @inline
 */
export interface ReplicaLimits {
  /**
   * The maximum number of connected clients, up to 1,024. Further connections are rejected.
   * @defaultValue 1,024
   */
  readonly clientLinksMax?: number
  /**
   * The memory for everything that clients make the node retain, in bytes. One client can start
   * calls until it holds a ninth of it.
   * @defaultValue 384 MiB; the minimum is 64 MiB
   */
  readonly clientsBytesMax?: number
  /**
   * The maximum size of the messages that the node keeps for unreachable peers, in bytes.
   * @defaultValue 64 MiB
   */
  readonly sentLogBytesMax?: number
  /**
   * The maximum size of one member's votes in pending calls and pending Effects, in bytes.
   * @defaultValue 256 MiB
   */
  readonly peerVoteBytesMax?: number
  /**
   * In a Byzantine group, the maximum size of one member's votes in lanes beyond the commands that
   * they have recently ordered, in bytes.
   * @defaultValue 16 MiB; the minimum is 8 MiB
   */
  readonly peerLaneBytesMax?: number
  /**
   * The maximum growth of the write-ahead log between checkpoints, in bytes. Beyond it, calls fail
   * with `resource_exhausted` until the next checkpoint is persisted.
   * @defaultValue 1 GiB
   */
  readonly logBytesMax?: number
  /**
   * The work that each member or client may cause per 50 ms beyond its share of the load. One unit
   * takes about a microsecond. Further messages from that sender wait.
   * @defaultValue 5,000, which is also the minimum
   */
  readonly workPerTick?: number
}

const NAMES = Object.keys({
  clientLinksMax: 0,
  clientsBytesMax: 0,
  sentLogBytesMax: 0,
  peerVoteBytesMax: 0,
  peerLaneBytesMax: 0,
  logBytesMax: 0,
  workPerTick: 0
} satisfies Required<ReplicaLimits>)

/** Returns the first problem with a node's overrides, if there is one. */
export const validateLimits = (limits: ReplicaLimits) => {
  // Check the constraints with the default `clientLinksMax`. A port may serve several nodes, so its
  // connection limit is derived from the default, and one node's override does not change it.
  const { clientLinksMax } = LIMITS
  const violation = findViolatedConstraint({ ...LIMITS, ...limits, clientLinksMax })
  if (violation !== undefined) {
    const reason = `the limits violate a constraint: ${violation}`
    return { reason, hint: "adjust the related limits together" }
  }
  if ((limits.clientsBytesMax ?? LIMITS.clientsBytesMax) < 64 * LIMITS.bodyBytesMax)
    return { reason: "clientsBytesMax must fit several requests", hint: "use 64 MiB or more" }
  if ((limits.peerLaneBytesMax ?? LIMITS.peerLaneBytesMax) < 8 * LIMITS.bodyBytesMax)
    return {
      reason: "peerLaneBytesMax must fit a leader's eight proposals",
      hint: "use 8 MiB or more"
    }
  // Protocols size their retransmissions for the default, so less could throttle a correct member.
  if ((limits.workPerTick ?? LIMITS.workPerTick) >= LIMITS.workPerTick) return undefined
  const reason = `workPerTick is below ${LIMITS.workPerTick}`
  return { reason, hint: "raise it, or omit it to use that default" }
}

/**
 * Parses `QUORATE_LIMITS`, such as `clientsBytesMax=134217728,clientLinksMax=100`.
 * @throws TypeError if the text is malformed or the limits are inconsistent
 */
export const parseLimits = (text: string | undefined): ReplicaLimits => {
  const invalid = (reason: string) => new TypeError(`invalid QUORATE_LIMITS: ${reason}`)
  const entries = (text?.split(",") ?? []).map((item) => {
    const [, name = "", value] = /^(\w+)=([1-9]\d{0,14})$/.exec(item.trim()) ?? []
    if (value === undefined) throw invalid(`expected a name and a positive integer, got "${item}"`)
    if (!NAMES.includes(name)) throw invalid(`expected one of ${NAMES.join(", ")}, got "${name}"`)
    return [name, Number(value)] as const
  })
  const limits = Object.fromEntries(entries)
  const problem = validateLimits(limits)
  if (problem !== undefined) throw invalid(problem.reason)
  return limits
}
