/** The leader gives slots to the operations that wait. */
import type { DescMessage } from "@bufbuild/protobuf"
import { Application } from "quorate"
import { takeOver } from "./election.ts"
import { stayAwake } from "./idle.ts"
import { hold } from "./lease.ts"
import { leads, type On, type When } from "./state.ts"

const BATCH_MAX = 512
/** More than a proposal has beside its batch. */
const PROPOSAL_BYTES = 64

/** All nodes keep the call open, so whoever leads next proposes it. */
export const submit =
  <Op extends DescMessage>(application: Application.Checked<Op>): On<"submit"> =>
  ({ message, bodyBytesMax, fail, wait }) => {
    if (!Application.fits(message, bodyBytesMax - PROPOSAL_BYTES)) {
      const { length } = message.content
      return fail("invalid", `the operation has ${length} bytes; it must fit a message`)
    }
    const wrong = Application.wrongWith(application, message)
    return wrong === undefined ? wait : fail("invalid", wrong)
  }

export const turnEnd =
  <Op extends DescMessage>(application: Application.Checked<Op>): When =>
  (context) => {
    const steps = [
      forget(context),
      takeOver(context),
      propose(application, context),
      notice(context)
    ]
    // Most turns need nothing.
    return steps.every((step) => step === context.wait) ? context.wait : steps.flat()
  }

const notice: When = (context) => (context.calls.count > 0 ? stayAwake(context) : context.wait)

const propose = <Op extends DescMessage>(
  application: Application.Checked<Op>,
  context: Parameters<When>[0]
) => {
  const { state, lanes, calls, clock, bodyBytesMax, set, forward, wait } = context
  const { slots } = lanes
  const { next: slot, proposed } = state
  if (!leads(state) || slot > slots.last) return wait
  const atMs = clock.nowMs
  if (!Application.isDue(slot - 1 - slots.applied, proposed.atMs, atMs)) return wait
  const room = { bytes: bodyBytesMax - PROPOSAL_BYTES, most: BATCH_MAX }
  const waiting = calls.after(proposed.lastCall)
  const { batch, last: lastCall } = Application.fill(waiting, room, atMs, (operation) =>
    Application.unknownTo(application, operation, state.lacking)
  )
  if (lastCall === 0) return wait
  return [
    hold(slot, context),
    forward.accept({ ballot: state.promised, slot, batch }),
    set.next(slot + 1),
    set.proposed({ lastCall, atMs })
  ]
}

/** Keeps the last slots, for members that lack them: at most half a window, and one message. */
export const forget: When = ({
  state,
  lanes: { slots },
  bodyBytesMax,
  store,
  finishBelow,
  wait
}) => {
  const { applied, firstUnfinished, last } = slots
  const window = last + 1 - firstUnfinished
  let { bytes } = state
  if (bytes <= bodyBytesMax && applied - firstUnfinished < window / 2) return wait
  let from = firstUnfinished
  // More than needed, so that it happens rarely.
  for (; from <= applied; from++) {
    if (bytes <= bodyBytesMax / 2 && applied - from < window / 4) break
    bytes -= state.accepted.get(from)?.batch.length ?? 0
  }
  if (from === firstUnfinished) return wait
  return [store.keptFrom(from), finishBelow("slots", from)]
}

/** A state has taken the place of slots. What the node had accepted in them may not be chosen. */
export const installed: When<{ readonly index: number }> = ({ index, store, finishBelow }) => [
  store.keptFrom(index + 1),
  finishBelow("slots", index + 1)
]
