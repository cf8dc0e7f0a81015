import { assert } from "../base/assert.ts"
import type { NodeId } from "../base/NodeId.ts"
import { NodeSet } from "../base/nodeSet.ts"
import { apart, atLeast, makeSystem, type Quorum, type System } from "./QuorumSystem.ts"
import { isRule, membersIn, type QuorumRule, RuledQuorum } from "./quorumRule.ts"
import { RankMap, Tally, type TallyGroup, type VoteValue, valuesEqual } from "./tally.ts"
import type { Vote } from "./Vote.ts"

/** Decides when a call to many nodes has its answer. `R`: a reply; `A`: the answer. */
export interface Policy<in R, out A> {
  /** Starts counting for one call. @param targets ranks of the nodes that are called */
  readonly start: (system: System, targets: NodeSet) => Count<R, A>
}

/** Counts the replies of one call: one per target, and those of no other node. */
export interface Count<in R, out A> {
  /** Takes a reply, and returns the answer once. */
  readonly on: (from: NodeId, reply: R) => { readonly answer: A } | undefined
  /**
   * Takes a tentative reply, which the node's next reply replaces. Absent: tentative replies do not
   * count.
   */
  readonly tentative?: (from: NodeId, reply: R) => { readonly answer: A } | undefined
  /** False once no answer is possible, whatever the `pending` ranks reply. */
  readonly possible: (pending: NodeSet) => boolean
  /** Fewest replies that make an answer. */
  readonly needed: number
  /** The replies that make an answer are mostly equal, so one node is enough to send it whole. */
  readonly alike?: boolean
  /** Replies so far towards the most likely answer. */
  readonly got: () => number
  /** The most likely answer, for correctable calls. Absent: they have the final answer only. */
  readonly soFar?: () => { readonly answer: A } | undefined
}

/** The first reply of any node. Use it if all nodes are correct. */
export const first = <R>(): Policy<R, R> =>
  fold<R, R>(
    undefined as R,
    (_, reply) => reply,
    () => true
  )

/**
 * The replies of more than half of the called nodes, in member order. If a call goes only to some
 * members, that is no quorum of the group: use {@link quorum}.
 */
export const majority = <R>(): Policy<R, ReadonlyArray<Vote<R>>> =>
  collect((system, targets) => atLeast("majority", system.size, Math.floor(targets.count / 2) + 1))

/** The replies of a quorum of the group, in member order. */
export const quorum = <R>(): Policy<R, ReadonlyArray<Vote<R>>> => collect((system) => system.quorum)

/** The replies of a quorum that the group file names; if it has none, like {@link quorum}. */
export const named = <R>(name: string): Policy<R, ReadonlyArray<Vote<R>>> =>
  collect((system) => system.named(name))

/**
 * The replies of a read quorum, and those of a write quorum, for a crash group whose file names
 * none. Every read meets every write, and two writes meet. Otherwise throws a RangeError, which
 * names two quorums that could miss each other.
 * @source Gifford, Weighted Voting for Replicated Data, SOSP 1979
 */
export const readWrite = (rules: { readonly read: QuorumRule; readonly write: QuorumRule }) => {
  const { read, write } = rules
  if (!isRule(read) || !isRule(write)) {
    throw new RangeError(
      'a quorum needs at least 1 of its parts, and at most all: correct "needed"'
    )
  }
  const system = makeSystem([...new Set([read, write].flatMap(membersIn))], "crash", 0, {
    ...rules
  })
  const missed = apart(system, ["read", "write"]) ?? apart(system, ["write", "write"])
  if (missed !== undefined) throw new RangeError(`${missed}: raise "needed" of one`)
  const policy = (name: "read" | "write") => {
    const choose = ({ model, rank }: System): Quorum => {
      if (model === "crash") return new RuledQuorum(name, rules[name], rank)
      throw new RangeError("the group is Byzantine: name the quorums in its file")
    }
    return <R>(): Policy<R, ReadonlyArray<Vote<R>>> => collect(choose)
  }
  return { read: policy("read"), write: policy("write") }
}

/** The replies of all called nodes, in member order. */
export const all = <R>(): Policy<R, ReadonlyArray<Vote<R>>> =>
  collect((system, targets) => atLeast("all", system.size, targets.count))

/**
 * The replies of `needed` nodes, in member order. Prefer a named quorum: it grows with the group.
 * @param needed a positive integer, else a RangeError; a call to fewer nodes fails at once
 */
export const threshold = <R>(needed: number): Policy<R, ReadonlyArray<Vote<R>>> => {
  if (!Number.isSafeInteger(needed) || needed < 1) {
    throw new RangeError(`threshold(${needed}): write a positive integer`)
  }
  return collect((system) => atLeast("threshold", system.size, needed))
}

export interface MatchingOptions {
  /** The nodes that must agree; default: `oneCorrect`, which includes a correct node. */
  readonly quorum?: (system: System) => Quorum
  /**
   * Also ends the call once a quorum of the group agrees, where some or all of its replies are
   * tentative. For protocols that never change a reply which a quorum sent tentatively.
   */
  readonly tentative?: boolean
}

/**
 * One of the replies that enough nodes agree on: those with equal `key`. Nodes agree on the key
 * only; the rest of the reply is the claim of one node. A reply whose key is `undefined`, or on
 * which `key` throws, agrees with no other. Large replies cost least if all their bytes are equal,
 * because then only one node sends them whole.
 */
