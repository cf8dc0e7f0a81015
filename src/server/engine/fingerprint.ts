import type { EngineState } from "./engineState.ts"

/**
 * Returns everything that determines a node's future behavior, as plain data, so that the model
 * checker can recognize states that it has already visited. Nodes with equal fingerprints behave
 * identically, provided that their timers have the same deadlines. It omits counters and the state
 * that only links need, such as sequence numbers and peer progress.
 */
export const computeFingerprint = (state: EngineState): ReadonlyArray<unknown> => [
  state.outbox.halted,
  [...state.handlers.protocols.values()].map(({ state, calls, waits }) => [
    state,
    waits.fingerprint,
    [...calls.all()].map(({ session, index, number, tag }) => [session.key, index, number, tag]),
    calls.queue.virtualTime,
    calls.isOldestOvertaken,
    calls.endedCount,
    calls.endedBytes,
    calls.endedMs,
    calls.executedOperations
  ]),
  [...state.lanes.values(), ...state.sessions.all()].map((lane) => lane.fingerprint),
  [...state.machines.values()].map((machine) => machine.fingerprint),
  state.earlyVotes.all().map(({ name, index, rank, message: { method, round, body } }) => {
    return [name, index, rank, method, round, body]
  }),
  state.pendingEffects.entries,
  state.relayed.fingerprint,
  state.timers.fingerprint,
  state.bootedMs
]
