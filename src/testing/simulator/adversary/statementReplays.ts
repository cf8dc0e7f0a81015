/**
 * Makes Byzantine hosts repeat what they said earlier about membership changes, such as an
 * endorsement that they have since withdrawn, or the handover of a previous epoch. Unlike a forged
 * statement, such a statement once agreed with those of the correct hosts.
 */

import type { MembershipStatus } from "../../../../gen/quorate/v1/membership_pb.ts"
import { mark } from "../../../base/coverageMark.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { ReplayStatus } from "../network/simMembership.ts"
import type { FaultLog } from "./faultLog.ts"

interface StatementReplaysOptions {
  readonly byzantine: ReadonlySet<NodeId>
  readonly log: FaultLog
  /** Returns true until the faults end. */
  readonly isActive: () => boolean
}

/** The probabilities that a response is replayed, from which each run picks one. */
const PER_MILLE = [0, 300, 800]

export const planStatementReplays = (
  { byzantine, log, isActive }: StatementReplaysOptions,
  random: Prng
): ReplayStatus => {
  const perMille = random.pick(PER_MILLE)
  const planned = log.plan(
    [...byzantine].map((node) => ({
      node,
      random: random.fork(),
      history: [] as MembershipStatus[]
    }))
  )
  return (node, peer, status) => {
    const fault = planned.find((it) => it.node === node)
    if (fault === undefined || !isActive()) return undefined
    const { position, random, history } = fault
    const earlier = history.length > 0 && random.chance(perMille) ? random.pick(history) : undefined
    if (status.statements.length > 0) history.push(status)
    if (earlier === undefined) return undefined
    mark("P19: a liar replayed its statements")
    const text = `node ${node} sent node ${peer} its earlier statements about a membership change`
    log.add(position, "replayStatements", text)
    return random.pick([
      earlier,
      { ...status, statements: earlier.statements },
      { ...status, statements: [...status.statements, ...earlier.statements] }
    ])
  }
}
