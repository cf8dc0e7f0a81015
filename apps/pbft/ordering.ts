/**
 * The normal case: the primary gives batches of requests their slots, and the nodes agree on them.
 * @source Castro and Liskov, OSDI 1999, sections 4.1, 4.2, 4.6 and 5
 */
import type { DescMessage } from "@bufbuild/protobuf"
import { Application, Batches, Proof, type ReadOnly, type System } from "quorate"
import { type Batch, Pbft, type Proposal as PrePrepare } from "../../gen/pbft/v1/pbft_quorate.ts"
import { lastProvable, marksOf } from "./checkpoints.ts"
import {
  batchOf,
  digested,
  isEarly,
  keyOf,
  NO_BATCH,
  NO_PROPOSAL,
  type On,
  primaryOf,
  type State,
  type When
} from "./state.ts"

const BATCH_MAX = 512
/**
 * More than 512 small calls have. Batches of 64 large ones took so long that the nodes replaced one
 * correct primary after the other.
 */
const BATCH_BYTES_MAX = 262_144

const slots = {
  lane: "slots",
  index: (m: { slot: number }) => m.slot,
  round: (m: { view: number }) => m.view
} as const

/** The first of the calls, as many as fit a batch. */
export const batched = (
  calls: Parameters<typeof Batches.fill>[0],
  bodyBytesMax: number
): ReturnType<typeof Batches.fill> => {
  const bytes = Math.min(bodyBytesMax, BATCH_BYTES_MAX) - Batches.SIGNED_BYTES
  return Batches.fill(calls, { bytes, most: BATCH_MAX })
}

/** A batch is applied twice, tentatively and for good, but decoded once. */
const known = new WeakMap<Batch, ReturnType<typeof decode>>()
const decoded = (batch: Batch) => {
  const content = known.get(batch) ?? decode(batch)
  known.set(batch, content)
  return content
}

const decode = (batch: Batch) => {
  let backsUp = false
  const commands = Batches.commandsIn(batch, (signed) => {
    const request = Proof.request(Pbft, "submit", signed)
    backsUp ||= request?.message.backsUp === true
    return request
  })
  return { commands, backsUp }
}

/** Clients sign their calls. Nobody signs the last one of an epoch. */
const isLastCall = ({ signature }: Proof.SignedRequest): boolean => signature.length === 0

export const submit =
  <Op extends DescMessage>(application: Application.Checked<Op>): On<"submit"> =>
  ({ message, proof, bodyBytesMax, fail, wait }) => {
    const room = bodyBytesMax - Batches.SIGNED_BYTES
    const wrong = Batches.wrongWith(application, { message, proof }, room)
    return wrong === undefined ? wait : fail("invalid", wrong)
  }

/** Reads after all that the node may have answered tentatively, so no client reads the past. */
export const read =
  <Op extends DescMessage>(application: Application.Checked<Op>): On<"read"> =>
  ({ message, call, state, lanes: { slots }, read, fail }) => {
    const wrong = Application.wrongWith(application, message, true)
    if (wrong !== undefined) return fail("invalid", wrong)
    let index = slots.applied
    while (state.prepared.has(index + 1)) index++
    return read(Application.queryOf(message, call), { index })
  }

/** The primary gives slots to what its view begins with, then to what clients wait for. */
export const propose =
  (application: Application.Versioned): When =>
  (context) => {
    const { state, system, self, lanes, calls, clock, bodyBytesMax, set, forward, wait } = context
    const { view, active } = state
    if (!active || primaryOf(view, system) !== self) return wait
    const { firstUnfinished, last } = marksOf(context)
    const { applied } = lanes.slots
    const steps = []
    let slot = Math.max(state.next, firstUnfinished)
    for (; slot <= last; slot++) {
      const digest = firstIn(state, slot)
      if (digest === undefined) break
      const batch = batchOf(state, { slot, digest })
      if (batch === undefined) {
        const wanted = { view, slot, digest }
        const noted = set.wanted(keyOf(wanted))
        return [...steps, noted, forward.want(wanted, { to: "others" })]
      }
      steps.push(forward.prePrepare({ view, slot, batch }))
    }
    // A new view proposes all open calls again.
    const { lastCall: before, atMs: beforeMs } =
      state.proposed.view === view ? state.proposed : NO_PROPOSAL
    if (slot > last || !Application.isDue(slot - 1 - applied, beforeMs, clock.nowMs)) return steps
    const { requests, last: lastCall } = batched(calls.after(before), bodyBytesMax)
    if (requests.length === 0) return steps
    const proposed = { view, lastCall, atMs: clock.nowMs }
    const timeMs = Batches.timeAt(state.time, clock.nowMs)
    const version = Application.versionAt(application, timeMs)
    return [
      ...steps,
      set.proposed(proposed),
      forward.prePrepare({ view, slot, batch: { requests, timeMs, version } })
    ]
  }

