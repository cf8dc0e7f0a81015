/**
 * One run of a cluster in the deterministic simulator.
 *
 * Every replica runs `Cluster.layer`, and thus the production code for bootstrap, connections,
 * consensus, the write-ahead log and membership changes. Only `ClusterPorts` and the globals are
 * simulated. Clients call the service while faults are injected. When the faults have healed, the
 * cluster must serve writes and reads, converge, and end all of its old epochs.
 *
 * Invariant: the options determine the run, including its hash.
 */
import type { Prng } from "../../../src/base/prng.ts"
import type { CoreOptions } from "../../../src/server/node.ts"
import type { InjectedFault } from "../../../src/testing/report/formatFaults.ts"
import { drawSkipped, skipAhead } from "../../../src/testing/simulator/run/highIndexes.ts"
import { Clients } from "./clients.ts"
import { SimCluster } from "./cluster.ts"
import { injectFaults, planFaults } from "./faults.ts"
import { withSimulatedGlobals } from "./globals.ts"
import { Observer } from "./observer.ts"
import { OtherClusters } from "./otherClusters.ts"
import type { SimEnvironment } from "./replica.ts"
import { Scheduler } from "./scheduler.ts"

export interface ClusterSimulation {
  readonly seed: number
  readonly faults: "all" | "none"
  /** The planned faults to leave out, numbered from 1. */
  readonly drop?: ReadonlySet<number> | undefined
  readonly trace?: ((line: string) => void) | undefined
}

export interface ClusterRun {
  /** Holds the run's first violation, its hash and its virtual time. */
  readonly scheduler: Scheduler
  /** What happened to the cluster, one line per fault. */
  readonly schedule: ReadonlyArray<InjectedFault>
  /** The number of planned faults, including those that were dropped. */
  readonly planned: number
  /** The number of calls that have succeeded. */
  readonly answered: number
}

/** The participants of a run. */
export interface World {
  readonly cluster: SimCluster
  readonly clients: Clients
  readonly observer: Observer
}

const LOAD_MS_MIN = 1_000

export const simulateCluster = async (options: ClusterSimulation): Promise<ClusterRun> => {
  const { seed, drop } = options
  const scheduler = new Scheduler(seed, options.trace)
  const { random } = scheduler
  const world = makeWorld(scheduler, {
    limits: drawLimits(random.fork()),
    decorateCore: makeSkipping(() => skipped)
  })
  const { cluster, clients } = world
  const plan = options.faults === "all" ? planFaults(random.fork()) : []
  // A recovered epoch replays the first epoch's log, which does not record the skipped slots.
  const skipped = drawSkipped({ seed, highIndexes: plan.every(({ name }) => name !== "disaster") })
  const schedule: Array<InjectedFault> = []
  const log = (kind: string, line: string): void => {
    schedule.push({ kind, text: scheduler.stamp(line) })
    scheduler.trace(line)
  }

  const main = async (): Promise<void> => {
    const others = new OtherClusters(cluster)
    if (plan.some(({ name }) => name === "foreignDisk")) await others.runEarlierInstallation()
    if (plan.some(({ name }) => name === "misroute")) await others.startNeighbor()
    for (const replica of cluster.members)
      scheduler.driver.after(random.below(300), () => cluster.unpark(replica))
    let isOver = false
    const started = bootstrap(world).then(() => void clients.runBackground(() => isOver))
    // Most runs wait for the bootstrap. The rest do not, so that transient faults also hit it.
    if (random.chance(800)) await started
    const faults = plan.filter((_, i) => !drop?.has(i + 1))
    await injectFaults(faults, { ...world, others }, log, started)
    await cluster.ready()
    await scheduler.sleep(LOAD_MS_MIN)
    isOver = true
    await checkRecovery(world)
  }
  await withSimulatedGlobals(() => scheduler.run(main))
  return { scheduler, schedule, planned: plan.length, answered: clients.answered }
}

/** Creates the participants of a run. None of them is running yet. */
export const makeWorld = (scheduler: Scheduler, member: SimEnvironment["member"]): World => {
  const observer = new Observer(scheduler)
  const cluster = new SimCluster({
    scheduler,
    member,
    onState: (process, entries) => observer.observe(process, entries)
  })
  return { cluster, observer, clients: new Clients(cluster, observer) }
}

/** Bootstraps the cluster, and waits until its members and its clients have started. */
export const bootstrap = async ({ cluster, clients }: World): Promise<void> => {
  await cluster.bootstrap()
  await cluster.ready()
  await clients.connect()
}

/** Checks liveness and convergence, after all faults have healed. */
export const checkRecovery = async ({ cluster, clients, observer }: World): Promise<void> => {
  for (const client of clients.machines)
    await cluster.eventually(
      () => `no write of ${client.name} succeeds`,
      () => clients.write(client)
    )
  await cluster.waitUntilSettled()
  await cluster.eventually(
    () => "a call is still in flight",
    () => clients.inFlight === 0
  )
  for (const client of clients.machines)
    await cluster.eventually(
      () => `no read of ${client.name} succeeds`,
      () => clients.read(client)
    )
  const lengths = () => cluster.members.map(({ process }) => process && observer.getLength(process))
  await cluster.eventually(
    () => `the replicas have ${lengths().join(", ")} entries instead of ${observer.newest}`,
    // A read makes each replica report its state, even if that state came from a snapshot.
    async () => (await clients.read()) && lengths().every((length) => length === observer.newest)
  )
}

/** Shortens waits and files, so that a short run reaches checkpoints and the end of an epoch. */
const drawLimits = (random: Prng) => ({
  epochLingerMs: random.pick([1_600, 3_000]),
  startWaitMs: random.pick([100, 2_000]),
  scrubPauseMs: random.pick([1_000, 60_000]),
  ...(random.chance(500) && { logSegmentBytes: 8_192, logPartBytes: 1_024 })
})

/** Starts every node as if it had already applied `skipped` slots, to exercise large indexes. */
const makeSkipping =
  (getSkipped: () => number) =>
  (options: CoreOptions): CoreOptions => ({
    ...options,
    decorateEngine: (engine) => {
      const skipped = getSkipped()
      if (skipped > 0) skipAhead(engine, skipped)
      return engine
    }
  })
