import type { EngineState } from "./engine.ts"

/**
 * All that decides how a node goes on, as plain data. Nodes with equal facts do the same from here
 * on, if their timers have the same times. Leaves out what only links need: sequence numbers, peers
 * and counters.
 */
export const computeFingerprint = (state: EngineState): ReadonlyArray<unknown> => [
  state.halted,
  [...state.handlers.protocols.values()].map(({ state, calls, waits }) => [
    state,
    waits.fingerprint,
    [...calls.after(0)].map(({ session, index, number }) => [session.key, index, number]),
    calls.endedCount
  ]),
  [...state.lanes.values(), ...state.sessions.all()].map((lane) => lane.fingerprint),
  [...state.machines.values()].map((machine) => machine.fingerprint),
  state.earlyVotes.all().map(({ name, index, rank, message: { method, round, body } }) => {
    return [name, index, rank, method, round, body]
  }),
  state.timers.fingerprint,
  state.bootedMs
]
