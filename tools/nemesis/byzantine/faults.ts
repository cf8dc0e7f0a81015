/**
 * The faults of a Byzantine group. Each fault stays within the group's failure assumptions and
 * lasts until the clients have made progress, so that its end cannot hide a stall.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { Prng } from "../../../src/base/prng.ts"
import type { Replica } from "../replica.ts"
import type { Cluster } from "./cluster.ts"

/** Describes how to measure the pause that a fault caused. */
export interface InjectedFault {
  /** Distinguishes the variants of a fault in the report. */
  readonly variant?: string
  /** The time from which progress was possible. Default: the start of the fault. */
  readonly availableMs?: number
  /** The learners that had a quorum during the fault. Default: all learners. */
  readonly learners?: ReadonlyArray<string>
}
type Fault = (cluster: Cluster, random: Prng) => Promise<InjectedFault>

/** This fault applies only to a group whose learners need different acceptors. */
export const OTHER_LEARNERS_DOWN = "other learners down"

const HOLD_MS_MAX = 4_000
const DELAY_MS_MAX = 900
/** Link delays are redrawn this many times per fault. */
const DELAY_CHANGES = 8

const holdFault = async (cluster: Cluster, random: Prng): Promise<void> => {
  await cluster.progress()
  await sleep(random.below(HOLD_MS_MAX))
}

const crash = async (cluster: Cluster, replica: Replica, random: Prng): Promise<InjectedFault> => {
  await replica.kill()
  await holdFault(cluster, random)
  await replica.start()
  return {}
}

/** Prefers the leader, because a faulty follower rarely interrupts the clients. */
const pickVictim = async (cluster: Cluster, candidates: ReadonlyArray<Replica>, random: Prng) =>
  (random.chance(750) ? await cluster.leader() : undefined) ?? random.pick(candidates)

export const BYZANTINE_FAULTS: { readonly [name: string]: Fault } = {
  killed: (cluster, random) => crash(cluster, random.pick(cluster.mayCrash), random),
  "killed as leader": async (cluster, random) =>
    crash(cluster, (await cluster.leader()) ?? random.pick(cluster.mayCrash), random),
  paused: async (cluster, random) => {
    const replica = await pickVictim(cluster, cluster.mayCrash, random)
    replica.signal("SIGSTOP")
    await holdFault(cluster, random)
    replica.signal("SIGCONT")
    return {}
  },
  "all restarted": async ({ replicas }) => {
    await Promise.all(replicas.map((replica) => replica.kill()))
    await Promise.all(replicas.map((replica) => replica.start()))
    return { availableMs: performance.now() }
  },
  "links delayed": async (cluster, random) => {
    const ids = cluster.replicas.map(({ id }) => id)
    const setDelays = (delayMs: () => number): void => {
      for (const from of ids) for (const to of ids) cluster.network.delay(from, to, delayMs())
    }
    for (let change = 0; change < DELAY_CHANGES; change++) {
      setDelays(() => (random.chance(300) ? random.below(DELAY_MS_MAX) : 0))
      await sleep(random.below(2 * DELAY_MS_MAX))
    }
    await cluster.progress()
    setDelays(() => 0)
    return {}
  },
  attacking: async (cluster, random) => {
    const replica = await pickVictim(cluster, cluster.mayBeByzantine, random)
    const attack = cluster.nextAttack()
    // Without pending requests there is no view change, so a leader returns as a Byzantine leader.
    await cluster.whileIdle(async () => {
      await replica.kill()
      await cluster.startAttacker(replica, attack)
    })
    const availableMs = performance.now()
    await sleep(HOLD_MS_MAX)
    await holdFault(cluster, random)
    await replica.kill()
    await replica.start()
    return { variant: attack, availableMs }
  },
  [OTHER_LEARNERS_DOWN]: async (cluster, random) => {
    const learner = random.pick(cluster.independentLearners)
    const others = cluster.notNeededBy(learner)
    await Promise.all(others.map((replica) => replica.kill()))
    await cluster.progress([learner])
    await sleep(2 * HOLD_MS_MAX)
    await cluster.progress([learner])
    await Promise.all(others.map((replica) => replica.start()))
    return { learners: [learner] }
  }
}
