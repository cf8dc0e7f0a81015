/** Scripted membership changes of `quorate-replicated`, run on the deterministic simulator. */

import { assert, describe, it } from "vitest"
import type { NodeStatus } from "../../../../gen/quorate/v1/cluster_pb.ts"
import type { CallNode, Change } from "../../../../src/platform-node/cluster/service.ts"
import { replicated } from "../../src/index.ts"
import { removeMembers } from "../../src/internal/simulator.ts"
import { Cluster } from "../../src/simulation/cluster.ts"
import { withSimulatedGlobals } from "../../src/simulation/globals.ts"
import type { AnyService, SimReplica } from "../../src/simulation/replica.ts"
import { currentProcess, Scheduler } from "../../src/simulation/scheduler.ts"
import type { InternalStartOptions } from "../../src/startOptions.ts"
import { fetchGroup, sendStep, toChange } from "../support/cluster.ts"

/** A run lasts until the old epochs have ended, so a longer `epochLingerMs` costs time. */
const LINGER_MS = { short: 1_600, long: 4_000 }

const counter = (version: number): AnyService =>
  replicated({
    name: "counter",
    version,
    state: () => ({ count: 0 }),
    commands: { add: (state) => ++state.count }
  })
const CURRENT = counter(2)

/** Runs the script on three replicas, then checks that the intended members run a single epoch. */
const simulate = async (
  script: (cluster: Cluster) => Promise<void>,
  epochLingerMs = LINGER_MS.short
): Promise<string> => {
  const lines: Array<string> = []
  const scheduler = new Scheduler(1, (line) => lines.push(line))
  const cluster = new Cluster({
    scheduler,
    service: CURRENT,
    member: { limits: { epochLingerMs } },
    guard: (_, run) => run(),
    onStarted: () => {},
    findSuccessor: () => undefined
  })
  const add = ({ running }: SimReplica) =>
    running!.process.run(() => running!.node.commands["add"]!(undefined))
  const main = async (): Promise<void> => {
    for (const replica of cluster.members) cluster.unpark(replica)
    await cluster.ready()
    await add(cluster.members[0]!)
    await script(cluster)
    await cluster.waitUntilSettled()
    for (const [i, replica] of cluster.members.entries())
      assert.strictEqual(await add(replica), i + 2)
  }
  await withSimulatedGlobals(() => scheduler.run(main))
  const trace = lines.join("\n")
  assert.isUndefined(scheduler.failure, trace)
  return trace
}

const growToFive = async (cluster: Cluster): Promise<void> => {
  for (const replica of cluster.spares) await cluster.add(replica)
}

type Interceptor = (step: Change["step"], send: () => Promise<NodeStatus>) => Promise<NodeStatus>

/** Passes the replica's membership calls through `interceptor` from its next start. */
const intercept = (replica: SimReplica, interceptor: Interceptor): void => {
  const wrap =
    (call: CallNode): CallNode =>
    (address, change) =>
      interceptor(change?.step ?? { case: undefined }, () => call(address, change))
  replica.service = {
    ...CURRENT,
    start: ({ platform, ...options }: InternalStartOptions) => {
      const makeCaller = () => wrap(platform!.makeCaller(undefined))
      const internal = { platform: { ...platform!, makeCaller } }
      return CURRENT.start({ ...options, ...internal })
    }
  }
}

/** Suspends the callers of `pass` until the script calls `open`. */
const makeGate = () => {
  const reached = Promise.withResolvers<void>()
  const opened = Promise.withResolvers<void>()
  const pass = (): Promise<void> => {
    reached.resolve()
    return opened.promise
  }
  return { pass, reached: reached.promise, open: opened.resolve }
}

describe("an old epoch", () => {
  it("ends even if most of its members are gone and the rest restart", async () => {
    await simulate(async (cluster) => {
      const added = cluster.spares
      await growToFive(cluster)
      const [first, ...others] = cluster.members.slice(0, 3)
      await cluster.replaceDisk(first!)
      for (const replica of added) await cluster.remove(replica)
      for (const replica of others) {
        replica.cutPower()()
        await cluster.ready()
      }
    }, LINGER_MS.long)
  })

  it("is left by a member that missed the change, although it has lost its quorum", async () => {
    await simulate(async (cluster) => {
      await growToFive(cluster)
      await cluster.waitUntilSettled()
      const removed = cluster.members.slice(3)
      cluster.members = cluster.members.slice(0, 3)
      const [first, second, late] = cluster.members
      const startLate = late!.cutPower()
      for (const replica of removed) replica.mayFail = true
      const call = cluster.network.caller({ process: cluster.scheduler.driver, address: "admin" })
      const target = { call, addresses: [first!.address, second!.address] }
      const leaving = removed.map(({ address }) => address)
      await removeMembers(target, leaving, { timeoutMs: 60_000 })
      for (const replica of removed) cluster.park(replica, replica.cutPower())
      const startSecond = second!.cutPower()
      first!.kill()()
      startLate()
      await cluster.ready([first!, late!])
      startSecond()
      await cluster.ready()
    }, LINGER_MS.long)
  })
})

