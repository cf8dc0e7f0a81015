/**
 * The faults and operations of a simulated run, and their random schedule.
 *
 * Transient faults heal by themselves, and may overlap each other and any operation. Operations
 * destroy data or change the cluster. They run one at a time, and each waits as the guide
 * prescribes, for example until a replaced replica is ready.
 *
 * Invariant: a schedule stays within the documented fault model, so every failure is a bug. At most
 * one member is without its data at any time, except in a disaster.
 */
import { Prng } from "../../../src/base/prng.ts"
import type { Clients } from "./clients.ts"
import { SIZE_MIN, type SimCluster } from "./cluster.ts"
import type { Observer } from "./observer.ts"
import type { OtherClusters } from "./otherClusters.ts"
import type { Release, SimReplica } from "./replica.ts"

interface FaultContext {
  readonly cluster: SimCluster
  readonly others: OtherClusters
  readonly clients: Clients
  readonly observer: Observer
  /** Each fault has its own generator, so that dropping a fault does not change the others. */
  readonly random: Prng
  readonly log: (line: string) => void
}
type Machine = Pick<SimReplica, "name" | "address">
type Fault = (context: FaultContext) => Promise<void>

const OUTAGE_MS = [60_000, 3_600_000, 86_400_000]
/** The time within which a replica syncs a decision that it has executed. */
const SYNC_MS_MAX = 1_000

const drawDurationMs = (random: Prng): number => random.below(random.pick([100, 1_000, 4_000]))
const formatNames = (machines: ReadonlyArray<Machine>): string =>
  machines.map(({ name }) => name).join(", ")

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

/** Makes a member's address lead elsewhere, and breaks the connections that have the old route. */
const misroute = async (context: FaultContext, target: SimReplica) => {
  const { cluster, clients, random, log } = context
  const replica = random.pick(cluster.members.filter((it) => it !== target))
  log(`the address of ${replica.name} leads to ${target.name}`)
  const restore = cluster.network.misroute({ address: replica.address, target: target.address })
  replica.resetConnections()
  await clients.burst()
  await healLater(context, restore)
}

const TRANSIENT = {
  alias: (context) => misroute(context, context.random.pick(context.cluster.members)),
  misroute: (context) => misroute(context, context.others.neighbor!),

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
    const starting = cluster.members.filter(({ isReady }) => !isReady)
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
    const count = 1 + random.below(members.length >> 1)
    // Sometimes one replica stays connected to both sides, and so may each client.
    const left: Array<Machine> = members.slice(0, count)
    const right: Array<Machine> = members.slice(count + random.below(2))
    for (const client of clients.machines) random.pick([left, right, []]).push(client)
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
      () => "no write succeeds beside a foreign disk",
      () => clients.write()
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

  /** Cuts the power to all machines, and advances their clocks. */
  outage: async ({ cluster, clients, random, log }) => {
    const ms = random.pick(OUTAGE_MS)
    log(`all replicas and clients lose power for ${ms / 1_000} s`)
    const releases = cluster.machines.map((replica) => replica.cutPower())
    for (const client of clients.machines) client.kill()
    cluster.scheduler.skip(ms)
    for (const release of releases) release()
    await clients.connect()
  },

  /** Only one disk survives, and the operator runs `quorate recover` on it. */
  disaster: async ({ cluster, clients, observer, random, log }) => {
    const { scheduler } = cluster
    const survivor = random.pick(cluster.members)
    let kept = 0
    await cluster.eventually(
      () => `${survivor.name} has not synced what it has executed`,
      async () => {
        const { process, files } = survivor
        const startMs = scheduler.nowMs
        kept = (process && observer.getLength(process)) ?? 0
        await scheduler.sleep(SYNC_MS_MAX)
        return survivor.isReady && survivor.process === process && files.stalledUntilMs < startMs
      }
    )
    await clients.burst()
    log(`only the disk of ${survivor.name} survives, which had executed ${kept} writes`)
    await cluster.recover(survivor, () => {
      for (const client of clients.machines) client.kill()
      observer.truncate(kept)
    })
    await clients.connect()
  },

  /** The run's final membership check fails unless the replica has removed itself again. */
  failedJoin: async ({ cluster, random, log }) => {
    if (cluster.spares.length === 0) return
    const replica = random.pick(cluster.spares)
    log(`${replica.name} joins, but fails to start`)
    await cluster.failJoin(replica)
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
  "outage",
  "failedJoin"
]

/** Some runs end with several changes in a row, which leave a member two or more epochs behind. */
const CHURN_PER_MILLE = 150
const CHURN_CHANGES = 4
const DISASTER_PER_MILLE = 250

export interface PlannedFault {
  readonly name: TransientName | OperationName
  /** The pause after the start of the previous fault. */
  readonly delayMs: number
  readonly seed: number
}

export const planFaults = (random: Prng): ReadonlyArray<PlannedFault> => {
  const some = <Name>(count: number, mix: ReadonlyArray<Name>): Array<Name> =>
    Array.from({ length: count }, () => random.pick(mix))
  const names = random.shuffled([
    ...some(2 + random.below(4), TRANSIENT_MIX),
    ...some(random.below(4), OPERATION_MIX)
  ])
  const schedule = (name: PlannedFault["name"]): PlannedFault => ({
    name,
    delayMs: random.below(random.pick([20, 500, 2_000])),
    seed: random.below(2 ** 32)
  })
  const plan = names.map(schedule)
  const changes = random.chance(CHURN_PER_MILLE) ? CHURN_CHANGES : 0
  for (let i = 0; i < changes; i++) {
    plan.push(schedule(random.pick(["partition", "partition", "crashAtWrite", "blackout"])))
    plan.push(schedule(random.pick(["resize", "resize", "diskLoss"])))
  }
  if (random.chance(DISASTER_PER_MILLE))
    plan.push(schedule("disaster"), ...some(random.below(3), TRANSIENT_MIX).map(schedule))
  return plan
}

/**
 * Resolves when every fault has healed and every operation has completed.
 * @param started delays the first operation, because it may destroy a member's data
 */
export const injectFaults = async (
  plan: ReadonlyArray<PlannedFault>,
  shared: Omit<FaultContext, "random" | "log">,
  log: (fault: PlannedFault["name"], line: string) => void,
  started: Promise<void>
): Promise<void> => {
  const { cluster } = shared
  const transients: Array<Promise<void>> = []
  let operation = started
  for (const { name, delayMs, seed } of plan) {
    const context = { ...shared, random: new Prng(seed), log: (line: string) => log(name, line) }
    if (name in OPERATIONS) await operation
    await cluster.scheduler.sleep(delayMs)
    if (name in OPERATIONS) operation = OPERATIONS[name as OperationName](context)
    else transients.push(TRANSIENT[name as TransientName](context))
  }
  await Promise.all([operation, ...transients])
}
