/**
 * Batches pending operations into slots at the leader, and compacts the log at every node. Both
 * happen at the end of each turn, so that operations that arrive together share a slot.
 */
import type { StateMachine } from "quorate"
import { Commands, Replication } from "quorate/consensus"
import { completeTransfer } from "./election.ts"
import { recordActivity } from "./idle.ts"
import { renewLease } from "./lease.ts"
import { canPropose, type On, type When } from "./state.ts"

/** An upper bound on the size of a proposal, excluding its batch. */
const PROPOSAL_OVERHEAD_BYTES = 64

/** Validates an operation. A follower keeps the call open too, in case it becomes the leader. */
export const submit =
  (stateMachine: StateMachine.StateMachine): On<"submit"> =>
  ({ message, bodyBytesMax, fail, wait }) => {
    if (!Commands.fitsBatch(message, bodyBytesMax - PROPOSAL_OVERHEAD_BYTES)) {
      const { length } = message.content
      return fail("invalid_argument", `operation is too large for one message: ${length} bytes`)
    }
    const error = stateMachine.validate(message)
    return error === undefined ? wait : fail("invalid_argument", error)
  }

export const onTurnEnd =
  (stateMachine: StateMachine.StateMachine, batchMax: number): When =>
  (context) => [
    compactSlots(context),
    completeTransfer(context),
    propose(stateMachine, batchMax, context),
    context.calls.count > 0 ? recordActivity(context) : []
  ]

const propose = (
  stateMachine: StateMachine.StateMachine,
  batchMax: number,
  context: Parameters<When>[0]
) => {
  const { state, lanes, calls, clock, bodyBytesMax, update, forward } = context
  const { slots } = lanes
  const { next: slot, pipeline } = state
  if (!canPropose(state, slots)) return []
  const { nowMs } = clock
  const plan = Replication.planBatch(pipeline, { slot, applied: slots.applied, nowMs }, calls)
  if (plan === undefined) return []
  const limits = { bytes: bodyBytesMax - PROPOSAL_OVERHEAD_BYTES, countMax: batchMax }
  const { batch, taken } = Commands.takeBatch(plan.ready, limits, nowMs, (operation) =>
    stateMachine.checkPeers(operation, state.unknownFields)
  )
  if (taken.length === 0) return []
  return [
    renewLease(slot, context),
    forward.accept({ ballot: state.promised, slot, batch }),
    update.next(slot + 1),
    update.pipeline(plan.record(taken))
  ]
}

/**
 * Discards old slots by raising the low watermark. Recently applied slots are kept so that lagging
 * members can catch up without a snapshot. Compaction starts when they fill half of the slot
 * window, or when the stored batches exceed the size of one message.
 */
export const compactSlots: When = ({
  state,
  lanes: { slots },
  bodyBytesMax,
  persist,
  setLowWatermark
}) => {
  const { applied, lowWatermark, window } = slots
  let { acceptedBytes } = state
  if (acceptedBytes <= bodyBytesMax && applied - lowWatermark < window / 2) return []
  let from = lowWatermark
  // Compact to half of each limit, so that compaction runs rarely.
  for (; from <= applied; from++) {
    if (acceptedBytes <= bodyBytesMax / 2 && applied - from < window / 4) break
    acceptedBytes -= state.accepted.get(from)?.batch.length ?? 0
  }
  if (from === lowWatermark) return []
  return [persist.lowWatermark(from), setLowWatermark("slots", from)]
}
