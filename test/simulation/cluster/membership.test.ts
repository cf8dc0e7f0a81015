// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
/** Scripted membership changes, run on the cluster simulator. */
import { assert, describe, it } from "vitest"
import type { NodeStatus } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../../src/group/Group.ts"
import { removeMembers } from "../../../src/platform-node/cluster/operator.ts"
import type { Change } from "../../../src/platform-node/cluster/service.ts"
import { generateKey } from "../../../src/platform-node/keys/nodeKeys.ts"
import type { SimCluster } from "../../sim/cluster/cluster.ts"
import type { SimReplica } from "../../sim/cluster/replica.ts"
import { LINGER_MS, runScript } from "./script.ts"

const growToFive = async (cluster: SimCluster): Promise<void> => {
  for (const replica of cluster.spares) await cluster.add(replica)
}

type Interceptor = (step: Change["step"], send: () => Promise<NodeStatus>) => Promise<NodeStatus>

/** Passes the replica's membership calls through `interceptor` from its next start. */
const intercept = (replica: SimReplica, interceptor: Interceptor): void => {
  replica.decorateCaller = (call) => (address, change) =>
    interceptor(change?.step ?? { case: undefined }, () => call(address, change))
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
    await runScript(
      async ({ cluster }) => {
        const added = cluster.spares
        await growToFive(cluster)
        const [first, ...others] = cluster.members.slice(0, 3)
        await cluster.replaceDisk(first!)
        for (const replica of added) await cluster.remove(replica)
        for (const replica of others) {
          replica.cutPower()()
          await cluster.ready()
        }
      },
      { epochLingerMs: LINGER_MS.long }
    )
  })

  it("is left by a member that missed the change, although it has lost its quorum", async () => {
    await runScript(
      async ({ cluster }) => {
        await growToFive(cluster)
        await cluster.waitUntilSettled()
        const removed = cluster.members.slice(3)
        cluster.members = cluster.members.slice(0, 3)
        const [first, second, late] = cluster.members
        const startLate = late!.cutPower()
        for (const replica of removed) replica.mayFail = true
        const leaving = removed.map(({ address }) => address)
        await removeMembers(cluster.toEndpoints([first!, second!]), leaving, { timeoutMs: 60_000 })
        for (const replica of removed) cluster.park(replica, replica.cutPower())
        const startSecond = second!.cutPower()
        first!.kill()()
        startLate()
        await cluster.ready([first!, late!])
        startSecond()
        await cluster.ready()
      },
      { epochLingerMs: LINGER_MS.long }
    )
  })
})

describe("a joining replica", () => {
  /** Shuts the replica down as soon as a member has received its request to join. */
  const abortJoin = async (cluster: SimCluster, replica: SimReplica): Promise<void> => {
    const requested = Promise.withResolvers<void>()
    intercept(replica, (step, send) =>
      step.case === "change" ? send().finally(requested.resolve) : send()
    )
    cluster.unpark(replica)
    await requested.promise
    cluster.park(replica, await replica.stop())
  }
  const failJoin = (cluster: SimCluster, replica: SimReplica) => cluster.failJoin(replica)

  it.each([
    ["its disk is full", failJoin, /no space left on device/],
    ["it is shut down", abortJoin, /aborted/]
  ])("leaves no voter behind when %s, and joins at its next start", async (_, fail, reason) => {
    const trace = await runScript(async ({ cluster }) => {
      const replica = cluster.spares[0]!
      await fail(cluster, replica)
      await cluster.waitUntilSettled()
      await cluster.add(replica)
    })
    assert.match(trace, new RegExp(`withdrawing from the cluster .*${reason.source}`))
    assert.notInclude(trace, "failed to withdraw")
  })

  it("wins over a rival that has died after its request", async () => {
    await runScript(async ({ cluster }) => {
      const [winner, rival] = cluster.spares
      const misled = cluster.members[2]!.address
      const { call, addresses } = cluster.toEndpoints(cluster.members)
      const status = await call(misled)
      const group: GroupConfig = JSON.parse(status.epoch!.group)
      const nodes = [
        ...group.nodes,
        { id: 4, address: rival!.address, key: generateKey().publicKey }
      ]
      const step = { case: "change", value: JSON.stringify({ ...group, nodes, epoch: 2 }) } as const
      await Promise.all(
        addresses.map((address) => call(address, { cluster: status.cluster, step }))
      )
      const heal = cluster.network.partition(
        (from, to) => from === winner!.address && to === misled
      )
      await cluster.add(winner!)
      heal()
    })
  })

  it("joins although the first attempt of each request times out", async () => {
    await runScript(async ({ cluster }) => {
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
    await runScript(async ({ cluster }) => {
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
    const trace = await runScript(
      async ({ cluster }) => {
        const replica = cluster.spares[0]!
        await cluster.add(replica)
        const restart = replica.kill()
        const removed = cluster.remove(replica, { lingerMs: 30_000 })
        await (hasEnded ? cluster.waitUntilSettled() : cluster.scheduler.sleep(1_000))
        restart()
        await removed
      },
      { epochLingerMs: hasEnded ? LINGER_MS.short : LINGER_MS.long }
    )
    assert.match(trace, /is no longer a member of the cluster .*readmit/)
  })

  it("catches up if all other members were replaced meanwhile", async () => {
    const trace = await runScript(async ({ cluster }) => {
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
