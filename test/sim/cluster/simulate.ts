/**
 * One run of a replicated service in the deterministic simulator.
 *
 * Every replica is started through the public `start()`, and runs the production code for
 * bootstrap, connections, consensus, the write-ahead log and membership changes. Only the platform
 * below it is simulated. Clients call the service while faults are injected. When the faults have
 * healed, the cluster must serve commands and reads, converge, and end all of its old epochs.
 *
 * Invariant: the options determine the run, including its hash.
 */

import type { Operation } from "quorate/testing"
import { RejectedError } from "../errors.ts"
import {
  type CoreOptions,
  drawSkipped,
  type InjectedFault,
  type Prng,
  skipAhead
} from "../internal/simulator.ts"
import { replicated } from "../replicated.ts"
import { hasSchedules } from "../scheduled.ts"
import { type CommandGuard, describeShapeMismatch, type Program } from "../versions.ts"
import { Clients, type Inputs, PROBE, READ } from "./clients.ts"
import { Cluster } from "./cluster.ts"
import { injectFaults, planFaults } from "./faults.ts"
import { withSimulatedGlobals } from "./globals.ts"
import { formatValue, Observer } from "./observer.ts"
import { OtherClusters } from "./otherClusters.ts"
import type { AnyService } from "./replica.ts"
import { Scheduler } from "./scheduler.ts"
import { VersionObserver } from "./versionObserver.ts"

type AnyDefinition = AnyService["definition"]

export interface ServiceSimulation {
  readonly seed: number
  readonly definition: AnyDefinition
  /** The version that the cluster starts with. The run upgrades it to `definition`. */
  readonly previous?: AnyDefinition | undefined
  readonly inputs: Inputs
  readonly invariant?: ((state: any) => unknown) | undefined
  readonly faults: "all" | "none"
  /** The planned faults to leave out, numbered from 1. */
  readonly drop?: ReadonlySet<number> | undefined
  /** Creates the guard that runs each command. By default, commands have no time limit. */
  readonly guard?: ((fail: (violation: string) => void) => CommandGuard) | undefined
  readonly trace?: ((line: string) => void) | undefined
}

export interface ServiceRun {
  /** The first violation, if any. */
  readonly failure: string | undefined
  /** What happened to the cluster, one line per fault. */
  readonly schedule: ReadonlyArray<InjectedFault>
  /** The number of planned faults, including those that were dropped. */
  readonly planned: number
  /** The situations of an upgrade that the run has reached, each as often as it occurred. */
  readonly reached: ReadonlyArray<string>
  readonly history: ReadonlyArray<Operation>
  /** A hash of all events and packets. */
  readonly hash: string
  readonly events: number
  readonly virtualMs: number
}

const LOAD_MS_MIN = 1_000

export const simulateService = async (options: ServiceSimulation): Promise<ServiceRun> => {
  const { seed, definition, previous: before, drop } = options
  const scheduler = new Scheduler(seed, options.trace)
  const { random } = scheduler
  const versions = new VersionObserver(scheduler, (before ?? definition).version ?? 1)
  const current = instrument(definition, scheduler, versions)
  const previous = before === undefined ? current : instrument(before, scheduler, versions)
  const observer = new Observer(scheduler, current, versions, options.invariant)
  if (before !== undefined && previous.program.version === current.program.version) {
    const mismatch = describeShapeMismatch(current.program, before.state())
    if (mismatch !== undefined) scheduler.fail(mismatch)
  }
  const cluster = new Cluster({
    scheduler,
    service: previous,
    member: {
      limits: drawLimits(random.fork()),
      decorateCore: makeSkipping(drawSkipped({ seed, highIndexes: true }))
    },
    guard: options.guard?.((violation) => scheduler.fail(violation)) ?? ((_, run) => run()),
    onStarted: (running) => observer.watch(running),
    findSuccessor: () => (versions.mayBeFinal ? current : undefined)
  })
  const clients = new Clients(cluster, observer, options.inputs)
  const plan = planFaults(random.fork(), {
    hasFaults: options.faults === "all",
    hasUpgrade: before !== undefined,
    needsTime: hasSchedules(current.program)
  })
  const schedule: Array<InjectedFault> = []
  const log = (kind: string, line: string): void => {
    schedule.push({ kind, text: scheduler.stamp(line) })
    scheduler.trace(line)
  }
  const reached: Array<string> = []
  const reach = (situation: string): void => void reached.push(situation)

  const main = async (): Promise<void> => {
    const others = new OtherClusters(cluster, previous)
    if (plan.some(({ name }) => name === "foreignDisk")) await others.runEarlierInstallation()
    if (plan.some(({ name }) => name === "misroute")) await others.startNeighbor()
    for (const replica of cluster.members)
      scheduler.driver.after(random.below(300), () => cluster.unpark(replica))
    // Most runs wait for the bootstrap. The rest do not, so that transient faults also hit it.
    if (random.chance(800)) await cluster.ready()
    let isOver = false
    void clients.runBackground(() => isOver)
    const faults = plan.filter((_, i) => !drop?.has(i + 1))
    await injectFaults(
      faults,
      { cluster, others, clients, versions, previous, current, reach },
      log
    )
    await cluster.ready()
    await scheduler.sleep(LOAD_MS_MIN)
    isOver = true
    await checkRecovery(cluster, clients, observer)
  }
  await withSimulatedGlobals(() => scheduler.run(main))
  return {
    failure: observer.failure,
    schedule,
    planned: plan.length,
    reached,
    history: clients.history,
    hash: scheduler.hash.digest(),
    events: scheduler.time.steps,
    virtualMs: scheduler.nowMs
  }
}

