/** Policies: client-side quorum functions that combine the nodes' replies into a call's result. */

import { assert } from "../base/assert.ts"
import type { NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import { tryOrUndefined } from "../base/tryOrUndefined.ts"
import {
  checkIntersection,
  makeQuorumSystem,
  makeThresholdQuorum,
  makeWeightedQuorum,
  type QuorumSystem,
  sumWeights
} from "./QuorumSystem.ts"
import type { Quorum } from "./quorumPredicate.ts"
import { isValidRule, listRuleMembers, type QuorumRule, RuleQuorum } from "./quorumRule.ts"
import { RankMap, Tally, type TallyGroup, type VoteValue, valuesEqual } from "./tally.ts"
import type { TentativePosition, Vote } from "./Vote.ts"

/**
 * A client-side quorum function, which combines the nodes' replies into a call's result. A policy
 * holds no state, so calls can share it. For most custom policies, {@link fold} is sufficient.
 *
 * @typeParam R the type of a node's reply
 * @typeParam A the type of the call's result
 * @typeParam Kind set by the policies that work with any reply type; see {@link PolicyResult}
 */
export interface Policy<in R, out A, out Kind = unknown> {
  /** Exists only for the type checker. */
  readonly "~kind"?: Kind
  /**
   * Creates the collector for one call.
   *
   * @param targets the nodes that are being called, each identified by its index in
   * `system.members`
   */
  readonly start: (system: QuorumSystem, targets: RankSet) => Collector<R, A>
}

/**
 * The result of applying a `Policy<R, A, Kind>` to replies of type `R`. It is normally `A`. But
 * `const policy = Quorum.majority()` is created without a reply type, so its `A` contains
 * `unknown`. Its `Kind` lets each call derive the result from the call's own reply type.
 */
export type PolicyResult<R, A, Kind> = [Kind] extends ["replies"]
  ? ReadonlyArray<Vote<R>>
  : [Kind] extends ["reply"]
    ? R
    : A

/**
 * Accumulates the replies to one call. It must count at most one final reply from each target, and
 * no replies from other nodes.
 */
export interface Collector<in R, out A> {
  /**
   * Adds a node's final reply. Returns the result if this reply is the first to satisfy the policy,
   * and `undefined` otherwise.
   */
  readonly add: (from: NodeId, reply: R) => { readonly result: A } | undefined
  /**
   * Adds a *tentative* reply: a provisional result that the node's next reply replaces. Omit this
   * function to ignore tentative replies. Replies from different positions must not count together.
   */
  readonly addTentative?: (
    from: NodeId,
    reply: R,
    position: TentativePosition
  ) => { readonly result: A } | undefined
  /**
   * Returns true if replies from the `pending` nodes could still satisfy the policy. Returning
   * false lets the call fail before its deadline.
   */
  readonly canSucceed: (pending: RankSet) => boolean
  /** The minimum number of replies that can satisfy the policy. */
  readonly needed: number
  /**
   * Whether replies are usually identical. If true, only one node sends a large reply in full, and
   * the other nodes send its digest.
   *
   * @defaultValue false
   */
  readonly expectsEqualReplies?: boolean
  /** Returns the number of replies that back the most likely result so far. */
  readonly received: () => number
  /**
   * Returns the most likely result so far. A call's `correctable` variant emits these preliminary
   * results before its final result, and emits none if this function is omitted.
   */
  readonly partial?: () => { readonly result: A } | undefined
}

/** Returns the first reply from any node. Do not use it if nodes may be Byzantine. */
export const first = <R>(): Policy<R, R, "reply"> =>
  fold<R, R>(
    undefined as R,
    (_, reply) => reply,
    () => true
  ) as Policy<R, R, "reply">

/**
 * Waits for more than half of the called nodes, and returns their replies sorted by node ID. If the
 * call targets only some members, these replies may not form a quorum of the group, so consider
 * {@link quorum} instead. In a weighted group, it waits for more than half of their total weight.
 */
export const majority = <R>(): Policy<R, ReadonlyArray<Vote<R>>, "replies"> =>
  collect((system, targets) => {
    if (!system.isWeighted)
      return makeThresholdQuorum("majority", system.size, Math.floor(targets.count / 2) + 1)
    const total = sumWeights(system, targets.ranks().map(system.member))
    const weights = system.members.map((node, rank) =>
      targets.has(rank) ? system.weightOf(node) : 0
    )
    return makeWeightedQuorum("majority", weights, Math.floor(total / 2) + 1)
  })

/**
 * Waits for a quorum of the group (`system.quorum`), and returns its replies sorted by node ID.
 * This is the default policy for `QUORUM` methods.
 */
export const quorum = <R>(): Policy<R, ReadonlyArray<Vote<R>>, "replies"> =>
  collect((system) => system.quorum)

/**
 * Waits for a quorum that the group file defines under `name`, and returns its replies sorted by
 * node ID. If the name is not defined, the call fails with `invalid_argument`.
 *
 * @param fallback pass `"quorum"` to use the standard quorum if the name is not defined
 */
export const named = <R>(
  name: string,
  fallback?: "quorum"
): Policy<R, ReadonlyArray<Vote<R>>, "replies"> =>
  collect((system) => system.named(name, fallback && system.quorum))

/**
 * Creates a pair of policies for read quorums and write quorums, without defining them in the group
 * file. It checks that every write quorum intersects every read quorum and every other write
 * quorum. The policies support only crash-tolerant groups, and fail the call in a Byzantine group.
 *
 * @returns `read()` and `write()`, whose policies return a quorum's replies sorted by node ID
 * @throws RangeError if a rule is invalid, or if two quorums may not intersect
 * @source Gifford, Weighted Voting for Replicated Data, SOSP 1979
 */
export const readWrite = (rules: {
  /** The rule that defines the read quorums. */
  readonly read: QuorumRule
  /** The rule that defines the write quorums. */
  readonly write: QuorumRule
}) => {
  const { read, write } = rules
  if (!isValidRule(read) || !isValidRule(write)) {
    throw new RangeError(
      'invalid quorum rule: "needed" must be between 1 and the number of entries in "of"'
    )
  }
  const system = makeQuorumSystem(
    [...new Set([read, write].flatMap(listRuleMembers))],
    "crash",
    0,
    {
      ...rules
    }
  )
  const violation =
    checkIntersection(system, ["read", "write"]) ?? checkIntersection(system, ["write", "write"])
  if (violation !== undefined)
    throw new RangeError(`${violation}; increase "needed" in the read or write rule`)
  const policy = (name: "read" | "write") => {
    const choose = ({ model, rank }: QuorumSystem): Quorum => {
      if (model === "crash") return new RuleQuorum(name, rules[name], rank)
      throw new RangeError(
        'readWrite does not support Byzantine groups; define "quorums" in the group file'
      )
    }
    return <R>(): Policy<R, ReadonlyArray<Vote<R>>, "replies"> => collect(choose)
  }
  return { read: policy("read"), write: policy("write") }
}

/**
 * Waits for every called node, and returns the replies sorted by node ID. A single failed or
 * unreachable node fails the call.
 *
 * @example
 * ```ts
 * import { Quorum } from "quorate"
 * import { Storage } from "./gen/storage/v1/storage_quorate.ts"
 *
 * export const readEverywhere = Storage.use((storage) =>
 *   storage.read({ key: "a" }, { policy: Quorum.all() })
 * )
 * ```
 */
export const all = <R>(): Policy<R, ReadonlyArray<Vote<R>>, "replies"> =>
  collect((system, targets) => makeThresholdQuorum("all", system.size, targets.count))

/**
 * Waits for a fixed number of nodes, and returns their replies sorted by node ID. Prefer
 * {@link quorum} or {@link named}, which respect weights and adapt to membership changes.
 *
 * @param needed the number of replies. A call that targets fewer nodes fails immediately.
 * @throws RangeError if `needed` is not a positive integer
 */
export const threshold = <R>(needed: number): Policy<R, ReadonlyArray<Vote<R>>, "replies"> => {
  if (!Number.isSafeInteger(needed) || needed < 1) {
    throw new RangeError(`invalid threshold ${needed}: expected a positive integer`)
  }
  return collect((system) => makeThresholdQuorum("threshold", system.size, needed))
}

/** @inline */
interface MatchingOptions {
  /**
   * Selects the quorum that must send matching replies.
   *
   * @defaultValue `system.oneCorrect`
   */
  readonly quorum?: (system: QuorumSystem) => Quorum
  /**
   * Also completes the call when a full quorum (`system.quorum`) has sent matching replies, even if
   * some or all of them are tentative. Tentative replies match only if they come from the same
   * instance and round. The protocol must never change a reply that a quorum has sent in one round.
   *
   * @defaultValue false
   * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 5.1
   */
  readonly tentative?: boolean
}

/**
 * Waits until enough nodes have sent replies with the same key, and returns one of these replies.
 * By default, it requires one node in a crash-tolerant group and f + 1 nodes in a Byzantine group,
 * or nodes with a total weight of f + 1 if the group has weights.
 *
 * Only the keys are compared, so any field of the result that is not part of the key is the
 * unverified claim of a single node. Large replies are cheapest if they are identical, because only
 * one node then sends the reply in full.
 *
 * @param key returns the part of a reply that must match. If it throws or returns `undefined`, the
 * reply matches no other reply.
 * @example
 * ```ts
 * import { Quorum } from "quorate"
 * import { Storage } from "./gen/storage/v1/storage_quorate.ts"
 *
 * // Succeeds once a full quorum has returned the same value.
 * export const read = Storage.use((storage) =>
 *   storage.read(
 *     { key: "a" },
 *     { policy: Quorum.matching((entry) => entry.value, { quorum: (system) => system.quorum }) }
 *   )
 * )
 * ```
 */
export const matching = <R>(
  key: (reply: R) => VoteValue,
  options?: MatchingOptions
): Policy<R, R> => ({
  start: (system, targets) => {
    const finalQuorum = (options?.quorum ?? oneCorrect)(system)
    const filter = new ReplyFilter(system, targets)
    const tally = new Tally<R>(system.size)
    /** Each node's latest tentative reply, by rank. */
    let tentatives: Map<number, TentativeVote> | undefined
    /** The number of matching replies, if the call completed with the help of tentative replies. */
    let tentativeCount = 0
    const checkTentativeQuorum = ({ value, index, round }: TentativeVote): boolean => {
      const finals = tally.groups.find((group) => valuesEqual(group.value, value))
      const voters = finals?.voters.clone() ?? new RankSet(system.size)
      for (const [rank, other] of tentatives!)
        if (other.index === index && other.round === round && valuesEqual(other.value, value))
          voters.add(rank)
      if (!system.quorum.has(voters)) return false
      tentativeCount = voters.count
      return true
    }
    /** A final reply holds at every position, so it can complete a quorum at any of them. */
    const completesTentativeQuorum = (value: VoteValue): boolean => {
      for (const vote of tentatives?.values() ?? [])
        if (valuesEqual(vote.value, value) && checkTentativeQuorum(vote)) return true
      return false
    }
    const addTentative = (from: NodeId, reply: R, { index, round }: TentativePosition) => {
      const rank = filter.rank(from)
      if (rank < 0) return undefined
      const value = tryOrUndefined(() => key(reply))
      tentatives?.delete(rank)
      if (value === undefined) return undefined
      const vote = { value, index, round }
      tentatives ??= new Map()
      tentatives.set(rank, vote)
      return checkTentativeQuorum(vote) ? filter.finish(reply) : undefined
    }
    const collector: Collector<R, R> = {
      add: (from, reply) => {
        const rank = filter.admit(from)
        if (rank < 0) return undefined
        tentatives?.delete(rank)
        const value = tryOrUndefined(() => key(reply))
        if (value === undefined) return undefined
        const group = tally.add(rank, value, reply)
        assert(typeof group === "object", "duplicate reply reached the policy")
        return finalQuorum.has(group.voters) || completesTentativeQuorum(value)
          ? filter.finish(reply)
          : undefined
      },
      canSucceed: (pending) => {
        if (!filter.canReceive(pending)) return false
        const rest = pending.minus(filter.seen)
        if (finalQuorum.has(rest)) return true
        return tally.groups.some((group) => finalQuorum.has(group.voters.clone().unionWith(rest)))
      },
      needed: finalQuorum.sizeMin,
      expectsEqualReplies: finalQuorum.sizeMin > 1,
      received: () => Math.max(tentativeCount, findLargestGroup(tally)?.count ?? 0),
      partial: () => {
        const [vote] = findLargestGroup(tally)?.votes() ?? []
        return vote && { result: vote.vote }
      }
    }
    return options?.tentative === true ? { ...collector, addTentative } : collector
  }
})

interface TentativeVote extends TentativePosition {
  readonly value: VoteValue
}

/** Returns the group with the most votes, preferring the earliest group in a tie. */
const findLargestGroup = <R>({ groups }: Tally<R>): TallyGroup<R> | undefined =>
  groups.reduce((largest, group) => (group.count > largest.count ? group : largest), groups[0]!)

/**
 * Creates a custom policy that reduces the replies, in order of arrival, until `done` returns true.
 * The call fails if every node has replied or failed before then.
 *
 * @param initial the initial accumulator, which all calls share
 * @param step returns the next accumulator, and must not modify the current accumulator. If it
 * throws, the reply is not counted.
 * @param done receives the accumulator and the number of counted replies, and returns true to
 * complete the call
 */
export const fold = <R, A>(
  initial: A,
  step: (result: A, reply: R, from: NodeId) => A,
  done: (result: A, count: number) => boolean
): Policy<R, A> => ({
  start: (system, targets) => {
    const filter = new ReplyFilter(system, targets)
    let result = initial
    let count = 0
    return {
      add: (from, reply) => {
        if (filter.admit(from) < 0) return undefined
        const next = tryOrUndefined(() => ({ result: step(result, reply, from) }))
        if (next === undefined) return undefined
        result = next.result
        return done(result, ++count) ? filter.finish(result) : undefined
      },
      canSucceed: (pending) => filter.canReceive(pending),
      needed: 1,
      received: () => count,
      partial: () => ({ result })
    }
  }
})

const oneCorrect = (system: QuorumSystem): Quorum => system.oneCorrect

/** Creates a policy that returns all replies so far as soon as their senders form a quorum. */
const collect = <R>(
  choose: (system: QuorumSystem, targets: RankSet) => Quorum
): Policy<R, ReadonlyArray<Vote<R>>, "replies"> => ({
  start: (system, targets) => {
    const required = choose(system, targets)
    const filter = new ReplyFilter(system, targets)
    const votes = new RankMap<Vote<R>>(system.size)
    return {
      add: (from, message) => {
        const rank = filter.admit(from)
        if (rank < 0) return undefined
        votes.add(rank, { from, message })
        return required.has(filter.seen) ? filter.finish(votes.values) : undefined
      },
      canSucceed: (pending) =>
        filter.canReceive(pending) &&
        (required.has(pending) || required.has(filter.seen.clone().unionWith(pending))),
      needed: required.sizeMin,
      received: () => filter.seen.count,
      partial: () => ({ result: votes.values })
    }
  }
})

/** Admits at most one final reply per target, and none once the policy has produced its result. */
class ReplyFilter {
  readonly seen: RankSet
  private readonly system: QuorumSystem
  private readonly targets: RankSet
  private isDone = false

  constructor(system: QuorumSystem, targets: RankSet) {
    assert(targets.size === system.size, "target set must match the group size")
    this.system = system
    this.targets = targets.clone()
    this.seen = new RankSet(system.size)
  }

  /** Records a reply and returns its sender's rank, or returns -1 if the reply must not count. */
  admit(from: NodeId): number {
    const rank = this.rank(from)
    return rank >= 0 && this.seen.add(rank) ? rank : -1
  }

  /** Like {@link admit}, but does not record the reply. */
  rank(from: NodeId): number {
    const rank = this.system.rank(from)
    return !this.isDone && this.targets.has(rank) && !this.seen.has(rank) ? rank : -1
  }

  finish<A>(result: A): { readonly result: A } {
    this.isDone = true
    return { result }
  }

  /** Returns true if a pending node may still reply. */
  canReceive(pending: RankSet): boolean {
    return !this.isDone && !pending.isSubsetOf(this.seen)
  }
}
