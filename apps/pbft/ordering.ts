/**
 * PBFT's normal-case operation: pre-prepare, prepare and commit. The primary assigns each batch of
 * requests a slot, which the paper calls a sequence number. A replica that holds the batch and a
 * quorum of matching prepares has prepared it, and executes it after a quorum of matching commits.
 *
 * Invariants:
 * - A replica sends no prepare or commit in a view that it has left or has not yet installed.
 * - A replica persists its prepared certificate before it sends its commit, so that the certificate
 *   appears in its later view changes.
 * - In a slot that the `NewView` message covers, a replica accepts only the batch specified there.
 * - A replica stores a batch before it prepares it. Every digest in a `NewView` message can
 *   therefore be fetched from f + 1 correct replicas, until their checkpoints cover the slot.
 *
 * @source Castro and Liskov, OSDI 1999, sections 4.1, 4.2, 4.6 and 5
 */
import {
  type NodeId,
  Proof,
  type QuorumSystem,
  type ReadOnly,
  type StateMachine,
  type Vote
} from "quorate"
import { Batches, Replication } from "quorate/consensus"
import { type Batch, Pbft, type Proposal as PrePrepare } from "../../gen/pbft/v1/pbft_quorate.ts"
import { countBatch, getLastCommitted, getLastProvableSlot, getWatermarks } from "./checkpoints.ts"
import {
  cacheBatch,
  getBatch,
  getBatchKey,
  getPrimary,
  isFutureView,
  NULL_BATCH,
  type On,
  packBatch,
  releaseBatch,
  type State,
  type When
} from "./state.ts"

/**
 * The default limits of a batch, whose size leaves room for 512 small requests. Without a limit on
 * bytes, batches of 64 large requests were so slow that replicas kept replacing correct primaries.
 */
export const BATCH_LIMITS = { batchMax: 512, batchBytesMax: 262_144 }
export type BatchLimits = Readonly<typeof BATCH_LIMITS>

const slots = {
  lane: "slots",
  index: (m: { slot: number }) => m.slot,
  round: (m: { view: number }) => m.view
} as const

/** Returns the longest prefix of the calls that fits in one batch. */
export const takeBatch = <Call extends { readonly proof: Proof.Verified<Proof.SignedRequest> }>(
  calls: Iterable<Call>,
  bodyBytesMax: number,
  { batchMax, batchBytesMax } = BATCH_LIMITS
) => {
  const bytes = Math.min(bodyBytesMax, batchBytesMax) - Batches.REQUEST_OVERHEAD_BYTES
  return Batches.takeBatch(calls, { bytes, countMax: batchMax })
}

/** Avoids decoding a batch twice when it is executed tentatively and then committed. */
const decodeCache = new WeakMap<Batch, ReturnType<typeof decode>>()
const decodeCached = (batch: Proof.Verified<Batch>) => {
  const content = decodeCache.get(batch) ?? decode(batch)
  decodeCache.set(batch, content)
  return content
}

const decode = (batch: Proof.Verified<Batch>) =>
  Batches.toCommands(batch, (signed) => Proof.readRequest(Pbft, "submit", signed))

export const submit =
  (stateMachine: StateMachine.StateMachine): On<"submit"> =>
  ({ message, proof, bodyBytesMax, fail, wait }) => {
    const bytesMax = bodyBytesMax - Batches.REQUEST_OVERHEAD_BYTES
    const error = Batches.validateRequest(stateMachine, { message, proof }, bytesMax)
    return error === undefined ? wait : fail("invalid_argument", error)
  }

/**
 * Serves a read-only request. A client may have accepted the result of any slot that f + 1 correct
 * replicas have prepared, and the read's quorum includes one of them. The read therefore waits for
 * this replica's highest prepared slot, even if the replica has missed a lower one.
 */
