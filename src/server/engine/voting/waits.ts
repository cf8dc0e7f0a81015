/**
 * Dependency tracking for phase handlers that return `wait`.
 *
 * Papers describe protocols as guarded rules, such as "upon a proposal and 2f + 1 prevotes for it,
 * while step ≥ prevote". Messages can arrive in any order, so a handler often runs before its guard
 * holds. If protocol authors had to wake such handlers by hand, one missed wakeup would stall the
 * node, and only under some interleavings.
 *
 * Instead, the engine records what each phase handler (a `PhaseRule`) reads: top-level fields of
 * the protocol state, lanes, pending calls and votes. A handler that returns `wait` is suspended
 * with this read set. At the end of each turn, before any message is sent, the engine reruns the
 * handlers whose read sets overlap with what has changed.
 *
 * Invariants:
 * - Rerunning terminates, because a handler that waits changes nothing, and a handler that returns
 *   anything else is not suspended again.
 * - Tracking is conservative. An unnecessary rerun is harmless, since the handler just waits again.
 * - Suspended handlers are never persisted. After a restart, they are recreated as the node replays
 *   its own votes and its peers retransmit theirs.
 *
 * The clock is not tracked. A handler with a time limit reads `votes.waited`, which arms a timer.
 *
 * @source Cachin, Guerraoui and Rodrigues, Introduction to Reliable and Secure Distributed
 * Programming, 2nd edition, 2011, section 1.4 (the "upon" notation)
 */

import type { TallyGroup } from "../../../quorum/tally.ts"
import type { PendingCalls } from "../calls/pendingCalls.ts"
import type { PhaseRule, ReceivedVote } from "../handlers/method.ts"
import type { ProtocolLane, StoredVote, VoteSet } from "./lanes.ts"

/** A handler invocation, with everything that the engine needs to run it again. */
export interface RuleRun {
  readonly rule: PhaseRule
  /** The vote that triggered the handler. */
  readonly received: ReceivedVote
  /** The votes for the same value as `received`. */
  readonly group: TallyGroup<StoredVote>
  /** Set once the handler has called `votes.waited`, and shared by its later runs. */
  stopwatch?: Stopwatch | undefined
}
/** It advances only when its timer fires, so that the model checker needs no clock for it. */
export interface Stopwatch {
  /** The local time at which the handler began to wait. */
  sinceMs?: number
  waitedMs: number
  /** The shortest time above `waitedMs` that the handler has asked about. */
  nextMs?: number | undefined
}
interface Suspended extends RuleRun {
  /** The bitmask of everything that the handler read before it returned `wait`. */
  readonly reads: number
  /** The instance's version at that point. */
  readonly version: number
  /** Set if the handler must run again, but did not fit in the last turn. */
  readonly isDue?: true
}

/**
 * The read set of the running handler, as a bitmask. Handlers run synchronously and one at a time,
 * so all protocols on a node share a single object.
 */
export interface ReadSet {
  bits: number
}
/** The read-set bit for the progress of any lane. */
export const LANES = 1
/** The read-set bit for the protocol's pending calls. */
export const CALLS = 2
const VOTES = 4
/** Stands for the inputs and outputs of all subprotocols, as if they were one field. */
export const LOCAL_MESSAGES = "~local"
/** The bit position of the first state field. Fields are assigned positions on first access. */
const FIRST_FIELD_POSITION = 3
/**
 * The bit position shared by all fields that do not fit in the mask. It also stands for the whole
 * state when the state is not a plain object and therefore cannot be tracked by field.
 */
const OVERFLOW_POSITION = 30
/** The size of the superseded votes that suspended handlers may keep alive. */
const PURGE_BYTES = 4_194_304

/** Tracks the suspended handlers of one protocol and determines which of them must run again. */
export class WaitingRules {
  /** The protocol state as phase handlers see it. Accessing a field adds it to the read set. */
  view: unknown
  /** The durable state as `evolve` sees it. Modifying a field marks it dirty. */
  writable: unknown
  private suspended: Array<Suspended> = []
  /** The bitmask of everything that may have changed since the last scan. */
  private dirty = 0
  /**
   * A superset of the read sets in `suspended`, which lets {@link takeDue} skip the scan when
   * nothing relevant has changed.
   */
  private combinedReadSet = 0
  private purgeThreshold = 1024
  /** The size of the messages whose handlers were suspended since the last purge. */
  private addedBytes = 0
  /** Whether any entry in `suspended` has `isDue` set. */
  private hasDue = false
  /** The lane and call counters at the last poll. */
  private lastCounters: ReadonlyArray<number> = []
  private readonly fieldMasks = new Map<PropertyKey, number>()
  private readonly currentReads: ReadSet
  readonly lanes: ReadonlyArray<ProtocolLane>
  private readonly calls: PendingCalls

