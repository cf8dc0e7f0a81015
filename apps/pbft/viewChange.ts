/**
 * View changes, in which the replicas replace a primary that does not serve them.
 *
 * A replica that has sent `ViewChange` must not vote in its old view again. In the original
 * protocol it sends that message when its own timer expires, so one slow replica can drop out of a
 * healthy view and leave the group without a spare vote. Here a timeout only sends `Suspect`, which
 * has no effect on voting. Suspicions are amplified as in Bracha's broadcast: a replica echoes a
 * suspicion that f + 1 replicas share, and leaves its view when a quorum shares it.
 *
 * Invariants:
 * - A correct replica leaves a view only after the timer of some correct replica has expired.
 * - If one correct replica leaves a view, all correct replicas follow within two message delays.
 *
 * @source Castro and Liskov, OSDI 1999, section 4.4
 * @source Bravo, Chockler and Gotsman, Liveness and Latency of Byzantine State-Machine Replication,
 * DISC 2022 (view synchronization)
 */
import type { QuorumSystem, ReadOnly } from "quorate"
import { Batches } from "quorate/consensus"
import { BATCH_LIMITS, type BatchLimits, findTimeToAdopt, takeBatch } from "./ordering.ts"
import { computeNewView, dropSurplusVotes, isValidViewChange, trimCertificate } from "./proofs.ts"
import { getPrimary, isFutureView, type On, type State, type When } from "./state.ts"
import { lowerExpectation, sampleThroughput } from "./throughputMonitor.ts"
import { advanceTimer, hasExpired, startTimer, type ViewTimer } from "./viewTimer.ts"

export const onStart =
  (tickMs: number): When =>
  ({ state, update, setTimer }) => [
    update.timer(startTimer(state.view, state.active)),
    setTimer("tick", tickMs)
  ]

/** Builds a `ViewChange` message from the stable checkpoint and the prepared certificates. */
const makeViewChange = (
  view: number,
  { prepared, stable }: ReadOnly<State>,
  system: QuorumSystem
) => ({
  view,
  prepared: [...prepared]
    .filter(([slot]) => slot > (stable?.round ?? 0))
    .sort(([a], [b]) => a - b)
    .map(([, certificate]) => dropSurplusVotes(certificate, system)),
  ...(stable && { stable: dropSurplusVotes(stable, system) })
})

/** The lowest rate at which a primary must order large requests: one megabyte per second. */
const BYTES_PER_MS_MIN = 1_000

/**
 * Runs every `tickMs`. A replica starts a state transfer if it is behind, relays late calls to the
 * primary, and suspects the primary when the timer of viewTimer.ts expires.
 *
 * A replica that is behind cannot tell whether its calls have been served, so it postpones a tick
 * until it reaches the checkpoint that it knew of then. If it skipped the tick, a Byzantine primary
 * could censor a call forever by keeping backups behind.
 */
export const tick =
  (tickMs: number, limits = BATCH_LIMITS): When =>
  ({ state, system, self, lanes: { slots }, calls, ...directives }) => {
    const { view, active } = state
    const { applied } = slots
    const bytesPerTick = BYTES_PER_MS_MIN * tickMs
    const isBehind = slots.stable > applied
    const postponed = state.postponed ?? slots.stable
    const isPostponed = postponed > applied
    const primary = getPrimary(view, system)
    const observation = {
      view,
      active,
      isLastPrimaryConnected: directives.isConnected(getPrimary(state.timer.view, system)),
      nextBatch: listCallsToAwait(state.timer, calls, directives.bodyBytesMax, limits),
      calls,
      unseenBytes: state.unseenBytes,
      bytesPerTick,
      tickMs,
      primary,
      arrivedBytes: directives.arrivedBytes(primary),
      isSending: active && primary === self && calls.bytes >= bytesPerTick
    }
    const timer = isPostponed ? state.timer : advanceTimer(state.timer, observation)
    const expected =
      timer.view > state.timer.view ? lowerExpectation(state.throughput) : state.throughput
    const { executedOperations, endedCount, endedBytes, endedMs } = calls
    const { committedBytes } = state
    const throughput = sampleThroughput(
      expected,
      { executedOperations, endedCount, endedBytes, endedMs, committedBytes },
      {
        tickMs,
        hasPendingCalls: calls.count > 0,
        // A backoff indicates a slow network.
        isComparable: !isBehind && timer.backoff === 0,
        isArriving: (timer.pause?.earnedMs ?? 0) > 0
      }
    )
    const steps = [
      directives.update.timer(timer),
      directives.update.throughput(throughput),
      directives.update.postponed(isPostponed ? postponed : undefined),
      directives.setTimer("tick", tickMs)
    ]
    if (isPostponed) return steps
    const suspects =
      hasExpired(timer, directives.isConnected(primary)) || (active && throughput.slow)
    if (suspects && state.suspected <= view)
      return [
        ...steps,
        directives.persist.suspected(view + 1),
        directives.forward.suspect({ view: view + 1 })
      ]
    // Relays back off exponentially: they follow the first, second and fourth late tick, and so on.
    const isExcused = timer.waited <= state.timer.waited
    const ticks = isExcused ? timer.elapsed : timer.waited
    if (!Number.isInteger(Math.log2(ticks)) || !active || primary === self) return steps
    // In a probation, another relay in this turn would supersede this one.
    if (throughput.probationTicks > 0) return [...steps, directives.update.lastRelayedCall(0)]
    // A large request is probably just waiting its turn, and copies would slow the primary down.
    const requests = timer.awaited
      .flatMap((number) => calls.get(number) ?? [])
      .filter(({ bytes }) => !isExcused || bytes < bytesPerTick)
      .map(({ proof }) => proof)
    if (requests.length === 0) return steps
    return [...steps, ...sendRelay({ state, system, ...directives }, requests)]
  }

