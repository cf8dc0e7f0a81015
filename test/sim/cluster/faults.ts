/**
 * The faults and operations of a simulated run, and their random schedule.
 *
 * Transient faults heal by themselves, and may overlap each other and any operation. Operations
 * destroy data or change the cluster. They run one at a time, and each waits as the guide
 * prescribes, for example until a replaced replica is ready.
 *
 * Invariant: a schedule stays within the documented fault model, so every failure is a bug. At most
 * one member is without its data at any time.
 */
import { Prng } from "../internal/simulator.ts"
import { getDueCommands } from "../scheduled.ts"
import { findProgram } from "../versions.ts"
import { SIZE_MIN } from "./cluster.ts"
import type { OtherClusters } from "./otherClusters.ts"
import type { Release, SimReplica } from "./replica.ts"
import { planUpgrade, UPGRADE_STEPS, type UpgradeContext } from "./upgrades.ts"

interface FaultContext extends UpgradeContext {
  readonly others: OtherClusters
}
type Fault = (context: FaultContext) => Promise<void>

const SKIPPED_MS = [60_000, 3_600_000, 86_400_000]
/** The longest wait for a scheduled command. */
const DUE_MS_MAX = 7 * 86_400_000
/** An outage that skips to a given time ends this much earlier, so that the cluster is running. */
const LEAD_MS = 3_000

const drawDurationMs = (random: Prng): number => random.below(random.pick([100, 1_000, 4_000]))
const formatNames = (replicas: ReadonlyArray<SimReplica>): string =>
  replicas.map(({ name }) => name).join(", ")

const healLater = async ({ cluster, random }: FaultContext, heal: Release): Promise<void> => {
  await cluster.scheduler.sleep(drawDurationMs(random))
  heal()
}

const crash =
  (description: string, end: (replica: SimReplica) => Release | Promise<Release>): Fault =>
  async (context) => {
    const replica = context.random.pick(context.cluster.members)
    await context.clients.burst()
    context.log(`${replica.name} ${description}`)
    await healLater(context, await end(replica))
  }

/** Cuts the power to all machines, and advances their clocks by `ms`. */
const outage = ({ cluster, log }: FaultContext, ms: number): void => {
  log(`all replicas lose power for ${Math.round(ms / 1_000)} s`)
  const releases = cluster.machines.map((replica) => replica.cutPower())
  cluster.scheduler.skip(ms)
  for (const release of releases) release()
}

/** Resolves shortly after the Unix time `atMs`. */
const advanceTo = async (context: FaultContext, atMs: number): Promise<void> => {
  const { scheduler } = context.cluster
  if (atMs - scheduler.wallMs > LEAD_MS) outage(context, atMs - scheduler.wallMs - LEAD_MS)
  await scheduler.sleep(Math.max(0, atMs - scheduler.wallMs) + LEAD_MS / 3)
}

/** Makes a member's address lead elsewhere, and breaks the connections that have the old route. */
const misroute = async (context: FaultContext, target: SimReplica, isForeign: boolean) => {
  const { cluster, clients, random, log } = context
  const replica = random.pick(cluster.members.filter((it) => it !== target))
  log(`the address of ${replica.name} leads to ${target.name}`)
  const { address } = replica
  const restore = cluster.network.misroute({ address, target: target.address, isForeign })
  replica.resetConnections()
  await clients.burst()
  await healLater(context, restore)
}

