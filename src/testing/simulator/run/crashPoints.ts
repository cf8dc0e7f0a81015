/**
 * Exhaustive crash testing. Random crashes rarely hit a narrow window, so a fault-free run first
 * enumerates all crash points, and the run is then repeated with a crash at each.
 *
 * There is a crash point after each engine step (before its messages are sent), after each disk
 * operation, and after each message that is sent before its WAL record is durable.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { KillPoint } from "../replica/simReplicaOptions.ts"
import { simulate } from "./simulate.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

export interface CrashPoint {
  readonly node: NodeId
  readonly kind: KillPoint
  /** The number of events of this kind after which the process is killed. */
  readonly after: number
}

/** Returns all crash points of a run. The run must have no faults. */
export const listCrashPoints = (options: SimulateOptions): ReadonlyArray<CrashPoint> => {
  const points: Array<CrashPoint> = []
  const run = simulate({
    ...options,
    kills: (node, kind, after) => {
      points.push({ node, kind, after })
      return false
    }
  })
  if (run.failure !== undefined)
    throw new Error(`the run fails before any crash is injected: ${run.failure}`)
  return points
}

/**
 * Repeats the run with a crash and a restart at the given point.
 *
 * @param again if nonzero, the process crashes a second time after this many further events of the
 * kind `point.what`
 */
export const crashAt = (options: SimulateOptions, point: CrashPoint, again = 0): SimulationRun =>
  simulate({
    ...options,
    kills: (node, what, after) =>
      node === point.node &&
      what === point.kind &&
      (after === point.after || after === point.after + again)
  })
