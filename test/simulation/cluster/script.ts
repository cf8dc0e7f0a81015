/** Runs a script, instead of random faults, on a simulated cluster of three replicas. */
import { assert } from "vitest"
import { withSimulatedGlobals } from "../../sim/cluster/globals.ts"
import { Scheduler } from "../../sim/cluster/scheduler.ts"
import { bootstrap, checkRecovery, makeWorld, type World } from "../../sim/cluster/simulate.ts"

/** A run lasts until the old epochs have ended, so a longer `epochLingerMs` costs time. */
export const LINGER_MS = { short: 1_600, long: 4_000 }

interface Options {
  readonly epochLingerMs?: number
  /** Runs before the replicas start. */
  readonly prepare?: (world: World) => void
}

/**
 * Runs the script after the first write. The intended members must then converge in a single epoch.
 * @returns the run's trace
 */
export const runScript = async (
  script: (world: World) => Promise<void>,
  { epochLingerMs = LINGER_MS.short, prepare }: Options = {}
): Promise<string> => {
  const lines: Array<string> = []
  const scheduler = new Scheduler(1, (line) => lines.push(line))
  const world = makeWorld(scheduler, { limits: { epochLingerMs } })
  const main = async (): Promise<void> => {
    prepare?.(world)
    for (const replica of world.cluster.members) world.cluster.unpark(replica)
    await bootstrap(world)
    assert.isTrue(await world.clients.write())
    await script(world)
    await checkRecovery(world)
  }
  await withSimulatedGlobals(() => scheduler.run(main))
  const trace = lines.join("\n")
  assert.isUndefined(scheduler.failure, trace)
  return trace
}
