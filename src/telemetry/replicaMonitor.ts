/**
 * Looks at a node at each tick: who leads, who is away, and for what its calls wait. It tells an
 * operator about slow calls, and where their time went. A call costs nothing here.
 */
import type { NodeId } from "../base/NodeId.ts"

/** Why the calls of a node wait. The first reason that holds hides those after it. */
const REASONS = {
  process: "this process stood still",
  behind: "this node had to catch up",
  quorum: "no quorum was connected",
  disk: "the disk wrote",
  leader: "no leader made progress",
  /** This node has found no local cause. The protocol may report one. */
  members: "the group had not answered yet"
} as const
type Reason = keyof typeof REASONS

/** The node, as the watch sees it. */
export interface WatchedNode {
  readonly takesPart: boolean
  /** `undefined`: there is no connection to the member. */
  readonly channelTo: (member: NodeId) => unknown
  readonly core: {
    readonly engine: {
      readonly isLagging: boolean
      readonly leader: NodeId | 0 | undefined
      /** By protocol. Calls are numbered as they come. */
      readonly openCalls: ReadonlyArray<{
        readonly count: number
        readonly newest: number
        readonly oldest: { readonly number: number } | undefined
      }>
    }
  }
}

/** A leader with a slow disk is silent for moments. If one has failed, another leads sooner. */
const LEADERLESS_MS = 2_000
/** A connection that broke is usually there again before. */
const AWAY_MS = 3_000
/** Calls that are open for longer are slow. */
const SLOW_MS = 1_000
/** A write of the log that takes longer keeps calls waiting. */
const WRITE_MS = 50
/** A tick that comes so late shows that the process was busy, or did not run. */
const LATE_MS = 100

interface Look {
  readonly atMs: number
  /** The time since the look before, and why calls waited in it. */
  readonly tookMs: number
  readonly reason: Reason
  /** The number of the newest call, by protocol. */
  readonly newest: ReadonlyArray<number>
}

/**
 * Returns a warning if the last checkpoint is close to the largest snapshot that nodes transfer.
 * This is the only warning for an application that does not report the size of its state.
 */
export const checkpointWarning = (bytes: number, fetchBytesMax: number): string | undefined =>
  bytes < 0.8 * fetchBytesMax
    ? undefined
    : `checkpoint is nearly too large for state transfer: ${bytes} bytes (limit: ` +
      `${fetchBytesMax}); delete data or raise stateBytesMax`

export class NodeWatch {
  /** The member that leads; 0: none for a while. `undefined`: nobody ever does. */
  leader: NodeId | 0 | undefined
  /** The last member that led, and when it was heard. */
  private heard: { readonly leader: NodeId; readonly atMs: number } | undefined
  private reason: Reason = "quorum"
  private readonly node: WatchedNode
  private readonly writingMs: () => number
  private readonly others: () => ReadonlyArray<NodeId>
  private readonly report: (line: string, about?: NodeId) => void
  private readonly led: (by: NodeId | 0, replaced?: NodeId) => void
  /** When each member was connected last, and whether the operator knows that it is away. */
  private readonly seen = new Map<NodeId, { atMs: number; isAway: boolean }>()
  /** Those of the last second, the oldest first. */
  private looks: Array<Look> = []
  /** The looks since calls are slow, by reason. */
  private slowMs: Map<Reason, number> | undefined

  constructor(parts: {
    readonly node: WatchedNode
    /** For how long the log's write under way has lasted; 0: there is none. */
    readonly writingMs: () => number
    /** The members that should be there. */
    readonly others: () => ReadonlyArray<NodeId>
    /** @param about the member that the line is about */
    readonly report: (line: string, about?: NodeId) => void
    /**
     * Called when another member leads, or none (0).
     * @param replaced the previous leader, if a different member has taken over from it
     */
    readonly led: (by: NodeId | 0, replaced?: NodeId) => void
  }) {
    this.node = parts.node
    this.writingMs = parts.writingMs
    this.others = parts.others
    this.report = parts.report
    this.led = parts.led
  }

