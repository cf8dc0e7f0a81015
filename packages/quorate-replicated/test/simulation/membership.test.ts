/** Scripted membership changes of `quorate-replicated`, run on the deterministic simulator. */
import { assert, describe, it } from "vitest"
import { mergeEpochs } from "../../../../apps/membership.ts"
import type { ChangeRequest, ChangeResponse } from "../../../../gen/paxos/v1/members_pb.ts"
import type { ControlPlane } from "../../src/cluster/controlPlane.ts"
import { broadcastStep, JOIN_JITTER_MS_MAX, makeNextGroup } from "../../src/cluster/identity.ts"
import { replicated } from "../../src/index.ts"
import { Cluster } from "../../src/simulation/cluster.ts"
import { withSimulatedGlobals } from "../../src/simulation/globals.ts"
import type { AnyService, SimReplica } from "../../src/simulation/replica.ts"
import { currentProcess, Scheduler } from "../../src/simulation/scheduler.ts"
import type { InternalStartOptions } from "../../src/startOptions.ts"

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

type Interceptor = (
  step: ChangeRequest["step"],
  send: () => Promise<ChangeResponse>
) => Promise<ChangeResponse>

/** Passes the replica's membership calls through `interceptor` from its next start. */
const intercept = (replica: SimReplica, interceptor: Interceptor): void => {
  const wrap = (control: ControlPlane): ControlPlane => ({
    ...control,
    changeMembers: (address, step) => interceptor(step, () => control.changeMembers(address, step))
  })
  replica.service = {
    ...CURRENT,
    start: ({ platform, ...options }: InternalStartOptions) => {
      const controlPlane = () => wrap(platform!.controlPlane(undefined))
      const internal = { platform: { ...platform!, controlPlane } }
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
  ])("leaves no voter behind when %s", async (_, service, reason) => {
    const trace = await simulate(async (cluster) => {
      const replica = cluster.spares[0]!
      Object.assign(replica, { service, mayFail: true })
      cluster.unpark(replica)
      await cluster.eventually(
        () => "the start has not failed",
        () => replica.failures > 0
      )
      cluster.park(replica, replica.kill())
    })
    assert.match(trace, new RegExp(`withdrawing from the group .*${reason.source}`))
    assert.notInclude(trace, "failed to withdraw")
  })

  it("wins over a rival that announced the same epoch number to a minority", async () => {
    await simulate(async (cluster) => {
      const { scheduler, network } = cluster
      const [winner, rival] = cluster.spares
      const misled = cluster.members[2]!.address
      const control = network.controlPlane({ process: scheduler.driver, address: rival!.address })
      const { group } = mergeEpochs(await broadcastStep([misled], { case: undefined }, control))[0]!
      const next = makeNextGroup(group, [...group.nodes, { id: 4, address: rival!.address }], 2)
      await broadcastStep([misled], { case: "announce", value: JSON.stringify(next) }, control)
      const heal = network.partition((from, to) => from === winner!.address && to === misled)
      await cluster.add(winner!)
      heal()
    })
  })

  it("joins although the first attempt of each announcement times out", async () => {
    await simulate(async (cluster) => {
      const replica = cluster.spares[0]!
      const delivered = new Set<string>()
      intercept(replica, async (step, send) => {
        if (step.case !== "announce" || delivered.has(step.value)) return send()
        await send()
        delivered.add(step.value)
        throw new Error("timed out")
      })
      await cluster.add(replica)
    })
  })

  it("does not preempt a slow rival that connects during the backoff", async () => {
    await simulate(async (cluster) => {
      const [slow, eager] = cluster.spares
      const [announced, activation] = [makeGate(), makeGate()]
      intercept(slow!, async (step, send) => {
        if (step.case === "activate") await activation.pass()
        const response = await send()
        if (step.case === "announce") await announced.pass()
        return response
      })
      const polled = Promise.withResolvers<void>()
      let hasAnnounced = false
      intercept(eager!, async (step, send) => {
        hasAnnounced ||= step.case === "announce"
        const response = await send()
        polled.resolve()
        return response
      })

      const first = cluster.add(slow!)
      await announced.reached
      const second = cluster.add(eager!)
      await polled.promise
      announced.open()
      // biome-ignore lint/nursery/noJsRestrictedProperties: this sleep uses virtual time
      await cluster.scheduler.sleep(JOIN_JITTER_MS_MAX + 1_000)
      assert.isFalse(hasAnnounced)
      activation.open()
      await Promise.all([first, second])
    })
  })

  it("does not evict a rival that joins while its own announcement is in flight", async () => {
    await simulate(async (cluster) => {
      const [winner, late] = cluster.spares
      const [announced, inFlight] = [makeGate(), makeGate()]
      intercept(winner!, async (step, send) => {
        const response = await send()
        if (step.case === "announce") await announced.pass()
        return response
      })
      intercept(late!, async (step, send) => {
        if (step.case === "announce") await inFlight.pass()
        return send()
      })

      const first = cluster.add(winner!)
      await announced.reached
      const second = cluster.add(late!)
      await inFlight.reached
      announced.open()
      await first
      inFlight.open()
      await second
    })
  })
})

describe("a replica that restarts with its old data", () => {
  it.each([
    ["while the other replicas are still in its epoch", false],
    ["after the other replicas have ended its epoch", true]
  ])("rejoins at once if it was removed, %s", async (_, hasEnded) => {
    await simulate(
      async (cluster) => {
        const replica = cluster.spares[0]!
        await cluster.add(replica)
        await cluster.remove(replica)
        if (hasEnded) await cluster.waitUntilSettled()
        const startMs = cluster.scheduler.nowMs
        await cluster.add(replica)
        assert.isBelow(cluster.scheduler.nowMs - startMs, LINGER_MS.long)
      },
      hasEnded ? LINGER_MS.short : LINGER_MS.long
    )
  })

  it("rejoins and keeps its data if all other members were replaced meanwhile", async () => {
    const trace = await simulate(async (cluster) => {
      await growToFive(cluster)
      const [absent, ...others] = cluster.members
      const release = absent!.cutPower()
      for (const replica of others) await cluster.replaceDisk(replica)
      release()
      await cluster.ready()
    })
    assert.include(trace, "replica data quarantined: every other member was replaced")
  })
})
