/**
 * Bounds the memory of each member's votes in lanes, as voteBudget.ts does in calls.
 *
 * A lane's window counts indexes, and a Byzantine member can fill every index with a message of the
 * maximum size. A correct member's large votes, in contrast, carry commands that soon execute. A
 * member may therefore exceed `peerLaneBytesMax` only by the commands that this node has executed
 * since its second-last checkpoint. A vote that does not fit is dropped, and is requested again
 * once there is room.
 *
 * The node may need a dropped vote to make room. A full budget therefore grows while a lane with
 * such a vote is stuck, as its window does (docs/decisions/0089-growing-lanes.md).
 *
 * Invariants:
 * - A member exceeds its budget by at most one vote. With the votes that other members reference,
 *   it holds at most one budget for each of its peers.
 * - A budget is k times `peerLaneBytesMax` only if a lane was stuck for 2^(k - 2) seconds.
 */

import type { EngineState } from "../engineState.ts"
import type { ReceivedVote } from "../handlers/method.ts"
import { resumeLane } from "../peers/voteRouting.ts"
import { isAwaitedByOther } from "./dependencies.ts"
import type { ProtocolLane } from "./lanes.ts"
import { toPosition } from "./voteBudget.ts"

interface Account {
  /** The multiple of `peerLaneBytesMax` to which the budget has grown, and when. */
  factor: number
  grownMs: number
  /** By lane, the range of indexes with dropped votes. */
  readonly dropped: Map<ProtocolLane, { readonly low: number; readonly high: number }>
}

const sum = <T>(items: Iterable<T>, toNumber: (item: T) => number): number => {
  let total = 0
  for (const item of items) total += toNumber(item)
  return total
}

/** What a command's call, key and signature add to a decoded proposal, at most. */
const COMMAND_OVERHEAD_BYTES = 1_024

const countApplied = ({ machines }: EngineState): number =>
  sum(machines.values(), (it) => it.executedBytes + it.executedCommands * COMMAND_OVERHEAD_BYTES)

/**
 * Returns a number that changes at each checkpoint or, in a protocol without any, at each decision.
 */
const sumWatermarks = (state: EngineState): number => {
  const lanes = [...state.lanes.values()]
  const manual = lanes.filter(({ hasManualWatermark }) => hasManualWatermark)
  return sum(manual.length > 0 ? manual : lanes, ({ lowWatermark }) => lowWatermark)
}

export class LaneBudget {
  /** By rank, for the members that have reached their budgets. */
  private readonly accounts = new Map<number, Account>()
  /** The applied bytes at the last two checkpoints, and the low watermarks since the last. */
  private checkpoints = { before: 0, last: 0, watermarks: 0 }

  /** After a restart, peers retransmit the votes for commands that the node has already applied. */
  boot(state: EngineState): void {
    const commands = [...state.machines.values()].flatMap((it) => it.retainedCommands)
    const before = -sum(commands, ({ command }) => command.length + COMMAND_OVERHEAD_BYTES)
    this.checkpoints = { before, last: before, watermarks: sumWatermarks(state) }
  }

  /** Charges a member's vote to its instance, once. Returns false if the vote must be dropped. */
  charge(
    state: EngineState,
    lane: ProtocolLane,
    vote: Omit<ReceivedVote, "voteSet">,
    bytes: number
  ): boolean {
    const { instance, method, rank, round } = vote
    const { number: phase, latestKeys } = method
    // A vote in a later round may replace its author's earlier vote, and then inherits the charge.
    const position = toPosition({ rank, phase, round: latestKeys > 0 ? round % latestKeys : round })
    const charged = instance.charges?.get(position)?.bytes ?? 0
    if (charged >= bytes) return true
    if (this.getRoom(state, rank) > 0 || this.isNeededByOther(state, vote)) {
      instance.charges ??= new Map()
      instance.charges.set(position, { rank, phase, round, client: "", bytes })
      lane.addVoteBytes(rank, bytes - charged)
      return true
    }
    const account = this.accounts.get(rank) ?? { factor: 1, grownMs: 0, dropped: new Map() }
    this.accounts.set(rank, account)
    const { index } = instance
    const { low = index, high = index } = account.dropped.get(lane) ?? {}
    account.dropped.set(lane, { low: Math.min(low, index), high: Math.max(high, index) })
    return false
  }

  /**
   * Without this vote, the node could not use the messages of a member that has accepted it. Each
   * other member may have accepted different votes, up to one budget. Only Byzantine members that
   * reference each other exceed that.
   */
  private isNeededByOther(state: EngineState, vote: Omit<ReceivedVote, "voteSet">): boolean {
    const room = this.getRoom(state, vote.rank, state.system.size - 1)
    return vote.method.isReferable && room > 0 && isAwaitedByOther(state, vote)
  }

  /** Requests the dropped votes that the node would now accept. Runs on every tick. */
  requestDropped(state: EngineState): void {
    const watermarks = sumWatermarks(state)
    if (watermarks !== this.checkpoints.watermarks)
      this.checkpoints = { before: this.checkpoints.last, last: countApplied(state), watermarks }
    this.growIfStuck(state)
    for (const [rank, { factor, dropped }] of this.accounts) {
      // With less room, most of the retransmitted votes would be dropped again.
      const spare = this.getRoom(state, rank) / state.limits.peerLaneBytesMax - 0.5
      if (spare < 0) continue
      for (const [lane, { low, high }] of dropped) {
        lane.dropIndex(rank, low)
        lane.dropIndex(rank, high)
        resumeLane(state, lane)
      }
      // Undo the growth once the member's votes fit in half of the original budget.
      if (dropped.size === 0 && spare >= factor - 1) this.accounts.delete(rank)
      dropped.clear()
    }
  }

  private growIfStuck({ atMs, system }: EngineState): void {
    const waiting = [...this.accounts].filter(([, { dropped }]) => dropped.size > 0)
    const ranks = waiting.map(([rank]) => rank)
    for (const [, account] of waiting) {
      const limit = { ...account, ranks }
      if (![...account.dropped.keys()].some((it) => it.needsGrowth(atMs, system, limit))) continue
      account.factor++
      account.grownMs = atMs
    }
  }

  private getRoom(state: EngineState, rank: number, budgets = 1): number {
    const budget = budgets * (this.accounts.get(rank)?.factor ?? 1) * state.limits.peerLaneBytesMax
    const held = sum(state.lanes.values(), (lane) => lane.getVoteBytes(rank))
    return budget + countApplied(state) - this.checkpoints.before - held
  }
}