  constructor(currentReads: ReadSet, lanes: ReadonlyArray<ProtocolLane>, calls: PendingCalls) {
    this.currentReads = currentReads
    this.lanes = lanes
    this.calls = calls
  }

  /** The number of suspended handlers, including obsolete ones that have not been purged yet. */
  get count(): number {
    return this.suspended.length
  }

  /**
   * Starts tracking a state and its durable part. Call this again whenever the state object is
   * replaced, for example when it is restored from a checkpoint.
   */
  watch(state: unknown, durable: unknown): void {
    this.view = isPlainObject(state) ? new Proxy(state, this.readTraps) : state
    this.writable = isPlainObject(durable) ? new Proxy(durable, this.writeTraps) : durable
  }

  /** Returns the object that `evolve` must modify for its changes to be detected. */
  trackWrites(state: unknown): unknown {
    // With no handler to wake, the cost of the proxy would be wasted.
    if (this.suspended.length === 0) return state
    if (!isPlainObject(state)) this.dirty |= 1 << OVERFLOW_POSITION
    return this.writable
  }

  /** Records that `update` has replaced a field. */
  markChanged(field: string): void {
    if (this.suspended.length > 0) this.dirty |= this.getFieldMask(field)
  }

  private getFieldMask(field: PropertyKey): number {
    let mask = this.fieldMasks.get(field)
    if (mask === undefined) {
      mask = 1 << Math.min(FIRST_FIELD_POSITION + this.fieldMasks.size, OVERFLOW_POSITION)
      this.fieldMasks.set(field, mask)
    }
    return mask
  }

  private readonly readTraps: ProxyHandler<Fields> = {
    get: (state, field) => {
      this.currentReads.bits |= this.getFieldMask(field)
      return state[field]
    },
    has: (state, field) => {
      this.currentReads.bits |= this.getFieldMask(field)
      return field in state
    },
    ownKeys: (state) => {
      // The result also depends on fields that do not exist yet, so set every bit.
      this.currentReads.bits = -1
      return Reflect.ownKeys(state)
    }
  }
  private readonly writeTraps: ProxyHandler<Fields> = {
    get: (state, field) => {
      const value = state[field]
      // The proxy is shallow and cannot see a nested write such as `state.accepted.set(…)`, so
      // assume that `evolve` modifies every object it accesses.
      if (typeof value === "object" && value !== null) this.dirty |= this.getFieldMask(field)
      return value
    },
    set: (state, field, value) => {
      if (!Object.is(state[field], value)) this.dirty |= this.getFieldMask(field)
      state[field] = value
      return true
    },
    deleteProperty: (state, field) => {
      this.dirty |= this.getFieldMask(field)
      return delete state[field]
    }
  }

  /**
   * Records that the running handler depends on a field for which {@link markChanged} is called.
   */
  trackRead(field: string): void {
    this.currentReads.bits |= this.getFieldMask(field)
  }

  /** Records that the running handler depends on the votes of its instance. */
  trackVotesRead(): void {
    this.currentReads.bits |= VOTES
  }

  get hasReadVotes(): boolean {
    return (this.currentReads.bits & VOTES) !== 0
  }

  /**
   * Marks the pending calls dirty after a call's handler has run. Polling alone would miss a call
   * that finished immediately: such a call is never pending, yet `calls.hasSeen` reports it.
   */
  markCallsChanged(): void {
    this.dirty |= CALLS
  }

  /** Resets the read set. Call this before each run of a phase handler. */
  beginRule({ rule, received }: RuleRun): void {
    // An author can sign any number of second values, so only its latest may wait. The node fetches
    // the others again.
    if (received.isSecondValue === true)
      this.suspended = this.suspended.filter((it) => !isSecondValueAt(it, rule, received))
    // Reads of an unproxied state are invisible, so assume that the handler reads it.
    this.currentReads.bits =
      isPlainObject(this.view) || this.view === undefined ? 0 : 1 << OVERFLOW_POSITION
  }

  /** Suspends the handler that has just returned `wait`, with its reads since {@link beginRule}. */
  add({ rule, received, group, stopwatch }: RuleRun): void {
    const reads = this.currentReads.bits
    // Nothing could ever wake a handler that has no dependencies.
    if (reads === 0) {
      received.voteSet.unwakeableRules |= rule.bit
      return
    }
    const { version } = received.instance
    this.suspended.push({ rule, received, group, stopwatch, reads, version })
    this.combinedReadSet |= reads
    this.addedBytes += received.envelope.body.length
    if (this.suspended.length < this.purgeThreshold && this.addedBytes < PURGE_BYTES) return
    this.addedBytes = 0
    // `takeDue` drops obsolete entries only when it scans, which may never happen. Purging here
    // keeps memory proportional to the votes in open instances, and doubling amortizes the cost.
    this.suspended = this.suspended.filter(isLive)
    this.purgeThreshold = 2 * Math.max(512, this.suspended.length)
  }