/** Clients may have told the other node alone. The primary takes their calls anyway. */
export const relay: On<"relay"> = {
  lane: "relays",
  index: () => 1,
  round: (m) => m.number,
  each: ({ message, calls, admit }) =>
    message.requests.filter((request) => !calls.knows(request)).map(admit)
}

/**
 * Why a backup refuses a pre-prepare (4.2). Quorate has checked the rest: who sent it, the
 * signatures of the clients, and that the primary has sent no other batch for this view and slot.
 */
const refusalOf = (
  { view, slot, batch }: PrePrepare,
  state: ReadOnly<State>,
  bodyBytesMax: number
): string | undefined => {
  if (view < state.view) return "the view is over"
  // A quorum has run these slots. A node that has not fetches the state.
  if (slot <= state.begins.above) return "a slot below those of the view"
  const { digest, length } = digested(batch)
  // A later primary proposes it again, with longer numbers.
  if (length + Batches.SIGNED_BYTES > bodyBytesMax) return "a batch that is too large"
  const first = firstIn(state, slot)
  return first === undefined || keyOf({ slot, digest: first }) === keyOf({ slot, digest })
    ? undefined
    : "not what the view begins with"
}

/** The batch with which the view begins in this slot. */
const firstIn = ({ begins }: ReadOnly<State>, slot: number): Uint8Array | undefined =>
  begins.digests[slot - begins.above - 1]

export const prePrepare = <Op extends DescMessage>(
  application: Application.Checked<Op> & Application.Versioned
): On<"prePrepare"> => ({
  ...slots,
  // A node cannot apply a batch of any length.
  valid: ({ message: { view, batch = NO_BATCH }, author, system }) =>
    author === primaryOf(view, system) && batch.requests.length <= BATCH_MAX,
  each: [
    (context) => {
      const { message, state, bodyBytesMax, store, admit, wait, ignore } = context
      const { view, slot, batch = NO_BATCH } = message
      if (isEarly(state, view) || slot > marksOf(context).last) return wait
      const refusal = refusalOf(message, state, bodyBytesMax)
      if (refusal !== undefined) return ignore(refusal)
      const { digest } = digested(batch)
      // After a restart the message comes again.
      const isStored = slot < state.next && batchOf(state, { slot, digest }) !== undefined
      const accepted = isStored ? wait : store.accepted({ proposal: message, digest })
      // A faulty primary may have invented clients. This node takes their calls as if they came
      // from them, and does not prepare what it would refuse them.
      const isTaken = firstIn(state, slot) === undefined && isTimely(application, batch, context)
      return [accepted, ...(isTaken ? unknownIn(batch, context).map(admit) : [])]
    },
    (context) => {
      const { message, state, bodyBytesMax, forward, wait } = context
      const { view, slot, batch = NO_BATCH } = message
      if (isEarly(state, view) || slot > marksOf(context).last) return wait
      if (refusalOf(message, state, bodyBytesMax) !== undefined) return []
      const choice = { view, slot, digest: digested(batch).digest }
      const prepares = forward.prepare(choice)
      if (firstIn(state, slot) !== undefined) return prepares
      if (!isTimely(application, batch, context)) return []
      if (unknownIn(batch, context).length > 0) return wait
      const positions = decoded(batch).commands.flatMap((command, position) =>
        Batches.isRight(application, [command]) ? [] : [position]
      )
      return positions.length === 0 ? prepares : forward.decline({ ...choice, positions })
    }
  ]
})

/**
 * During a rolling upgrade, new replicas can accept an operation that old replicas reject. Once a
 * correct replica has declined it, every replica fails the call. Otherwise the new replicas would
 * propose it again and again, and force a view change each time.
 */
export const decline: On<"decline"> = {
  ...slots,
  agreed: {
    oneCorrect: ({ votes: { value }, state, reject, wait }) => {
      const batch = batchOf(state, value)
      if (batch === undefined) return wait
      const { commands } = decoded(batch)
      return value.positions.map((position) => reject(commands[position]!.call, DECLINED))
    }
  }
}
const DECLINED = "other replicas rejected the operation; upgrade every replica before using it"

type Judging = Pick<Parameters<When>[0], "state" | "system" | "clock" | "calls">
const isTimely = (
  application: Application.Versioned,
  batch: Batch,
  { state, system, clock }: Judging
): boolean => isOnTime(state, system, batch, clock.nowMs) && Batches.isCurrent(application, batch)

const unknownIn = ({ requests }: Batch, { calls }: Judging) =>
  requests.filter((request) => !calls.knows(request))

/**
 * If the application enables tentative execution, a replica executes the batch as soon as it is
 * prepared. The client accepts a tentative result only from a quorum (section 5.1).
 */
