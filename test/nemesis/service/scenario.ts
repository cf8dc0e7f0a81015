/**
 * A replicated service books seats and transfers money while its replicas fail. Each replica runs
 * in its own network namespace if the machine permits it.
 */
import { spawnSync } from "node:child_process"
import { rm } from "node:fs/promises"
import { join } from "node:path"
import { findFreeAddresses } from "../../../bench/harness/host/freePorts.ts"
import { Machines } from "../../../tools/lib/machines.ts"
import * as faults from "../core/faults.ts"
import { integer, type ValuesOf } from "../core/options.ts"
import { makeSourceCommand, spawnCommand } from "../core/process.ts"
import type { Scenario } from "../core/run.ts"
import { type Faults, injectRandomFaults, makeRandomFaultOptions } from "../core/target.ts"
import { BankGroup, type BankReplica } from "./bankGroup.ts"

const REPLICAS = 3
const HOUR_MS = 3_600_000
/**
 * The duration of a partition. An isolated replica becomes unready after three seconds, and the
 * remaining time allows its readiness probe to report the change.
 */
const ISOLATION_MS = 6_000
/** The longest delay between the returns of two replicas after a disaster recovery. */
const REJOIN_DELAY_MS = 10_000
/** The number of operations that the survivor of a disaster has missed. */
const MISSED_OPERATIONS = 20

const restart = async (replica: BankReplica): Promise<void> => {
  await replica.kill()
  await replica.start()
}

/** Runs a `quorate-replicated` command on a replica's machine. */
const runCli = (group: BankGroup, { settings }: BankReplica, ...args: ReadonlyArray<string>) => {
  const command = [
    ...group.machines.getCommandPrefix(settings.id),
    ...makeSourceCommand("packages/quorate-replicated/src/cli/main.ts", ...args)
  ]
  return spawnCommand(group.run, command, { QUORATE_SECRET: settings.secret }).succeeded()
}

const FAULTS: Faults<BankGroup> = {
  kill: faults.kill,
  pause: faults.pause,
  partition: (group) => {
    const [victim, ...others] = group.shuffled()
    const pairs = others.flatMap((other) => [[victim, other] as const, [other, victim] as const])
    return group.partition(pairs, async () => {
      await group.run.sleep(ISOLATION_MS)
      if (victim.status.isReady)
        throw new Error(`${victim.name} is still ready after ${ISOLATION_MS} ms of isolation`)
    })
  },
  "partition-one-way": (group) => {
    const [from, to] = group.shuffled()
    return group.partition([[from, to!]], () => group.hold())
  },
  // Gives one replica a wrong clock. A new leader reads the replicas' clocks, so a second replica
  // is restarted to provoke an election while the wrong clock is in effect.
  "clock-skew": async (group) => {
    const [victim, other] = group.shuffled()
    await victim.kill()
    await victim.setClock(group.run.random.pick([-HOUR_MS, HOUR_MS, 24 * 365 * HOUR_MS]))
    await victim.start()
    await restart(other!)
    await group.waitForRecovery()
    await victim.setClock(0)
  },
  upgrade: async (group) => {
    group.upgrades++
    for (const replica of group.nodes) {
      await replica.kill("SIGTERM")
      replica.settings.version++
      await replica.start()
      await group.waitForReady(replica)
    }
    const [finalizer] = group.shuffled()
    const isFinalized = async () => (await finalizer.finalize()) === finalizer.settings.version
    await group.until("the upgrade to be finalized", isFinalized)
  },
  // Each replica loses its disk as soon as the previous replica reports that it is ready again.
  "lose-disks": async (group) => {
    const starts: Array<Promise<unknown>> = []
    for (const replica of group.shuffled()) {
      await replica.kill()
      await rm(replica.settings.dataDir, { recursive: true })
      starts.push(group.run.supervise(replica.start()))
      await group.until(`${replica.name} to become ready`, () => replica.status.isReady === true)
    }
    await Promise.all(starts)
  },
  // The survivor stops first and misses some operations. The other two replicas then appear to be
  // permanently lost, so the group is rebuilt from the survivor's older data. Finally, the two
  // replicas return, and must set their newer data aside instead of serving or deleting it.
  "disaster-recovery": async (group) => {
    const { run, observed } = group
    const [survivor, ...others] = group.shuffled()
    const before = new Set(observed.keys())
    await survivor.kill()
    await group.until("more operations", () => observed.size > before.size + MISSED_OPERATIONS)
    await Promise.all(others.map((other) => other.kill()))

    const { dataDir } = survivor.settings
    survivor.settings.dataDir = `${dataDir}+`
    await runCli(group, survivor, "recover", "--data-dir", dataDir, "--out", `${dataDir}+`)
    await survivor.start()
    const lost = await group.forgetLost(survivor, before)
    await group.hold()

    // Restart the two replicas one at a time. Together they are a majority of the old group, so
    // they could otherwise serve the old state until one of them reached the survivor.
    for (const other of others) {
      // A returning replica exits when it learns of the recovery, and rejoins at its next start.
      await Promise.race([other.start().catch(() => {}), run.sleep(REJOIN_DELAY_MS)])
    }
    await group.waitForRecovery()
    const hasLostData = ({ settings }: BankReplica) =>
      spawnSync("grep", ["-rqF", lost.at(-1)!, settings.dataDir]).status === 0
    if (lost.length > 0 && !others.some(hasLostData))
      throw new Error(`${lost.length} operations were deleted instead of quarantined`)
  }
}

/** Bootstraps the group with a wrong clock on one replica, which may become the first leader. */
const bootstrap = async (group: BankGroup, megabytes: number): Promise<void> => {
  const first = group.nodes[0]!
  await first.setClock(HOUR_MS)
  await Promise.all(group.nodes.map((replica) => replica.start()))
  await group.load(megabytes)
  await group.waitForRecovery()
  await first.setClock(0)
  await restart(first)
  await group.waitForRecovery()
}

/** Replaces the whole group with one that is restored from a backup. */
const backUpAndRestore = async (group: BankGroup): Promise<void> => {
  const first = group.nodes[0]!
  const [address, file] = [first.settings.nodes[0]!, join(group.run.dir, "bank.backup")]
  await runCli(group, first, "backup", address, file)
  for (const replica of group.nodes) {
    await replica.kill()
    replica.settings.dataDir += "-restored"
  }
  await runCli(group, first, "restore", file, "--out", first.settings.dataDir, "--address", address)
  await first.start()
  await group.settle()
}

const OPTIONS = {
  ...makeRandomFaultOptions(FAULTS),
  megabytes: integer("Size of the service's state, in megabytes", 0, [0, 900])
}

export const service: Scenario<ValuesOf<typeof OPTIONS>> = {
  summary: "Check that a replicated service neither loses nor repeats an operation",
  options: OPTIONS,
  run: async (run, options) => {
    const { clients, report } = run
    const machines = await Machines.open(REPLICAS)
    run.defer(() => machines.close())
    const probes = machines.canCut
      ? machines.addresses.map(() => "127.0.0.1:9464")
      : await findFreeAddresses(REPLICAS)
    const group = new BankGroup(run, machines, probes)
    run.defer(() => report.check("no operation was lost or repeated", group.anomalies))
    void run.supervise(group.monitorInvariants())

    clients.isWrite = ({ outcome }) => outcome.kind === "ok" && outcome.output === "done"
    clients.start(options.clients, (client, random) => group.makeStep(client, random))
    await bootstrap(group, options.megabytes)
    await injectRandomFaults(group, FAULTS, options)
    await clients.stop()
    await group.auditBalances()
    await backUpAndRestore(group)
    await group.auditBalances()
  }
}