const TRANSIENT = {
  alias: (context) => misroute(context, context.random.pick(context.cluster.members), false),
  misroute: (context) => misroute(context, context.others.neighbor!, true),

  powerCut: crash("loses power", (replica) => replica.cutPower()),
  kill: crash("is killed", (replica) => replica.kill()),
  restart: crash("shuts down", (replica) => replica.stop()),

  /** Some disks stall, the power fails everywhere, and the machines return one by one. */
  blackout: async (context) => {
    const { cluster, clients, random, log } = context
    const stalled = cluster.members.filter(() => random.chance(400))
    for (const { files } of stalled) files.stalledUntilMs = cluster.scheduler.nowMs + 200
    await clients.burst()
    log("all replicas lose power")
    await Promise.all(cluster.members.map((replica) => healLater(context, replica.cutPower())))
  },

  /** Finds the windows between two writes, which a fault at a random time would rarely hit. */
  crashAtWrite: async (context) => {
    const { cluster, random, log } = context
    const starting = cluster.members.filter(({ running }) => running === undefined)
    const replica = random.pick(starting.length > 0 ? starting : cluster.members)
    const { files } = replica
    let writesLeft = random.below(random.pick([4, 30]))
    let release: Release | undefined
    files.beforeWrite = () => {
      if (writesLeft-- !== 0) return
      const isPowerCut = random.chance(700)
      log(`${replica.name} ${isPowerCut ? "loses power" : "is killed"} between two writes`)
      release = isPowerCut ? replica.cutPower() : replica.kill()
    }
    await cluster.scheduler.until(() => release !== undefined, 2_000)
    writesLeft = -1
    if (release !== undefined) await healLater(context, release)
  },

  partition: async (context) => {
    const { cluster, clients, random, log } = context
    const members = random.shuffled(cluster.members)
    const left = members.slice(0, 1 + random.below(members.length >> 1))
    // Sometimes one replica stays connected to both sides.
    const right = members.slice(left.length + random.below(2))
    const isOneWay = random.chance(300)
    const [senders, receivers] = random.shuffled([left, right]) as [typeof left, typeof left]
    const crosses = (from: string, to: string): boolean =>
      senders.some(({ address }) => address === from) &&
      receivers.some(({ address }) => address === to)
    await clients.burst()
    log(
      `${isOneWay ? "one-way " : ""}partition: ${formatNames(senders)} | ${formatNames(receivers)}`
    )
    const blocks = (from: string, to: string) =>
      crosses(from, to) || (!isOneWay && crosses(to, from))
    await healLater(context, cluster.network.partition(blocks))
  },

  diskStall: async ({ cluster, random, log }) => {
    const [replica, ms] = [random.pick(cluster.members), drawDurationMs(random)]
    log(`the disk of ${replica.name} stalls for ${ms} ms`)
    replica.files.stalledUntilMs = cluster.scheduler.nowMs + ms
    await cluster.scheduler.sleep(ms)
  },

  connectionReset: async ({ cluster, clients, random, log }) => {
    const replica = random.pick(cluster.members)
    await clients.burst()
    log(`the connections of ${replica.name} are reset`)
    replica.resetConnections()
  }
} satisfies Record<string, Fault>

const grow: Fault = async ({ cluster, random, log }) => {
  const replica = random.pick(cluster.spares)
  log(`${replica.name} is added`)
  await cluster.add(replica)
}

const OPERATIONS = {
  diskLoss: async ({ cluster, clients, random, log }) => {
    const replica = random.pick(cluster.members)
    await clients.burst()
    log(`${replica.name} loses its disk`)
    await cluster.replaceDisk(replica)
  },

  /** A member starts with the disk of an earlier installation, and later gets its own disk back. */
  foreignDisk: async ({ cluster, others, clients, random, log }) => {
    const replica = random.pick(cluster.members)
    log(`${replica.name} starts with the disk of another cluster`)
    const restart = replica.kill()
    const unmount = others.mountEarlierDisk(replica)
    await cluster.scheduler.sleep(drawDurationMs(random))
    await cluster.eventually(
      () => "no command succeeds beside a foreign disk",
      () => clients.probe()
    )
    unmount()
    restart()
    await cluster.ready([replica])
  },

  corruption: async ({ cluster, random, log }) => {
    const replica = random.pick(cluster.members)
    log(`a bit flips at ${replica.name}: ${replica.files.corrupt() ?? "its disk is empty"}`)
    // The scrubber may repair the damage before the next start finds it.
    await cluster.scheduler.sleep(drawDurationMs(random))
    log(`${replica.name} loses power`)
    replica.cutPower()()
    await cluster.ready([replica])
  },

  resize: async (context) => {
    const { cluster, random, log } = context
    const isSmallest = cluster.members.length === SIZE_MIN
    if (isSmallest || (cluster.spares.length > 0 && random.chance(400))) return grow(context)
    const replica = random.pick(cluster.members)
    const isStopped = random.chance(300)
    log(`${replica.name} is ${isStopped ? "stopped and " : ""}removed`)
    await cluster.remove(replica, { isStopped, lingerMs: random.pick([0, 500, 8_000]) })
  },

  outage: async (context) => outage(context, context.random.pick(SKIPPED_MS)),

  /** Advances time until the service's next scheduled command is due. */
  nextDue: async (context) => {
    const { cluster, clients } = context
    await clients.burst()
    await cluster.eventually(
      () => "no command succeeds",
      () => clients.probe()
    )
    const [running] = cluster.running
    const active = running && findProgram(running.service.program, running.node.version)
    const [due] = active ? getDueCommands(active.scheduled ?? {}, running.node.state) : []
    if (due !== undefined)
      await advanceTo(context, Math.min(due.atMs, cluster.scheduler.wallMs + DUE_MS_MAX))
  },

  ...UPGRADE_STEPS,

  /**
   * Starts an outdated replica, which adds itself to the group and fails on the migrated state.
   * The run's final membership check fails unless the replica has removed itself again.
   */
  rejectedStart: async ({ cluster, versions, previous, current, random, log }) => {
    if (!versions.isFinal || cluster.spares.length === 0) return
    const replica = random.pick(cluster.spares)
    const { failures } = replica
    log(`${replica.name} tries to join with the previous version`)
    replica.service = previous
    replica.mayFail = true
    cluster.unpark(replica)
    await cluster.eventually(
      () => `${replica.name} has not been rejected`,
      () => replica.failures > failures
    )
    cluster.park(replica, replica.kill())
    replica.service = current
    replica.mayFail = false
  }
} satisfies Record<string, Fault>

