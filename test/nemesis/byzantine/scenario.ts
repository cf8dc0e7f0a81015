/**
 * Runs PBFT or Heterogeneous Paxos under faults that stay within the group's failure assumptions.
 * The run fails if the history has an anomaly, if a node exits by itself, or if the clients of any
 * learner stall. A learner is a party with its own quorums, which only Heterogeneous Paxos has.
 */
import { tolerateFailure } from "../core/clients.ts"
import * as faults from "../core/faults.ts"
import { integer, type ValuesOf } from "../core/options.ts"
import type { Scenario } from "../core/run.ts"
import {
  type Faults,
  HOLD_MS_MAX,
  injectRandomFaults,
  makeRandomFaultOptions
} from "../core/target.ts"
import { Cluster, KILL_OTHER_LEARNERS } from "./cluster.ts"
import { HETPAXOS, PBFT, type Protocol } from "./protocols.ts"

const FAULTS: Faults<Cluster> = {
  kill: faults.kill,
  "kill-leader": faults.killLeader,
  pause: faults.pause,
  "restart-all": faults.restartAll,
  "delay-links": faults.delayLinks,
  attack: async (cluster) => {
    const { run } = cluster
    const node = await cluster.pickLikelyLeader(cluster.mayBeByzantine)
    // Restart the node while the clients are idle. Backups suspect a leader only if requests are
    // pending, so a node that was the leader is still the leader when it returns as an attacker.
    const variant = await run.clients.whileIdle(async () => {
      await node.kill()
      return cluster.startAttacker(node)
    })
    const availableMs = performance.now()
    await run.sleep(HOLD_MS_MAX)
    await cluster.hold()
    await node.kill()
    await node.start()
    return { variant, availableMs }
  },
  [KILL_OTHER_LEARNERS]: async (cluster) => {
    const { run } = cluster
    const learner = run.random.pick(cluster.independentLearners)
    const others = cluster.notNeededBy(learner)
    await Promise.all(others.map((node) => node.kill()))
    await run.clients.waitForProgress([learner])
    await run.sleep(2 * HOLD_MS_MAX)
    await run.clients.waitForProgress([learner])
    await Promise.all(others.map((node) => node.start()))
    return { learners: [learner] }
  }
}

const OPTIONS = {
  ...makeRandomFaultOptions(FAULTS),
  nodes: integer("Replace the default group with N nodes that have equal roles", undefined, [4, 16])
}

const makeScenario = (name: string, protocol: Protocol): Scenario<ValuesOf<typeof OPTIONS>> => ({
  summary: `Check safety and liveness of ${name} under crashes, delays and attacks`,
  options: OPTIONS,
  run: async (run, options) => {
    const { clients, report } = run
    // The history is checked even after a stall, because a safety violation may be its cause.
    run.defer(() => report.check("safety", [protocol.findAnomaly(clients.history.operations)]))
    const config = protocol.group(options.nodes)
    if (config.learners) clients.learners = Object.keys(config.learners)
    const cluster = await Cluster.start(run, protocol, config)

    const workload = protocol.workload()
    clients.start(Math.max(options.clients, clients.learners.length), (client, random) => {
      const session = cluster.connect(client)
      return (sequence) => session(tolerateFailure(workload.next(random, `${client}.${sequence}`)))
    })
    await clients.waitForProgress()
    await injectRandomFaults(cluster, FAULTS, options)
    await clients.stop()
    for (const session of cluster.sessions.slice(0, clients.learners.length))
      await session(workload.readBack)
  }
})

export const pbft = makeScenario("PBFT", PBFT)
export const hetpaxos = makeScenario("Heterogeneous Paxos", HETPAXOS)