describe("a joining replica", () => {
  const abortedAfter = (ms: number): AnyService => ({
    ...CURRENT,
    start: (options) => {
      const controller = new AbortController()
      currentProcess()!.after(ms, () => controller.abort(new Error("the caller gave up")))
      return CURRENT.start({ ...options, signal: controller.signal })
    }
  })

  it.each([
    ["its version is too old", counter(1), /upgrade this replica/],
    ["it lacks the active version", counter(3), /set "previous" and "migrate"/],
    ["it is aborted", abortedAfter(200), /the caller gave up/]
  ])(
    "leaves no voter behind when %s, and joins once that is corrected",
    async (_, service, reason) => {
      const trace = await simulate(async (cluster) => {
        const replica = cluster.spares[0]!
        Object.assign(replica, { service, mayFail: true })
        cluster.unpark(replica)
        await cluster.eventually(
          () => "the start has not failed",
          () => replica.failures > 0
        )
        cluster.park(replica, replica.kill())
        await cluster.waitUntilSettled()
        replica.service = CURRENT
        await cluster.add(replica)
      })
      assert.match(trace, new RegExp(`withdrawing from the cluster .*${reason.source}`))
      assert.notInclude(trace, "failed to withdraw")
    }
  )

  it("wins over a rival that has died after its request", async () => {
    await simulate(async (cluster) => {
      const { scheduler, network } = cluster
      const [winner, rival] = cluster.spares
      const misled = cluster.members[2]!.address
      const call = network.caller({ process: scheduler.driver, address: rival!.address })
      const group = await fetchGroup(misled, call)
      const nodes = [...group.nodes, { id: 4, address: rival!.address }]
      await sendStep(
        cluster.members.map(({ address }) => address),
        toChange(group, nodes, 2),
        call
      )
      const heal = network.partition((from, to) => from === winner!.address && to === misled)
      await cluster.add(winner!)
      heal()
    })
  })

  it("joins although the first attempt of each request times out", async () => {
    await simulate(async (cluster) => {
      const replica = cluster.spares[0]!
      const delivered = new Set<string>()
      intercept(replica, async (step, send) => {
        if (step.case !== "change" || delivered.has(step.value)) return send()
        await send()
        delivered.add(step.value)
        throw new Error("timed out")
      })
      await cluster.add(replica)
    })
  })

  it("does not evict a rival that joins while its own request is in flight", async () => {
    await simulate(async (cluster) => {
      const [winner, late] = cluster.spares
      const inFlight = makeGate()
      intercept(late!, async (step, send) => {
        if (step.case === "change") await inFlight.pass()
        return send()
      })
      const second = cluster.add(late!)
      await inFlight.reached
      await cluster.add(winner!)
      inFlight.open()
      await second
    })
  })
})

describe("a replica that restarts with its old data", () => {
  it.each([
    ["while the other replicas are still in its epoch", false],
    ["after the other replicas have ended its epoch", true]
  ])("stays out if it was removed, %s", async (_, hasEnded) => {
    const trace = await simulate(
      async (cluster) => {
        const replica = cluster.spares[0]!
        await cluster.add(replica)
        const restart = replica.kill()
        const removed = cluster.remove(replica, { lingerMs: 30_000 })
        // biome-ignore lint/nursery/noJsRestrictedProperties: this sleep uses virtual time
        await (hasEnded ? cluster.waitUntilSettled() : cluster.scheduler.sleep(1_000))
        restart()
        await removed
      },
      hasEnded ? LINGER_MS.short : LINGER_MS.long
    )
    assert.match(trace, /is no longer a member of the cluster .*readmit/)
  })

  it("catches up if all other members were replaced meanwhile", async () => {
    const trace = await simulate(async (cluster) => {
      await growToFive(cluster)
      const [absent, ...others] = cluster.members
      const release = absent!.cutPower()
      for (const replica of others) await cluster.replaceDisk(replica)
      release()
      await cluster.ready()
    })
    assert.notInclude(trace, "quarantined")
  })
})