export const read =
  (stateMachine: StateMachine.StateMachine): On<"read"> =>
  ({ message, call, clock, state, lanes: { slots }, read, fail }) => {
    const error = stateMachine.validate(message, true)
    if (error !== undefined) return fail("invalid_argument", error)
    const index = Math.max(slots.applied, ...state.prepared.keys())
    const nowMs = Batches.estimateTime(state.time, clock.nowMs)
    return read(Replication.toQuery(message, call, nowMs), { index })
  }

/** The primary proposes the batches that `NewView` carried over, and then pending requests. */
export const propose = (context: Parameters<When>[0], limits: BatchLimits) => {
  const { state, lanes, calls, clock, bodyBytesMax, update, forward } = context
  const { view, active } = state
  if (!active) return []
  const { lowWatermark, last } = getWatermarks(context)
  const { applied } = lanes.slots
  const steps = []
  let slot = Math.max(state.next, lowWatermark)
  for (; slot <= last; slot++) {
    const digest = getNewViewDigest(state, slot)
    if (digest === undefined) break
    steps.push(forward.prePrepare({ view, slot, digest }))
  }
  // The primary of a new view proposes all pending calls again.
  const pipeline = state.proposed.view === view ? state.proposed.pipeline : undefined
  const plan = Replication.planBatch(pipeline, { slot, applied, nowMs: clock.nowMs }, calls)
  if (slot > last || plan === undefined) return steps
  const { requests, taken } = takeBatch(plan.ready, bodyBytesMax, limits)
  if (requests.length === 0) return steps
  const proposed = { view, pipeline: plan.record(taken) }
  const sample = state.adoptedTime?.view === view ? state.adoptedTime : state.time
  const timeMs = Batches.estimateTime(sample, clock.nowMs)
  return [
    ...steps,
    update.proposed(proposed),
    forward.prePrepare({ view, slot, batch: { requests, timeMs } })
  ]
}

/** Admits requests that a backup relayed, as their clients may not have reached the primary. */
export const relay = ({ batchMax }: BatchLimits): On<"relay"> => ({
  lane: "relays",
  index: () => 1,
  round: (m) => m.number,
  isValid: ({ message }) => message.requests.length <= batchMax,
  // A client may have made this replica drop a call that it has seen, so admit all of them.
  each: ({ message, admit }) => message.requests.map(admit)
})

/** In a slot that the `NewView` message covers, a pre-prepare names its batch by digest. */
const isByDigest = ({ batch, digest }: PrePrepare): boolean =>
  batch === undefined && digest.length > 0

/** Returns a pre-prepare's batch. The engine defers the handlers until the replica holds it. */
const getProposedBatch = (
  state: ReadOnly<State>,
  message: Proof.Verified<PrePrepare>
): Proof.Verified<Batch> =>
  isByDigest(message) ? getBatch(state, message)! : (message.batch ?? NULL_BATCH)

/**
 * Returns the reason for a backup to reject a pre-prepare, if there is one (section 4.2). The
 * framework has already checked the sender, the client signatures, and that the primary has sent no
 * other batch for this view and slot.
 */
const validatePrePrepare = (
  { view, slot }: PrePrepare,
  batch: Batch,
  state: ReadOnly<State>,
  bodyBytesMax: number
): string | undefined => {
  if (view < state.view) return "stale view"
  // A quorum has executed these slots. A replica that is missing them uses state transfer.
  if (slot <= state.viewStart.stableSlot) return "slot precedes the view's stable checkpoint"
  const { digest, bytes } = packBatch(batch)
  // Leave room for the other fields of the message in which a peer fetches the batch.
  if (bytes.length + Batches.REQUEST_OVERHEAD_BYTES > bodyBytesMax) return "batch too large"
  return getNewViewDigest(state, slot) === undefined || isInNewView(state, slot, digest)
    ? undefined
    : "batch conflicts with the NewView message"
}

/** Returns the digest that the current view's `NewView` message assigned to a slot, if any. */
const getNewViewDigest = ({ viewStart }: ReadOnly<State>, slot: number): Uint8Array | undefined =>
  viewStart.digests[slot - viewStart.stableSlot - 1]