  /**
   * Removes and returns the handlers whose dependencies may have changed.
   *
   * @param limit the maximum number of handlers to return; the remainder stay due for the next call
   */
  takeDue(limit: number): ReadonlyArray<RuleRun> {
    if (this.suspended.length === 0) return NONE
    this.detectChanges()
    const { dirty: changed, combinedReadSet: allReads, suspended: candidates } = this
    this.dirty = 0
    if ((changed & allReads) === 0 && !this.hasDue) return NONE
    this.hasDue = false
    const due: Array<Suspended> = []
    this.suspended = []
    this.combinedReadSet = 0
    for (const entry of candidates) {
      const { reads, version, received } = entry
      if (!isLive(entry)) continue
      const isDue =
        entry.isDue === true ||
        (reads & changed & ~VOTES) !== 0 ||
        ((reads & VOTES) !== 0 && version !== received.instance.version)
      if (isDue && due.length < limit) {
        due.push(entry)
        continue
      }
      // Restoring the dirty bits instead would also wake the handlers that are about to run.
      this.hasDue ||= isDue
      this.suspended.push(isDue ? { ...entry, isDue } : entry)
      this.combinedReadSet |= reads
    }
    return due.sort(compareRuns)
  }

  /** Names what a rule read before it was suspended for these votes, for diagnostics. */
  listReads(rule: PhaseRule, voteSet: VoteSet): ReadonlyArray<string> {
    const runs = this.suspended.filter(
      (it) => it.rule === rule && it.received.voteSet === voteSet && isLive(it)
    )
    const reads = runs.reduce((bits, it) => bits | it.reads, 0)
    const fields = Array.from(
      this.fieldMasks,
      ([field, mask]) =>
        [field === LOCAL_MESSAGES ? "subprotocols" : `state.${String(field)}`, mask] as const
    )
    const sources = [
      ["votes", VOTES],
      ["lanes", LANES],
      ["calls", CALLS],
      ...fields,
      ["state", 1 << OVERFLOW_POSITION]
    ] as const
    const limitsMs = new Set(runs.flatMap((it) => it.stopwatch?.nextMs ?? []))
    return [
      ...sources.flatMap(([name, mask]) => (reads & mask ? name : [])),
      ...Array.from(limitsMs, (ms) => `votes.waited(${ms})`)
    ]
  }

  /** Detects changes to lanes, calls and votes, which the engine modifies without a proxy. */
  private detectChanges(): void {
    // Votes belong to individual instances, so this bit only forces the scan. `takeDue` then
    // compares each entry's own version.
    this.dirty |= VOTES
    if ((this.combinedReadSet & (LANES | CALLS)) === 0) return
    const counters = [this.calls.newest, this.calls.count]
    for (const { lastUsed, lowWatermark, end, applied, fetching, stable } of this.lanes)
      counters.push(lastUsed, lowWatermark, end, applied, fetching?.index ?? 0, stable?.index ?? 0)
    if (counters.some((it, i) => it !== this.lastCounters[i])) this.dirty |= LANES | CALLS
    this.lastCounters = counters
  }

  /** This object's part of the engine's fingerprint. See `computeFingerprint`. */
  get fingerprint(): ReadonlyArray<unknown> {
    return this.suspended.filter(isLive).sort(compareRuns).map(fingerprintRun)
  }
}

export const fingerprintRun = ({ rule, received, stopwatch }: RuleRun): ReadonlyArray<unknown> => {
  const { instance, round, rank } = received
  return [rule.number, instance.lane.key, instance.index, round, rank, stopwatch?.waitedMs]
}

const NONE: ReadonlyArray<never> = []

const isSecondValueAt = (run: RuleRun, rule: PhaseRule, { voteSet, rank }: ReceivedVote) =>
  run.rule === rule &&
  run.received.isSecondValue === true &&
  run.received.voteSet === voteSet &&
  run.received.rank === rank

/** Orders handlers by the position of their votes rather than by when those votes arrived. */
const compareRuns = (a: RuleRun, b: RuleRun): number => {
  const [voteA, voteB] = [a.received, b.received]
  return (
    a.rule.number - b.rule.number ||
    voteA.instance.index - voteB.instance.index ||
    (voteA.instance.lane.member ?? 0) - (voteB.instance.lane.member ?? 0) ||
    voteA.round - voteB.round ||
    voteA.rank - voteB.rank
  )
}

/**
 * Returns false if the handler is obsolete, either because its instance has ended or because votes
 * from a higher round have superseded the votes that triggered it.
 */
export const isLive = ({ rule, received: { instance, voteSet, rank }, group }: RuleRun): boolean =>
  !instance.ended &&
  (rule.trigger === "each" ? voteSet.tally.getVote(rank) !== undefined : group.count > 0)

export interface Fields {
  [field: PropertyKey]: unknown
}
export const isPlainObject = (state: unknown): state is Fields =>
  typeof state === "object" && state !== null && Object.getPrototypeOf(state) === Object.prototype
