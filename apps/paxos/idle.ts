/**
 * A group without calls rests. An idle leader shows by empty slots that it is alive, and all nodes
 * write these to their disks. Where nobody waits for the group, it does so less often. A call wakes
 * each node that it reaches, and from then on a leader that has died is replaced as soon as ever.
 */
import type { ReadOnly } from "quorate"
import { leads, type State, type When } from "./state.ts"

/** Nodes rest after so long without a call. The leader rests last, so that nobody misses it. */
const REST_MS = 5_000
/** They look for progress so many times less often. */
const RARELY = 5
/** Calls are noted at most so often. */
const NOTE_MS = 1_000

const isResting = (state: ReadOnly<State>, uptimeMs: number): boolean =>
  uptimeMs > state.busyMs + (leads(state) ? 2 : 1) * REST_MS

type Context = Parameters<When>[0]

/** How long to wait until the next look. */
export const untilLook = (
  { state, clock }: Pick<Context, "state" | "clock">,
  lookMs: number
): number => (isResting(state, clock.uptimeMs) ? RARELY * lookMs : lookMs)

/** A call has come. */
export const stayAwake = ({
  state,
  clock: { uptimeMs },
  set,
  arm,
  wait
}: Pick<Context, "state" | "clock" | "set" | "arm" | "wait">) => {
  if (uptimeMs < state.busyMs + NOTE_MS) return wait
  const noted = set.busyMs(uptimeMs)
  return isResting(state, uptimeMs) ? [noted, arm("look", 0)] : noted
}