/** Returns true if the current view's `NewView` message assigned this digest to the slot. */
export const isInNewView = (state: ReadOnly<State>, slot: number, digest: Uint8Array): boolean => {
  const assigned = getNewViewDigest(state, slot)
  return assigned !== undefined && Buffer.compare(assigned, digest) === 0
}

/** Handles a pre-prepare in two steps: the first stores the batch, and the second votes on it. */
export const prePrepare = (
  stateMachine: StateMachine.StateMachine,
  { batchMax } = BATCH_LIMITS
): On<"prePrepare"> => ({
  ...slots,
  isValid: ({ message: { view, batch = NULL_BATCH }, author, system }) =>
    author === getPrimary(view, system) && Batches.isWellFormed(batch, batchMax),
  parents: (message) => (isByDigest(message) ? [message.digest] : []),
  digest: ({ batch }) => packBatch(batch).digest,
  // A Byzantine primary can reference any batch, so store only those that the view must order.
  fetched: ({ message: proposal, state, persist, ignore }) => {
    const { digest, bytes } = packBatch(proposal.batch)
    return isInNewView(state, proposal.slot, digest)
      ? persist.fetched({ slot: proposal.slot, digest, batch: bytes })
      : ignore("batch is not part of the NewView message")
  },
  each: [
    (context) => {
      const { message, state, bodyBytesMax, persist, update, admit, wait, ignore } = context
      const { view, slot } = message
      if (isFutureView(state, view) || slot > getWatermarks(context).last) return wait
      const batch = getProposedBatch(state, message)
      const rejection = validatePrePrepare(message, batch, state, bodyBytesMax)
      if (rejection !== undefined) return ignore(rejection)
      const { digest } = packBatch(batch)
      // The message is delivered again after a restart.
      const isStored = slot < state.next && getBatch(state, { slot, digest }) !== undefined
      const { bytes } = packBatch(message.batch)
      const accepted = isStored ? [] : persist.accepted({ view, slot, digest, batch: bytes })
      // In an open group, a Byzantine primary can invent clients. The replica therefore admits
      // unknown requests, which applies the limits on sessions. The second step does not prepare
      // the batch until all of its requests have been admitted.
      const shouldAdmit =
        getNewViewDigest(state, slot) === undefined && isCurrentBatch(batch, context)
      const unknown = shouldAdmit ? getUnknownRequests(batch, context) : []
      const unseenBytes = unknown.reduce((sum, { body }) => sum + body.length, state.unseenBytes)
      return [
        accepted,
        unknown.map(admit),
        unknown.length > 0 ? update.unseenBytes(unseenBytes) : []
      ]
    },
    (context) => {
      const { message, state, bodyBytesMax, forward, wait } = context
      const { view, slot } = message
      if (isFutureView(state, view) || slot > getWatermarks(context).last) return wait
      const batch = getProposedBatch(state, message)
      if (validatePrePrepare(message, batch, state, bodyBytesMax) !== undefined) return []
      const vote = { view, slot, digest: packBatch(batch).digest }
      // The replica may already have followed its peers' prepares, possibly for another batch.
      const prepareOnce = () =>
        hasPrepared(context.self, context.seen("prepare").all) ? [] : forward.prepare(vote)
      if (getNewViewDigest(state, slot) !== undefined) return prepareOnce()
      if (!isCurrentBatch(batch, context)) return []
      if (getUnknownRequests(batch, context).length > 0) return wait
      cacheBatch(state, slot, batch)
      const commands = decodeCached(batch)
      const positions = commands.flatMap((command, position) =>
        Batches.isValid(stateMachine, [command]) ? [] : [position]
      )
      return positions.length > 0 ? forward.decline({ ...vote, positions }) : prepareOnce()
    }
  ]
})

/**
 * During a rolling upgrade, upgraded replicas can accept an operation that the older replicas
 * reject. Once a blocking set that includes a correct replica has declined the operation, every
 * replica fails its call. Otherwise each upgraded primary would propose it again, and force another
 * view change.
 */
