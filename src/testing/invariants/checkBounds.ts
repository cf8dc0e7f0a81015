/**
 * Checks that memory is bounded (guarantee P8). A node's engine reports the size of each of its
 * tables, and this file compares those sizes with the worst cases that worstCase.ts computes.
 */
import { LANE_GROWTH_MAX, type Limits } from "../../base/limits.ts"
import { OVERHEAD } from "../../base/memory.ts"
import { getRules } from "../../server/engine/handlers/rules.ts"
import type { LaneSpec, ProtocolSpec } from "../../server/engine/types/protocol.ts"
import { computeMemoryBounds, type GroupShape } from "./worstCase.ts"

const getGrowth = (lane: LaneSpec | undefined, limit: LaneSpec["grows"]): number =>
  lane?.grows === limit ? LANE_GROWTH_MAX : 1

/** Returns the parameters that determine the worst-case memory use of a single-protocol group. */
export const toGroupShape = (spec: ProtocolSpec, members: number): GroupShape => {
  const lanes = spec.stateful?.lanes ?? {}
  let [rows, rules] = [0, 1]
  for (const { call, handler, nested } of spec.methods) {
    if (call !== "phase") continue
    const { lane = "", rounds = 1 } = typeof handler === "function" ? {} : handler
    rules = Math.max(rules, getRules(handler).length)
    const retained = nested?.rounds ?? lanes[lane]?.rounds ?? rounds
    const copies = nested?.listKeys(members).length ?? getGrowth(lanes[lane], "rounds")
    rows += copies * (retained === "latest" ? 1 : retained)
  }
  const laneInstances = Object.values(lanes).reduce(
    (sum, lane) =>
      sum + (lane.window ?? 1) * getGrowth(lane, "window") * (lane.perMember ? members : 1),
    0
  )
  const applications = spec.stateful?.stateMachine ? 1 : 0
  return { members, rows, laneInstances, applications, rules }
}

/** Returns the maximum size of each engine table, keyed by its name in the engine's `size()`. */
export const computeBounds = (
  limits: Limits,
  group: GroupShape
): { readonly [table: string]: number } => {
  const tables = computeMemoryBounds(limits, group).flatMap(
    ({ table, count }): ReadonlyArray<[string, number]> => (table ? [[table, count]] : [])
  )
  const bounds: { [table: string]: number } = Object.fromEntries(tables)
  // These tables have no limits of their own, because each entry is charged to an account.
  const charged = { replies: OVERHEAD.reply, running: OVERHEAD.call, reads: OVERHEAD.call }
  const effects = { effects: OVERHEAD.call, pendingEffects: OVERHEAD.effect }
  for (const [table, bytesEach] of Object.entries({ ...charged, ...effects }))
    bounds[table] = Math.ceil(bounds["clientBytes"]! / bytesEach)
  // The sent log holds a node's outgoing messages for retransmission. Its limit is soft: beyond
  // `sentLogBytesMax` the node rejects new calls, but each instance that is already open can still
  // send one message per phase and round, possibly to each member separately.
  const messages = bounds["instances"]! * group.rows * group.members
  bounds["sentBytes"] = limits.sentLogBytesMax + messages * (limits.bodyBytesMax + OVERHEAD_BYTES)
  return bounds
}

/** An upper bound on the bytes that a message occupies in the sent log, excluding its body. */
export const OVERHEAD_BYTES = 256

/** Describes the first table that is missing or exceeds its bound, if there is one. */
export const findExceededBound = (
  size: { readonly [table: string]: number },
  bounds: { readonly [table: string]: number }
): string | undefined => {
  for (const [table, limit] of Object.entries(bounds)) {
    const count = size[table]
    if (count === undefined) return `table ${table} is missing`
    if (count > limit) return `table ${table} has ${count} entries (limit: ${limit})`
  }
  return undefined
}
