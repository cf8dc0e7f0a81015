/**
 * The state of one pending call in the client's call table.
 *
 * A call progresses independently on each of its targets, which are ordered by rank. Per-target
 * state is stored in parallel arrays, which are indexed by slot. State that only failed or unusual
 * calls need is allocated lazily.
 */
import { assert } from "../base/assert.ts"
import type { ErrorCode, ExecutionStatus } from "../base/errorCode.ts"
import type { NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import { truncateUtf8 } from "../base/utf8.ts"
import type { Collector } from "../quorum/Policy.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { DETAIL_BYTES_MAX } from "../wire/envelope.ts"
import type { CallResult, CallSpec } from "./callTypes.ts"
import type { ClientSession } from "./clientSession.ts"
import type { DigestMatcher } from "./replyDigests.ts"
import type { TimerEntry } from "./timerHeap.ts"

/** The states of a call on one target. `REPLIED` and all higher states are final. */
export const WAITING = 0 // waiting for a connection, or for room in a session
export const SENT = 1
export const BACKING_OFF = 2 // waiting to retry after a retryable error
export const DEFERRED = 3 // deferred by hedging, and possibly never sent
export const REPLIED = 4 // a one-way call enters this state as soon as it has been sent
export const DISAGREED = 5 // replied, but the reply did not bring the call closer to a result
export const FAILED = 6
export const SKIPPED = 7 // the call has no request body for this node

/** A call's targets in rank order. Calls that pass the same array of node IDs share an instance. */
export class Targets {
  readonly nodes: ReadonlyArray<NodeId>
  readonly ranks: ReadonlyArray<number>
  readonly set: RankSet
  /** Templates that each call copies to initialize its per-target arrays. */
  readonly zeros: ReadonlyArray<number>
  readonly emptySessions: ReadonlyArray<undefined>

  constructor(system: QuorumSystem, nodes: ReadonlyArray<NodeId>) {
    for (const node of nodes) assert(system.rank(node) >= 0, "call target must be a member")
    this.set = RankSet.of(system.size, nodes.map(system.rank))
    this.ranks = this.set.ranks()
    this.nodes = this.ranks.map(system.member)
    this.zeros = this.ranks.map(() => 0)
    this.emptySessions = this.ranks.map(() => undefined)
  }

  /** Returns the index of a rank in `nodes`, or -1 if that member is not a target. */
  slot(rank: number): number {
    return this.set.has(rank) ? this.set.countBelow(rank) : -1
  }
}

/** Caches {@link Targets} by the identity of the array of node IDs. */
export class TargetsCache {
  private readonly system: QuorumSystem
  private readonly cache = new WeakMap<ReadonlyArray<NodeId>, Targets>()

  constructor(system: QuorumSystem) {
    this.system = system
  }

  get(nodes: ReadonlyArray<NodeId>): Targets {
    let targets = this.cache.get(nodes)
    if (targets === undefined) {
      targets = new Targets(this.system, nodes)
      this.cache.set(nodes, targets)
    }
    return targets
  }
}

/** A target's most recent error, and the state of its backoff. */
export interface TargetFailure {
  code: ErrorCode
  detail: string | undefined
  /** The status of a final failure. */
  status?: Uint8Array | undefined
  /** The number of attempts that the target rejected with a retryable error. */
  tries: number
  /** When the next attempt is due. */
  retryMs: number
  /**
   * Whether a redirect from another node has cut the backoff short. This is allowed only once per
   * backoff, because two nodes that redirect to each other would otherwise cause a tight loop.
   */
  retriedEarly: boolean
}

export type EndListener<A> = (result: CallResult<A>, deadlineAtMs: number) => void

export class PendingCall implements TimerEntry {
  /** The time of the call's next timer: a retry, a hedge or the deadline. */
  atMs: number
  heapIndex = -1
  readonly id: number
  readonly spec: CallSpec<unknown, unknown>
  readonly oneWay: boolean
  /** Whether the nodes run a protocol for the call. If so, they share a session and an index. */
  readonly multiparty: boolean
  readonly targets: Targets
  /** The deadline. */
  readonly deadlineAtMs: number
  /** The state on each target, by slot. */
  readonly states: Array<number>
  /**
   * The session and the index within that session by which each target deduplicates the call.
   * Invariant: if a slot has a session, then `sessions[slot].at(indexes[slot])` is this call.
   */
  readonly sessions: Array<ClientSession<PendingCall> | undefined>
  readonly indexes: Array<number>
  /** The request body that all targets share. If their bodies differ, `bodies` is set instead. */
  body: Uint8Array | undefined
  bodies: Array<Uint8Array | undefined> | undefined
  /** The size of the largest body plus the metadata. */
  bytes = 0
  /** Accumulates the replies and decides when the call is complete. One-way calls have none. */
  collector: Collector<unknown, unknown> | undefined
  /** The number of replies that counted toward a result, as last reported by the collector. */
  received = 0
  failures: Array<TargetFailure | undefined> | undefined
  /**
   * The node that sends a large reply in full, while the other nodes send only its digest. If it is
   * `undefined`, every node sends its reply in full.
   */
  designated: NodeId | undefined
  /** Matches digests with full replies. It remains present after `designated` is cleared. */
  digests: DigestMatcher | undefined
  /** The time at which the client stops waiting for the designated node's full reply. */
  fullRepliesAtMs = Number.POSITIVE_INFINITY
  /** The time at which the `DEFERRED` targets are called, or infinity if there are none. */
  hedgeAtMs = Number.POSITIVE_INFINITY
  /** The rank of the leader to which the call was routed, or -1 if it was not routed. */
  leader = -1
  isDone = false
  onEnd: EndListener<unknown> | undefined
  /** The value that `CallObserver.started` returned. */
  started = 0
  /** The slots of the targets that may have received more than one attempt. */
  private retried: Set<number> | undefined
  /** Whether past attempts executed, by slot. A slot has no entry if none of its attempts did. */
  private pastExecutions: Map<number, ExecutionStatus> | undefined
  /** Invariant: the number of `states` below `REPLIED`. */
  private pendingCount: number
  /** The ranks of the pending targets, computed on first use. */
  private pendingRanks: RankSet | undefined

  constructor(
    id: number,
    spec: CallSpec<unknown, unknown>,
    targets: Targets,
    deadlineAtMs: number
  ) {
    const { call } = spec
    this.id = id
    this.spec = spec
    this.oneWay = call === "unicast" || call === "multicast"
    this.multiparty = call === "multiparty"
    this.targets = targets
    this.deadlineAtMs = deadlineAtMs
    this.atMs = deadlineAtMs
    this.pendingCount = targets.nodes.length
    // Copying a template is five times as fast as filling a new array.
    this.states = targets.zeros.slice()
    this.sessions = targets.emptySessions.slice()
    this.indexes = targets.zeros.slice()
  }

  get pending(): number {
    return this.pendingCount
  }

  get startMs(): number {
    return this.deadlineAtMs - Math.ceil(this.spec.timeoutMs)
  }

  markRetried(slot: number): void {
    this.retried ??= new Set()
    this.retried.add(slot)
  }

  wasRetried(slot: number): boolean {
    return this.retried?.has(slot) === true
  }

  /** Passes the result to the caller. */
  report(result: CallResult<unknown>): void {
    if (this.onEnd === undefined) this.spec.done(result)
    else this.onEnd(result, this.deadlineAtMs)
  }

  /** Returns whether a target has executed the call. */
  ranAt(slot: number): ExecutionStatus {
    const state = this.states[slot]!
    if (state === REPLIED || state === DISAGREED) return "yes"
    return state === SENT ? "maybe" : (this.pastExecutions?.get(slot) ?? "no")
  }

  /** Whether no target has executed the call, and none will unless the call is sent again. */
  get isUnexecuted(): boolean {
    return this.states.every((_, slot) => this.ranAt(slot) === "no")
  }

  /**
   * Records whether an attempt that has ended was executed. A `"no"` is ignored, because it must
   * not overwrite the record of an earlier attempt that may have executed.
   */
  recordAttempt(slot: number, ran: ExecutionStatus): void {
    if (ran === "no") return
    this.pastExecutions ??= new Map()
    this.pastExecutions.set(slot, ran)
  }

  getBody(slot: number): Uint8Array {
    const body = this.bodies === undefined ? this.body : this.bodies[slot]
    assert(body !== undefined, "node is not a target of the call")
    return body
  }

  /** Sets the final state of one target. */
  end(slot: number, state: number): void {
    assert(
      this.states[slot]! < REPLIED && state >= REPLIED,
      "target must enter a final state exactly once"
    )
    this.states[slot] = state
    this.digests?.waiting.delete(slot)
    this.pendingCount--
    this.pendingRanks?.remove(this.targets.ranks[slot]!)
  }

  /** Returns the ranks of the targets that are not in a final state. Do not modify the set. */
  pendingSet(): RankSet {
    if (this.pendingRanks === undefined) {
      const { set, ranks } = this.targets
      this.pendingRanks = set.clone()
      if (this.pendingCount < ranks.length) {
        for (let slot = 0; slot < ranks.length; slot++) {
          if (this.states[slot]! >= REPLIED) this.pendingRanks.remove(ranks[slot]!)
        }
      }
    }
    return this.pendingRanks
  }

  /** Records a target's latest error, whether or not it is retryable. */
  recordFailure(slot: number, code: ErrorCode, detail: string | undefined): TargetFailure {
    this.failures ??= this.states.map(() => undefined)
    const text =
      detail === undefined || detail === "" ? undefined : truncateUtf8(detail, DETAIL_BYTES_MAX)
    let failure = this.failures[slot]
    if (failure === undefined) {
      failure = { code, detail: text, tries: 0, retryMs: 0, retriedEarly: false }
      this.failures[slot] = failure
    }
    failure.code = code
    failure.detail = text
    return failure
  }
}

/** Encodes the request bodies and starts the policy. Exceptions from either step propagate. */
export const prepareCall = (
  call: PendingCall,
  system: QuorumSystem,
  bodyBytesMax: number
): void => {
  const { nodes, ranks, set } = call.targets
  const { metadata, identity } = call.spec
  const metadataBytes = (metadata?.length ?? 0) + (identity?.values.length ?? 0)
  let called = set
  for (let slot = 0; slot < nodes.length; slot++) {
    const body = call.spec.body(nodes[slot]!)
    if (slot === 0) call.body = body
    else if (body !== call.body) call.bodies ??= new Array(slot).fill(call.body)
    call.bodies?.push(body)
    if (body === undefined) {
      call.end(slot, SKIPPED)
      if (called === set) called = set.clone()
      called.remove(ranks[slot]!)
    } else if (body.length > bodyBytesMax) {
      call.end(slot, FAILED)
      call.recordFailure(
        slot,
        "too_large",
        `request is too large: ${body.length} bytes (limit: ${bodyBytesMax})`
      )
    } else call.bytes = Math.max(call.bytes, body.length + metadataBytes)
  }
  if (!call.oneWay) call.collector = call.spec.policy.start(system, called)
}