export const decline: On<"decline"> = {
  ...slots,
  agreed: {
    blocking: ({ votes, state, system, reject, wait }) => {
      const { value } = votes
      const batch = getBatch(state, value)
      if (batch === undefined || !votes.agreed(system.oneCorrect)) return wait
      const commands = decodeCached(batch)
      return value.positions.map((position) => reject(commands[position]!.call, DECLINED))
    }
  }
}
const DECLINED = "other replicas rejected the operation; upgrade every replica before using it"

type ValidationContext = Pick<Parameters<When>[0], "state" | "system" | "clock" | "calls">
const isCurrentBatch = (batch: Batch, { state, system, clock }: ValidationContext): boolean =>
  hasValidTimestamp(state, system, batch, clock.nowMs)

/** A replica prepares at most one batch per view and slot, even if the primary equivocates. */
const hasPrepared = (self: NodeId, prepares: ReadonlyArray<Vote<unknown>>): boolean =>
  prepares.some(({ from }) => from === self)

const getUnknownRequests = ({ requests }: Proof.Verified<Batch>, { calls }: ValidationContext) =>
  requests.filter((request) => !calls.hasSeen(request))

/**
 * If the application enables tentative execution, a replica executes the batch as soon as it is
 * prepared. The client accepts a tentative result only from a quorum (section 5.1).
 */
export const prepare = (stateMachine: StateMachine.StateMachine): On<"prepare"> => ({
  ...slots,
  agreed: {
    oneCorrect: [
      // One of these prepares comes from a correct replica, which has admitted every request in the
      // batch. This replica can therefore prepare the batch even if it has not admitted them all
      // itself, provided that it has received the pre-prepare.
      ({ votes, round: view, index: slot, state, self, forward, wait }) => {
        if (view < state.view || votes.includesSelf || hasPrepared(self, votes.all)) return []
        const batch = isFutureView(state, view) ? undefined : getBatch(state, votes.value)
        if (batch === undefined || slot >= state.next) return wait
        // The correct sender may run a newer version, whose operations would halt this replica.
        const isSupported = Batches.isValid(stateMachine, decodeCached(batch))
        return isSupported ? forward.prepare(votes.value) : []
      },
      // A correct replica prepares only a batch that the primary has proposed. If this replica
      // received a different batch, the primary has equivocated, even though no single replica may
      // have received both proposals.
      ({ votes, round: view, index: slot, state, system, seen, report, wait }) => {
        // In the common case, avoid decoding and hashing the pre-prepare again.
        if (state.batches.get(getBatchKey(votes.value))?.proposedIn === view) return []
        const proposal = seen("prePrepare").message
        if (proposal === undefined) return wait
        const { digest } = isByDigest(proposal) ? proposal : packBatch(proposal.batch)
        if (getBatchKey({ slot, digest }) === getBatchKey(votes.value)) return []
        const peer = getPrimary(view, system)
        const detail = `node ${peer} proposed different batches for slot ${slot} in view ${view}`
        return report("equivocation", detail, { peer })
      }
    ],
    quorum: (context) => {
      const { votes, round: view, index: slot, state, persist, forward, apply, wait } = context
      if (view < state.view) return []
      const batch = isFutureView(state, view) ? undefined : getBatch(state, votes.value)
      if (batch === undefined || slot > getLastProvableSlot(context)) return wait
      return [
        persist.prepared(votes.certificate),
        forward.commit(votes.value),
        stateMachine.spec.tentative ? apply(decodeCached(batch), { tentative: true }) : []
      ]
    }
  }
})