/** Checks liveness and the final history, after all faults have healed. */
const checkRecovery = async (
  cluster: Cluster,
  clients: Clients,
  observer: Observer
): Promise<void> => {
  await cluster.eventually(
    () => "no command succeeds",
    () => clients.probe()
  )
  await cluster.waitUntilSettled()
  await cluster.eventually(
    () => "a call is still in flight",
    () => clients.inFlight === 0
  )
  for (const running of cluster.running)
    await cluster.eventually(
      () => `no read succeeds at ${running.process.name}`,
      () => clients.readAt(running)
    )
  const indexes = () => cluster.running.map(({ node }) => node.index)
  await cluster.eventually(
    () => `the replicas have not converged (indexes ${indexes().join(", ")})`,
    async () => {
      // The change feeds need a few microtasks to emit what the last event has applied.
      await cluster.scheduler.sleep(0)
      return indexes().every((index, _, [first]) => index === first && index >= observer.newest)
    }
  )
  observer.finish(cluster.running, (command) =>
    isScheduled(cluster.running[0]!.service.program, command)
      ? Number.POSITIVE_INFINITY
      : clients.history.filter(({ name, outcome }) => name === command && outcome.kind !== "failed")
          .length
  )
}

const isScheduled = ({ scheduled = {}, previous }: Program<any>, command: string): boolean =>
  Object.hasOwn(scheduled, command) || (previous !== undefined && isScheduled(previous, command))

/**
 * Adds the probe and the read. Fails the run if a command throws anything but `RejectedError`, or
 * if the migration throws.
 */
const instrument = (
  definition: AnyDefinition,
  scheduler: Scheduler,
  versions: VersionObserver
): AnyService => {
  const commands = Object.entries<(state: unknown, input: unknown) => unknown>(
    definition.commands
  ).map(([name, command]) => {
    const checked = (state: unknown, input: unknown): unknown => {
      try {
        return command(state, input)
      } catch (error) {
        if (!(error instanceof RejectedError))
          scheduler.fail(`${name}(${formatValue(input)}) threw ${String(error)}`)
        throw error
      }
    }
    return [name, Object.assign(checked, command)]
  })
  const migrate = (old: unknown): unknown => {
    versions.onMigrate()
    try {
      return definition.migrate!(old)
    } catch (error) {
      scheduler.fail(`the migration to version ${definition.version} threw ${String(error)}`)
      throw error
    }
  }
  const previous = (definition.previous as AnyService | undefined)?.definition
  return replicated<any, any, any, any, any>({
    ...definition,
    ...(previous && { previous: instrument(previous, scheduler, versions), migrate }),
    commands: { ...Object.fromEntries(commands), [PROBE]: () => {} },
    queries: { [READ]: (state: unknown) => state }
  })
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
  (skipped: number) =>
  (options: CoreOptions): CoreOptions => ({
    ...options,
    decorateEngine: (engine) => {
      if (skipped > 0) skipAhead(engine, skipped)
      return engine
    }
  })
