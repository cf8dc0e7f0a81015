/**
 * The steps of a rolling upgrade, including an operator's mistakes: deploying the new version,
 * rolling it back, and finalizing it too early, too often, or with a fault in the middle. The
 * schedule mixes these steps with all other faults, and versionObserver.ts checks their effect.
 */

import { OutcomeUnknownError, RejectedError } from "../errors.ts"
import type { Prng } from "../internal/simulator.ts"
import type { Clients } from "./clients.ts"
import type { Cluster } from "./cluster.ts"
import type { AnyService, Release, SimReplica } from "./replica.ts"
import type { VersionObserver } from "./versionObserver.ts"

export interface UpgradeContext {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly versions: VersionObserver
  /** The versions before and after the upgrade. */
  readonly previous: AnyService
  readonly current: AnyService
  /** Belongs to this fault alone, so that dropping another fault does not change its choices. */
  readonly random: Prng
  /** Adds a line to the schedule that a failure prints. */
  readonly log: (line: string) => void
  /** Records that the run has covered a scenario, for the coverage report. */
  readonly reach: (situation: string) => void
}

const FINALIZE_RETRY_MS = 1_000
/** How long an interruption waits for a migration, which never begins if an attempt is rejected. */
const MIGRATION_WAIT_MS = 1_000

/** Returns all of the items or a random part of them, in random order. */
const drawSome = <Item>(random: Prng, items: ReadonlyArray<Item>): ReadonlyArray<Item> =>
  random.shuffled(items).slice(random.chance(500) ? 0 : random.below(items.length || 1))

const findMembers = ({ cluster }: UpgradeContext, service: AnyService) =>
  cluster.members.filter((replica) => replica.service === service)

/** Restarts the replicas with a version of the service, in turn or sometimes all at once. */
const deploy = async (
  context: UpgradeContext,
  replicas: ReadonlyArray<SimReplica>,
  service: AnyService
): Promise<void> => {
  const { cluster, clients, versions, previous, random, log, reach } = context
  const restart = async (replica: SimReplica): Promise<void> => {
    const { isFinal, mayBeFinal } = versions
    const isRollback = service === previous
    await clients.burst()
    log(`${replica.name} is ${isRollback ? "rolled back" : "upgraded"}`)
    const release = random.chance(700) ? await replica.stop() : replica.kill()
    replica.service = service
    release()
    // If the upgrade is final, the supervisor in replica.ts restarts it with the new version.
    await cluster.ready([replica])
    if (!isRollback) return reach("upgrade of a replica")
    if (replica.service !== previous) return reach("rollback, rejected after finalization")
    if (isFinal) cluster.scheduler.fail(`${replica.name} was rolled back after the finalization`)
    reach(mayBeFinal ? "rollback during an unresolved finalization" : "rollback of a replica")
  }
  for (const spare of cluster.spares) spare.service = service
  if (random.chance(200)) await Promise.all(replicas.map(restart))
  else
    for (const replica of replicas) {
      await restart(replica)
      const isLastButOne = service !== previous && findMembers(context, previous).length === 1
      if (isLastButOne) await finalizeAt(context, replica, { force: false, isTooEarly: true })
    }
  await cluster.eventually(
    () => `no command succeeds after deploying version ${service.program.version}`,
    () => clients.probe()
  )
}

/** Calls `finalizeUpgrade` at a replica, and returns the reason if the call fails. */
const finalizeAt = async (
  context: UpgradeContext,
  { name, running }: SimReplica,
  { force, isTooEarly }: { readonly force: boolean; readonly isTooEarly: boolean }
): Promise<string | undefined> => {
  const { cluster, versions, current, log, reach } = context
  if (running === undefined) return `${name} is not ready`
  const { process, node, exited } = running
  log(`${name} is asked to finalize the upgrade${force ? " by force" : ""}`)
  // An attempt that must be rejected is not recorded, so the run fails if it has any effect.
  const attempt = isTooEarly ? undefined : versions.beginAttempt()
  const { isFinal } = versions
  try {
    const active = await Promise.race([process.run(() => node.finalizeUpgrade({ force })), exited])
    if (active === undefined || !process.isAlive) reach("finalization, caller crashed")
    else if (active === current.program.version)
      reach(isFinal ? "finalization, repeated" : "finalization, succeeded")
    else if (running.service === current)
      cluster.scheduler.fail(`${name} has finalized, but version ${active} is active`)
    return undefined
  } catch (error) {
    if (error instanceof OutcomeUnknownError) reach("finalization, outcome unknown")
    else if (error instanceof RejectedError) {
      if (attempt !== undefined) attempt.isRejected = true
      const isMigration = error.message.startsWith("migration")
      reach(isMigration ? "finalization, migration failed" : "finalization, precondition failed")
    } else throw error
    cluster.scheduler.trace(`${name}: ${error.message}`)
    return error.message
  }
}