/**
 * The timer waits for all calls that fit in the next batch. If it waited only for the oldest call,
 * a Byzantine primary could avoid a timeout by serving one call at a time. Such a primary can also
 * keep a large oldest call at the front of the queue, so every second wait looks past that call.
 */
const listCallsToAwait = (
  { awaitsOldest }: ViewTimer,
  calls: Parameters<When>[0]["calls"],
  bodyBytesMax: number,
  limits: BatchLimits
): ReadonlyArray<number> => {
  let { taken } = takeBatch(calls.after(0), bodyBytesMax, limits)
  if (awaitsOldest && taken.length < calls.count)
    taken = takeBatch(calls.after(calls.oldest!.cursor), bodyBytesMax, limits).taken
  return taken.map(({ number }) => number)
}

type RelayContext = Pick<Parameters<When>[0], "state" | "system" | "persist" | "forward">

const sendRelay = (
  { state, system, persist, forward }: RelayContext,
  requests: ReturnType<typeof takeBatch>["requests"]
) => {
  const number = state.relayed + 1
  const to = getPrimary(state.view, system)
  return [persist.relayed(number), forward.relay({ number, requests }, { to })]
}

/**
 * A replica relays only its first pending calls, up to these limits. The primary holds a limited
 * number of relayed calls per replica, and would evict the oldest ones to make room for more.
 */
const RELAYED_MAX = { bytes: 2_097_152, countMax: 2_048 }

/** Relays new calls to a primary that is on probation; see throughputMonitor.ts. */
export const relayNewCalls = (context: Parameters<When>[0], limits: BatchLimits) => {
  const { state, calls, bodyBytesMax, update } = context
  if (state.throughput.probationTicks === 0 || !state.active) return []
  const { requests, taken } = takeBatch(calls.after(state.lastRelayedCall), bodyBytesMax, limits)
  const first = Batches.takeBatch(calls.after(0), RELAYED_MAX).taken
  if (!first.some(({ number }) => number === taken[0]?.number)) return []
  return [update.lastRelayedCall(taken.at(-1)!.cursor), ...sendRelay(context, requests)]
}

export const suspect: On<"suspect"> = {
  lane: "suspicions",
  index: () => 1,
  round: (m) => m.view,
  each: [
    ({ votes, state, system, persist, forward }) => {
      const view = votes.highestRound(system.oneCorrect)
      return view > state.suspected ? [persist.suspected(view), forward.suspect({ view })] : []
    },
    ({ votes, state, system, clock, persist, forward, report }) => {
      const view = votes.highestRound(system.quorum)
      if (view <= state.view) return []
      const peer = getPrimary(state.view, system)
      const leaving = `leaving view ${state.view} (primary: node ${peer}) for view ${view}`
      const timeMs = state.time === undefined ? 0 : Batches.estimateTime(state.time, clock.nowMs)
      return [
        persist.viewChangeStarted(view),
        report("view change", `${leaving}; ${describeSuspicion(state)}`, { peer }),
        forward.viewChange({ ...makeViewChange(view, state, system), timeMs })
      ]
    }
  ]
}

const describeSuspicion = ({ throughput, timer }: ReadOnly<State>): string => {
  if (throughput.slow) return "the primary's throughput is too low"
  return timer.waited > 0 ? "requests timed out" : "other replicas suspect the primary"
}

const views = { lane: "views", index: () => 1, round: (m: { view: number }) => m.view } as const

export const viewChange: On<"viewChange"> = {
  ...views,
  isValid: ({ message, system }) => isValidViewChange(system, message),
  agreeOn: () => true,
  each: ({ votes, round, state, system, self, clock, bodyBytesMax, update, forward }) => {
    const { view, active } = state
    if (active || round !== view || getPrimary(view, system) !== self) return []
    if (!votes.agreed(system.quorum)) return []
    const { certificate: viewChanges, bytes } = trimCertificate(votes.certificate, system)
    // A Byzantine replica's `ViewChange` may fill a whole message. In that case, wait for the
    // smaller messages that all correct replicas send.
    if (bytes > bodyBytesMax) return []
    return [
      update.adoptedTime(findTimeToAdopt(state, system, votes.matching, clock.nowMs)),
      forward.newView({ view, viewChanges })
    ]
  }
}

export const newView: On<"newView"> = {
  ...views,
  isValid: ({ message, author, system }) => author === getPrimary(message.view, system),
  each: ({ message, system, ...directives }) => {
    const { view } = message
    if (!isFutureView(directives.state, view))
      return directives.ignore("stale or duplicate NewView message")
    const start = computeNewView(system, message)
    if (start === undefined) return directives.ignore("invalid view-change certificate")
    const { stable } = start
    const steps = [directives.persist.viewInstalled(start.view)]
    // A replica that was down may have missed the votes for this checkpoint. It needs the state,
    // and must advance its water marks, because its peers may have no quorum without its votes.
    return stable === undefined ? steps : [directives.adoptCheckpoint(stable), ...steps]
  }
}
