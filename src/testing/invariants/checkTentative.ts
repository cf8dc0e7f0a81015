/**
 * Checks that a policy never counts tentative replies from different rounds together. Nodes that
 * reply in different rounds may never commit, but few schedules go on to lose the write.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { Policy } from "../../quorum/Policy.ts"
import type { TentativePosition } from "../../quorum/Vote.ts"
import type { Fail } from "../linearizability/propertyViolation.ts"

interface Received<R> {
  readonly from: NodeId
  readonly reply: R
  /** `undefined` if the reply is final. */
  readonly position: TentativePosition | undefined
}

const format = ({ index, round }: TentativePosition): string => `index ${index} in round ${round}`

/** Returns the same policy, which reports a result that no single round's replies would give. */
export const withRoundCheck = <R, A>(policy: Policy<R, A>, fail: Fail): Policy<R, A> => ({
  start: (system, targets) => {
    const collector = policy.start(system, targets)
    if (collector.addTentative === undefined) return collector
    const received: Array<Received<R>> = []
    const isSatisfiedAt = (only: string): boolean => {
      const fresh = policy.start(system, targets)
      return received.some(({ from, reply, position }) =>
        position === undefined
          ? fresh.add(from, reply)
          : format(position) === only && fresh.addTentative!(from, reply, position)
      )
    }
    const add = (from: NodeId, reply: R, position?: TentativePosition) => {
      received.push({ from, reply, position })
      const result = position
        ? collector.addTentative!(from, reply, position)
        : collector.add(from, reply)
      if (result === undefined) return undefined
      const positions = [
        ...new Set(received.flatMap((it) => (it.position ? format(it.position) : [])))
      ]
      if (positions.length > 1 && !positions.some(isSatisfiedAt)) {
        const detail = `a client combined tentative replies from ${positions.join(" and ")}`
        fail({ property: "validity", detail })
      }
      return result
    }
    return { ...collector, add: (from, reply) => add(from, reply), addTentative: add }
  }
})
