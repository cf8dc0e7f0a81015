/** Simulates a member whose links have a higher latency than those of its peers. */
import { describe, expect, it } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import type { ScriptContext } from "../../src/testing/internal.ts"
import type { SimNetwork } from "../../src/testing/simulator/network/simNetwork.ts"
import {
  BRACHA,
  type Group,
  meanLatencyMs,
  PAXOS,
  runWatched,
  type WatchedRun
} from "./instrumentedRun.ts"

const WINDOW = 8
const LOAD = {
  clients: 3,
  callsPerClient: 200,
  behavior: { ...BRACHA.behavior, gapMsMax: 12, openMax: 4 },
  limits: { ...LIMITS, windowCalls: WINDOW, clientSessionsMax: 1 }
} as const

/** Runs the workload with `ms` of extra delay on all messages to and from the last node. */
const slowBy = (ms: number, group: Group): WatchedRun =>
  runWatched({ ...group, ...LOAD, seed: 2 }, ({ world, nodes }: ScriptContext) => {
    const { network, time } = world
    // A long random delay could let a client get a full window ahead of another node.
    Object.assign((network as SimNetwork).timing, { delayMsMax: 10, slowPerMille: 0 })
    for (const node of nodes) node.limitDiskLatency(10)
    const send = network.send.bind(network)
    const slow = nodes.at(-1)!.node
    network.send = (from, to, bytes, kind) => {
      if (ms === 0 || (from !== slow && to !== slow)) return send(from, to, bytes, kind)
      time.after(ms, () => send(from, to, bytes, kind))
      return network.isUp(from, to)
    }
  })

const END_MS = 60_000

describe.each([
  ["reliable broadcast", BRACHA],
  ["paxos", PAXOS]
])("a member of %s with 60 ms of extra latency", (_, group) => {
  it("misses no messages and does not determine the group's latency", () => {
    const even = slowBy(0, group)
    const slow = slowBy(60, group)
    for (const { run } of [even, slow]) {
      expect(run.failure).toBeUndefined()
      expect(run.checkers.calls.every((call) => call.result?.ok)).toBe(true)
    }
    for (const seen of slow.events.values()) {
      expect(seen).toMatchObject({ truncated: 0, installed: 0, lost: 0 })
    }
    const [baselineMs, withSlowMemberMs] = [
      meanLatencyMs(even.run, 0, END_MS),
      meanLatencyMs(slow.run, 0, END_MS)
    ]
    // Latency rises somewhat, because a quorum without the slow member needs all other members.
    expect(withSlowMemberMs).toBeLessThan(1.6 * baselineMs)
  })
})