/** Injects a fault at a random point of a finalization, or right after the migration has run. */
const interrupt = async (context: UpgradeContext, caller: SimReplica): Promise<void> => {
  const { cluster, clients, versions, previous, random, log, reach } = context
  const { scheduler, members, network } = cluster
  const { migrations } = versions
  if (random.chance(400)) await scheduler.sleep(random.below(random.pick([20, 200])))
  else
    for (let ms = 0; ms < MIGRATION_WAIT_MS && versions.migrations === migrations; ms++)
      await scheduler.sleep(1)
  await scheduler.sleep(random.below(random.pick([1, 1, 10])))
  if (versions.migrations > migrations && !versions.isFinal) reach("fault during a migration")
  const victim = random.chance(600) ? caller : random.pick(members)
  const hold = async (line: string, releases: ReadonlyArray<Release>): Promise<void> => {
    log(`${line} during the finalization`)
    await clients.burst()
    await scheduler.sleep(random.below(random.pick([100, 4_000])))
    for (const release of releases) release()
  }
  const isCut = (from: string, to: string) => (from === victim.address) !== (to === victim.address)
  await random.pick([
    () => hold(`${victim.name} is killed`, [victim.kill()]),
    () => hold(`${victim.name} is partitioned`, [network.partition(isCut)]),
    () =>
      hold(
        "all replicas lose power",
        members.map((replica) => replica.cutPower())
      ),
    () => deploy(context, [victim], previous)
  ])()
}

export const UPGRADE_STEPS = {
  deploy: (context) =>
    deploy(
      context,
      drawSome(context.random, findMembers(context, context.previous)),
      context.current
    ),

  rollBack: async (context) => {
    const { cluster, versions, previous, current, random, reach } = context
    const replicas = drawSome(random, findMembers(context, current))
    const isWhole = replicas.length === cluster.members.length && !versions.isFinal
    await deploy(context, versions.isFinal ? replicas.slice(0, 1) : replicas, previous)
    if (isWhole && findMembers(context, current).length === 0) reach("rollback of every replica")
  },

  tryToFinalize: async (context) => {
    const { cluster, clients, versions, previous, current, random } = context
    // Most attempts follow a complete deployment, and the others leave old replicas behind.
    const old = random.shuffled(findMembers(context, previous))
    await deploy(context, old.slice(random.pick([0, 0, 0, 0, 1, old.length])), current)
    const force = random.chance(300)
    const left = findMembers(context, previous).length
    const isTooEarly = force ? 2 * left >= cluster.members.length : left > 0
    const callers = random.shuffled(cluster.members).slice(0, 1 + random.below(2))
    // A replica must be able to repeat a migration that may have been committed.
    versions.isMigrationBroken = !versions.mayBeFinal && random.chance(200)
    await clients.burst()
    await Promise.all([
      ...callers.map((replica) => finalizeAt(context, replica, { force, isTooEarly })),
      random.chance(700) && !isTooEarly && interrupt(context, callers[0]!)
    ])
    versions.isMigrationBroken = false
  },

  /** Follows the guide, and repeats the finalization until it has taken effect. */
  completeUpgrade: async (context) => {
    const { cluster, previous, current, random } = context
    await deploy(context, random.shuffled(findMembers(context, previous)), current)
    const isDone = ({ running }: SimReplica) => running?.node.version === current.program.version
    let reason: string | undefined
    await cluster.eventually(
      () => `the upgrade is not finalized (${reason})`,
      async () => {
        for (const replica of cluster.members) {
          if (isDone(replica)) continue
          const failure = await finalizeAt(context, replica, { force: false, isTooEarly: false })
          reason = failure ?? reason
          if (failure !== undefined) await cluster.scheduler.sleep(FINALIZE_RETRY_MS)
        }
        return cluster.members.every(isDone)
      }
    )
  }
} satisfies Record<string, (context: UpgradeContext) => Promise<void>>

export type UpgradeStep = keyof typeof UPGRADE_STEPS

/** Returns the steps of one upgrade in their order. Every upgrade is completed in the end. */
export const planUpgrade = (random: Prng, hasFaults: boolean): ReadonlyArray<UpgradeStep> => {
  const mix = ["deploy", "rollBack", "tryToFinalize"] as const
  const steps = Array.from({ length: random.below(3) }, () => random.pick(mix))
  const first = random.pick([["deploy", "rollBack"], ["deploy"], []] as const)
  return hasFaults ? [...first, "tryToFinalize", ...steps, "completeUpgrade"] : ["completeUpgrade"]
}