export const commit: On<"commit"> = {
  ...slots,
  agreed: (context) => {
    const { votes, round: view, index: slot, state, clock, apply, persist, wait } = context
    const batch = getBatch(state, votes.value)
    if (batch === undefined) return wait
    releaseBatch(state, votes.value)
    const last = getLastCommitted(context)
    if (slot !== last + 1) return slot <= last ? [] : wait
    const time = getNextClusterTime(state, view, batch, clock.nowMs)
    const commands = decodeCached(batch)
    const bytes = state.batches.get(getBatchKey(votes.value))?.bytes.length ?? 0
    const isDue = slot % Math.ceil(getWatermarks(context).window / 2) === 0
    const { checkpoint, counting } = countBatch(context, { slot, bytes }, isDue)
    return [apply(commands, { checkpoint }), counting, time ? persist.time(time) : []]
  }
}

// ---------------------------------------------------------------- Cluster time (section 4.6)

// Cluster time is the clock that the replicas agree on, for applications that need one. The primary
// proposes a timestamp with each batch. Machine clocks may be wrong by years, so a backup does not
// compare the timestamp with its own date. It instead keeps a sample, which pairs a committed
// timestamp with its local time, and expects timestamps to advance at the rate of its own clock.

/** Returns false if the primary's timestamp is implausible. */
const hasValidTimestamp = (
  state: ReadOnly<State>,
  system: QuorumSystem,
  batch: Batch,
  nowMs: number
): boolean =>
  batch.requests.length === 0 ||
  acceptsAnyTime(state, system) ||
  Batches.isWithinClockSkew(state.time, batch, nowMs)

/**
 * Returns true if the replica must skip the timestamp check to preserve liveness. The replicas'
 * estimates can drift apart, because the first timestamp may come from a wrong clock and clocks may
 * jump when machines restart. A quorum might then reject every primary's timestamp. A replica
 * therefore accepts any timestamp once so many consecutive views have committed no requests that
 * one of them had a correct primary: f + 1 views in a group without weights.
 */
const acceptsAnyTime = ({ time, view }: ReadOnly<State>, system: QuorumSystem): boolean => {
  if (time === undefined) return view > 0
  const length = Math.min(view - time.view - 1, system.size)
  if (length <= 0) return false
  const primaries = Array.from({ length }, (_, i) => getPrimary(view - 1 - i, system))
  return system.isQuorum(primaries, system.oneCorrect)
}

/**
 * Returns the sample that a new primary must adopt, or `undefined` if its own estimate is usable. A
 * replica that has advanced only by state transfer has no sample, and its clock may be wrong.
 *
 * The primary adopts an estimate only if f + 1 replicas are too far ahead of it, or too far behind.
 * It takes the nearest of their estimates, which cannot lie beyond that of a correct replica.
 */
export const findTimeToAdopt = (
  { time, view }: Pick<ReadOnly<State>, "time" | "view">,
  system: QuorumSystem,
  viewChanges: ReadonlyArray<Pick<Vote<{ readonly timeMs: number }>, "from" | "message">>,
  nowMs: number
): State["time"] => {
  const ownMs = Batches.estimateTime(time, nowMs)
  const distant = viewChanges.filter(
    ({ message }) => message.timeMs > 0 && !Batches.isWithinClockSkew(time, message, nowMs)
  )
  for (const [isAhead, side] of Map.groupBy(distant, ({ message }) => message.timeMs > ownMs)) {
    const senders = side.map(({ from }) => from)
    if (!system.isQuorum(senders, system.oneCorrect)) continue
    const nearestMs = (isAhead ? Math.min : Math.max)(...side.map(({ message }) => message.timeMs))
    return { view, timeMs: Math.floor(nearestMs), atMs: nowMs }
  }
  return undefined
}

/**
 * Returns a new sample of cluster time after a batch commits, or `undefined` to keep the current
 * sample. The first batch of a view resets the time. So does a batch outside the permitted skew,
 * which shows that this replica's estimate was wrong, for example because its machine slept.
 */
const getNextClusterTime = (
  state: ReadOnly<State>,
  view: number,
  batch: Batch,
  nowMs: number
): State["time"] => {
  if (batch.requests.length === 0) return undefined
  if (state.time?.view === view && Batches.isWithinClockSkew(state.time, batch, nowMs))
    return undefined
  return { view, timeMs: batch.timeMs, atMs: nowMs }
}