type TransientName = keyof typeof TRANSIENT
type OperationName = keyof typeof OPERATIONS

/** A name that appears twice is drawn twice as often. */
const TRANSIENT_MIX: ReadonlyArray<TransientName> = [
  ...(Object.keys(TRANSIENT) as Array<TransientName>),
  "blackout",
  "crashAtWrite",
  "partition"
]
const OPERATION_MIX: ReadonlyArray<OperationName> = [
  "diskLoss",
  "foreignDisk",
  "corruption",
  "resize",
  "resize",
  "outage"
]

/** Some runs end with several changes in a row, which leave a member two or more epochs behind. */
const CHURN_PER_MILLE = 150
const CHURN_CHANGES = 4

export interface PlannedFault {
  readonly name: TransientName | OperationName
  /** The pause after the start of the previous fault. */
  readonly delayMs: number
  readonly seed: number
}

interface PlanOptions {
  readonly hasFaults: boolean
  readonly hasUpgrade: boolean
  /** Whether the service has scheduled commands, which run only if enough time passes. */
  readonly needsTime: boolean
}

export const planFaults = (random: Prng, options: PlanOptions): ReadonlyArray<PlannedFault> => {
  const { hasFaults, hasUpgrade, needsTime } = options
  const some = <Name>(count: number, mix: ReadonlyArray<Name>): Array<Name> =>
    Array.from({ length: hasFaults ? count : 0 }, () => random.pick(mix))
  const names: Array<PlannedFault["name"]> = random.shuffled([
    ...some(2 + random.below(4), TRANSIENT_MIX),
    ...some(random.below(4), OPERATION_MIX),
    ...some<OperationName>(needsTime ? 2 : 0, ["nextDue"])
  ])
  const steps: Array<OperationName> = hasUpgrade ? [...planUpgrade(random, hasFaults)] : []
  if (hasFaults && hasUpgrade && random.chance(500)) steps.push("rejectedStart")
  // The steps keep their order, at random positions among the other faults.
  const positions = steps.map(() => random.below(names.length + 1)).sort((a, b) => a - b)
  for (const [i, step] of steps.entries()) names.splice(positions[i]! + i, 0, step)
  const schedule = (name: PlannedFault["name"]): PlannedFault => ({
    name,
    delayMs: random.below(random.pick([20, 500, 2_000])),
    seed: random.below(2 ** 32)
  })
  const plan = names.map(schedule)
  if (!hasFaults || !random.chance(CHURN_PER_MILLE)) return plan
  for (let i = 0; i < CHURN_CHANGES; i++) {
    plan.push(schedule(random.pick(["partition", "partition", "crashAtWrite", "blackout"])))
    plan.push(schedule(random.pick(["resize", "resize", "diskLoss"])))
  }
  return plan
}

/** Resolves when every fault has healed and every operation has completed. */
export const injectFaults = async (
  plan: ReadonlyArray<PlannedFault>,
  shared: Omit<FaultContext, "random" | "log">,
  log: (fault: PlannedFault["name"], line: string) => void
): Promise<void> => {
  const { cluster } = shared
  const transients: Array<Promise<void>> = []
  // The first operation waits for all members to start, because it may destroy a member's data.
  let operation = cluster.ready()
  for (const { name, delayMs, seed } of plan) {
    const context = { ...shared, random: new Prng(seed), log: (line: string) => log(name, line) }
    if (name in OPERATIONS) await operation
    await cluster.scheduler.sleep(delayMs)
    if (name in OPERATIONS) operation = OPERATIONS[name as OperationName](context)
    else transients.push(TRANSIENT[name as TransientName](context))
  }
  await Promise.all([operation, ...transients])
}