export const prepare = <Op extends DescMessage>(
  application: Application.Checked<Op> & Application.Versioned & { readonly tentative?: boolean }
): On<"prepare"> => ({
  ...slots,
  agreed: {
    oneCorrect: [
      // The node has the primary's proposal. A correct node knows all of its clients.
      ({ votes, round: view, index: slot, state, forward, wait }) => {
        if (view < state.view || votes.mine) return []
        const batch = isEarly(state, view) ? undefined : batchOf(state, votes.value)
        if (batch === undefined || slot >= state.next) return wait
        // That node may run a newer version, whose operations would halt this one.
        const isKnown =
          Batches.isCurrent(application, batch) &&
          Batches.isRight(application, decoded(batch).commands)
        return isKnown ? forward.prepare(votes.value) : []
      },
      // A correct replica prepares only what the primary has proposed to some replica. A different
      // proposal here means that the primary has equivocated, although no replica has seen both.
      ({ votes, round: view, index: slot, system, seen, report, wait }) => {
        const proposal = seen("prePrepare").message
        if (proposal === undefined) return wait
        const { digest } = digested(proposal.batch ?? NO_BATCH)
        if (keyOf({ slot, digest }) === keyOf(votes.value)) return []
        const peer = primaryOf(view, system)
        const detail = `node ${peer} proposed different batches for slot ${slot} in view ${view}`
        return report("equivocation", detail, { peer })
      }
    ],
    quorum: (context) => {
      const { votes, round: view, index: slot, state, store, forward, apply, wait } = context
      if (view < state.view) return []
      const batch = isEarly(state, view) ? undefined : batchOf(state, votes.value)
      if (batch === undefined || slot > lastProvable(context)) return wait
      return [
        store.prepared(votes.certificate),
        forward.commit(votes.value),
        application.tentative ? apply(decoded(batch).commands, { tentative: true }) : wait
      ]
    }
  }
})

export const commit: On<"commit"> = {
  ...slots,
  agreed: (context) => {
    const { votes, round: view, index: slot, state, lanes, clock, apply, store, wait } = context
    const batch = batchOf(state, votes.value)
    if (batch === undefined) return wait
    if (slot <= lanes.slots.applied) return []
    const time = timeAfter(state, view, batch, clock.nowMs)
    const timed = time && store.time(time)
    const { commands, backsUp } = decoded(batch)
    // After the last call no checkpoint would come, and nodes that lack a batch need the state.
    const isLast = batch.requests.some(isLastCall)
    const snapshot = backsUp || isLast || Batches.isCheckpoint(slot, marksOf(context))
    return [apply(commands, { snapshot }), timed ?? wait]
  }
}

export const want: On<"want"> = {
  ...slots,
  each: ({ message, author, state, forward, wait, ignore }) => {
    const { view, slot } = message
    if (isEarly(state, view)) return wait
    if (view < state.view) return ignore("the view is over")
    const batch = batchOf(state, message)
    return batch === undefined
      ? ignore("the node lacks the batch, too")
      : forward.give({ view, slot, batch }, { to: author })
  }
}

export const give: On<"give"> = {
  ...slots,
  each: ({ message: proposal, state, store, ignore }) => {
    const { slot, batch } = proposal
    const { digest } = digested(batch)
    const key = keyOf({ slot, digest })
    if (state.wanted !== key || state.batches.has(key)) return ignore("not wanted")
    return store.given({ proposal, digest })
  }
}

// ---------------------------------------------------------------- time (4.6)

// The nodes agree on a time, for applications that need one. The primary proposes it with each
// batch. The clocks of machines may be wrong by years, so the other nodes check only how much of it
// has passed since the view began.

/** False if the primary's time is wrong. */
const isOnTime = (state: ReadOnly<State>, system: System, batch: Batch, nowMs: number): boolean =>
  batch.requests.length === 0 ||
  hasNoTime(state, system) ||
  Batches.isOnTime(state.time, batch, nowMs)

/**
 * True if the nodes may have no time in common. The first one can come from a clock that is wrong.
 * Later the clocks of machines that start again may have jumped. Then no primary finds a quorum. So
 * nodes take any time once a correct primary must have failed since the last batch.
 */
const hasNoTime = ({ time, view }: ReadOnly<State>, { faults }: System): boolean =>
  time === undefined ? view > 0 : view > time.view + 1 + faults

/**
 * The time to go by after a batch was decided. It changes with the first batch of a view. It also
 * changes if this node is the one that was wrong, for example because its machine slept.
 */
const timeAfter = (
  state: ReadOnly<State>,
  view: number,
  batch: Batch,
  nowMs: number
): State["time"] => {
  if (batch.requests.length === 0) return undefined
  if (state.time?.view === view && Batches.isOnTime(state.time, batch, nowMs)) return undefined
  return { view, timeMs: batch.timeMs, atMs: nowMs }
}
