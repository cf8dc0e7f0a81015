import type { NodeId } from "../base/NodeId.ts"
import type { Policy } from "./Policy.ts"

/**
 * A preliminary or final result of a call, as emitted by the call's `correctable` variant. A later
 * result may correct an earlier result.
 *
 * @source Guerraoui, Pavlovic and Seredinschi, Incremental Consistency Guarantees for Replicated
 * Objects, OSDI 2016
 */
export interface Correctable<out A> {
  /** The result, computed from the replies that have arrived so far. */
  readonly result: A
  /**
   * The number of nodes whose replies back the result. It increases with each preliminary result.
   */
  readonly level: number
  /** Whether this is the last result, which satisfies the call's policy. */
  readonly isFinal: boolean
}

/**
 * Wraps a policy so that it passes preliminary results to `onPreliminary` before it produces its
 * final result. Each preliminary result is backed by more nodes than the previous result. Tentative
 * replies, which a node may later replace, count toward preliminary results as if they were final.
 */
export const makeCorrectable = <R, A>(
  policy: Policy<R, A>,
  onPreliminary: (result: Correctable<A>) => void
): Policy<R, Correctable<A>> => ({
  start: (system, targets) => {
    const collector = policy.start(system, targets)
    const { canSucceed, needed, received } = collector
    /** The latest reply of each node. */
    const latest = new Map<NodeId, R>()
    let level = 0
    const improve = (): void => {
      // A node's latest reply may have replaced a tentative reply, and a collector cannot retract a
      // reply that it has counted. Count the latest replies again in a fresh collector.
      const recount = policy.start(system, targets)
      let result: { readonly result: A } | undefined
      for (const [from, reply] of latest) result ??= recount.add(from, reply)
      result ??= recount.partial?.()
      if (result === undefined || recount.received() <= level) return
      level = recount.received()
      onPreliminary({ ...result, level, isFinal: false })
    }
    const handleReply = (from: NodeId, reply: R, done: { readonly result: A } | undefined) => {
      if (done !== undefined) return { result: { ...done, level: received(), isFinal: true } }
      latest.set(from, reply)
      improve()
      return undefined
    }
    return {
      canSucceed,
      needed,
      received,
      add: (from, reply) => handleReply(from, reply, collector.add(from, reply)),
      addTentative: (from, reply, position) =>
        handleReply(from, reply, collector.addTentative?.(from, reply, position))
    }
  }
})