export const matching = <R>(
  key: (reply: R) => VoteValue,
  options?: MatchingOptions
): Policy<R, R> => ({
  start: (system, targets) => {
    const enough = (options?.quorum ?? oneCorrect)(system)
    const sooner = options?.tentative === true ? system.quorum : undefined
    const gate = new Gate(system, targets)
    const tally = new Tally<R>(system.size)
    /** By rank: the key of each node's latest tentative reply. */
    const latest = new Map<number, VoteValue>()
    /** Nodes that agreed when the call ended, if tentative replies were needed for that. */
    let agreed = 0
    const soon = (value: VoteValue): boolean => {
      const voters = tally.groups.find((g) => valuesEqual(g.value, value))?.voters.clone()
      const set = voters ?? new NodeSet(system.size)
      for (const [rank, other] of latest) if (valuesEqual(other, value)) set.add(rank)
      if (sooner?.has(set) !== true) return false
      agreed = set.count
      return true
    }
    const tentative = (from: NodeId, reply: R): { readonly answer: R } | undefined => {
      const rank = gate.rank(from)
      if (rank < 0) return undefined
      const value = attempt(() => key(reply))
      latest.delete(rank)
      if (value === undefined) return undefined
      latest.set(rank, value)
      return soon(value) ? gate.done(reply) : undefined
    }
    return {
      ...(sooner && { tentative }),
      on: (from, reply) => {
        const rank = gate.admit(from)
        if (rank < 0) return undefined
        latest.delete(rank)
        const value = attempt(() => key(reply))
        if (value === undefined) return undefined
        const group = tally.add(rank, value, reply)
        assert(typeof group === "object", "a node's second reply does not get here")
        return enough.has(group.voters) || soon(value) ? gate.done(reply) : undefined
      },
      possible: (pending) => {
        if (!gate.open(pending)) return false
        const rest = pending.minus(gate.seen)
        if (enough.has(rest)) return true
        return tally.groups.some((group) => enough.has(group.voters.clone().unionWith(rest)))
      },
      needed: enough.needed,
      alike: enough.needed > 1,
      got: () => Math.max(agreed, likeliest(tally)?.count ?? 0),
      soFar: () => {
        const [vote] = likeliest(tally)?.votes() ?? []
        return vote && { answer: vote.vote }
      }
    }
  }
})

/** The first of the largest groups. */
const likeliest = <R>({ groups }: Tally<R>): TallyGroup<R> | undefined =>
  groups.reduce((most, group) => (group.count > most.count ? group : most), groups[0]!)

/**
 * An answer that each reply changes, until `done` accepts it. `count` is the number of replies.
 * `step` returns the next answer and must not change the one it gets, because all calls share
 * `initial`. A reply on which `step` throws does not count. The call fails if all nodes have
 * replied or failed, and `done` accepts no answer.
 */
export const fold = <R, A>(
  initial: A,
  step: (answer: A, reply: R, from: NodeId) => A,
  done: (answer: A, count: number) => boolean
): Policy<R, A> => ({
  start: (system, targets) => {
    const gate = new Gate(system, targets)
    let answer = initial
    let count = 0
    return {
      on: (from, reply) => {
        if (gate.admit(from) < 0) return undefined
        const next = attempt(() => ({ answer: step(answer, reply, from) }))
        if (next === undefined) return undefined
        answer = next.answer
        return done(answer, ++count) ? gate.done(answer) : undefined
      },
      possible: (pending) => gate.open(pending),
      needed: 1,
      got: () => count,
      soFar: () => ({ answer })
    }
  }
})

const oneCorrect = (system: System): Quorum => system.oneCorrect

/** The replies of the first nodes that form the quorum. */
const collect = <R>(
  choose: (system: System, targets: NodeSet) => Quorum
): Policy<R, ReadonlyArray<Vote<R>>> => ({
  start: (system, targets) => {
    const enough = choose(system, targets)
    const gate = new Gate(system, targets)
    const votes = new RankMap<Vote<R>>(system.size)
    return {
      on: (from, message) => {
        const rank = gate.admit(from)
        if (rank < 0) return undefined
        votes.add(rank, { from, message })
        return enough.has(gate.seen) ? gate.done(votes.values) : undefined
      },
      possible: (pending) => gate.open(pending) && enough.has(gate.seen.clone().unionWith(pending)),
      needed: enough.needed,
      got: () => gate.seen.count,
      soFar: () => ({ answer: votes.values })
    }
  }
})

/** Lets one reply of each target through, and none after the answer. */
class Gate {
  readonly seen: NodeSet
  private readonly system: System
  private readonly targets: NodeSet
  private isDone = false

  constructor(system: System, targets: NodeSet) {
    assert(targets.size === system.size, "targets are ranks of the group")
    this.system = system
    this.targets = targets.clone()
    this.seen = new NodeSet(system.size)
  }

  /** The rank of a reply that counts; -1 for one that does not. */
  admit(from: NodeId): number {
    const rank = this.rank(from)
    return rank >= 0 && this.seen.add(rank) ? rank : -1
  }

  /** The rank of a node whose reply would count; -1 for another one. */
  rank(from: NodeId): number {
    const rank = this.system.rank(from)
    return !this.isDone && this.targets.has(rank) && !this.seen.has(rank) ? rank : -1
  }

  done<A>(answer: A): { readonly answer: A } {
    this.isDone = true
    return { answer }
  }

  /** Returns true if a pending node may still reply. */
  open(pending: NodeSet): boolean {
    return !this.isDone && pending.minus(this.seen).count > 0
  }
}

/** Returns `undefined` if the caller's function throws, because no reply may break a call. */
const attempt = <A>(body: () => A): A | undefined => {
  try {
    return body()
  } catch {
    return undefined
  }
}