  /** Call it every `tickMs`. */
  tick(atMs: number): void {
    const { openCalls } = this.node.core.engine
    this.findLeader(atMs)
    this.findAway(atMs)
    if (openCalls.every(({ count }) => count === 0)) {
      this.looks = []
      return this.fast()
    }
    const tookMs = atMs - (this.looks.at(-1)?.atMs ?? atMs)
    this.reason = tookMs > LATE_MS ? "process" : this.findReason()
    const { reason } = this
    const look = { atMs, tookMs, reason, newest: openCalls.map(({ newest }) => newest) }
    this.looks.push(look)
    while (this.looks.length > 1 && this.looks[1]!.atMs <= atMs - SLOW_MS) this.looks.shift()
    const [before] = this.looks
    const isSlow =
      before!.atMs <= atMs - SLOW_MS &&
      openCalls.some(({ oldest }, i) => oldest !== undefined && oldest.number <= before!.newest[i]!)
    if (isSlow) this.slow(look)
    else this.fast()
  }

  /** The open calls, by the reason for which they wait now. */
  get waiting(): { readonly [reason: string]: number } {
    const { openCalls } = this.node.core.engine
    const count = openCalls.reduce((sum, calls) => sum + calls.count, 0)
    const none = Object.fromEntries(Object.keys(REASONS).map((reason) => [reason, 0]))
    return { ...none, [this.reason]: count }
  }

  private findLeader(atMs: number): void {
    const { leader } = this.node.core.engine
    if (leader === undefined) return
    const { heard } = this
    if (leader > 0) this.heard = { leader, atMs }
    else if (heard !== undefined && atMs - heard.atMs < LEADERLESS_MS) return
    const replaced = leader > 0 && heard?.leader !== leader ? heard?.leader : undefined
    if (leader !== this.leader) this.led(leader, replaced)
    this.leader = leader
  }

  /** Calls may go on as before. So nobody else tells that the group survives one failure less. */
  private findAway(atMs: number): void {
    for (const member of this.others()) {
      const seen = this.seen.get(member)
      if (this.node.channelTo(member) === undefined) {
        if (seen === undefined || seen.isAway || atMs - seen.atMs < AWAY_MS) continue
        seen.isAway = true
        this.report(`node ${member} is away: not connected for ${AWAY_MS / 1_000} s`, member)
      } else if (seen === undefined) this.seen.set(member, { atMs, isAway: false })
      else {
        const awayMs = atMs - seen.atMs
        if (seen.isAway)
          this.report(`node ${member} is back after ${Math.round(awayMs / 1_000)} s`, member)
        seen.isAway = false
        seen.atMs = atMs
      }
    }
  }

  private findReason(): Reason {
    const { takesPart, core } = this.node
    if (!takesPart) return core.engine.isLagging ? "behind" : "quorum"
    if (this.writingMs() > WRITE_MS) return "disk"
    return core.engine.leader === 0 ? "leader" : "members"
  }

  private slow(look: Look): void {
    const begins = this.slowMs === undefined
    const slowMs = (this.slowMs ??= new Map())
    for (const { reason, tookMs } of begins ? this.looks.slice(1) : [look])
      slowMs.set(reason, (slowMs.get(reason) ?? 0) + tookMs)
    if (begins) this.report(`calls wait for more than ${SLOW_MS} ms: ${textOf(slowMs)}`)
  }

  private fast(): void {
    if (this.slowMs !== undefined)
      this.report(`calls are fast again, and were slow: ${textOf(this.slowMs)}`)
    this.slowMs = undefined
  }
}

/** Tells where the time went, the most first. */
const textOf = (slowMs: ReadonlyMap<Reason, number>): string =>
  [...slowMs]
    .sort(([, a], [, b]) => b - a)
    .map(([reason, ms]) => `${REASONS[reason]} for ${Math.round(ms)} ms`)
    .join(", ")
