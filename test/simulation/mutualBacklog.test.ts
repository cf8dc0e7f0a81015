/** Partitions a group until both halves have a large backlog for each other, and then heals it. */
import { describe, expect, it } from "vitest"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import {
  diffTraffic,
  sumTrafficByKind,
  type Traffic
} from "../../src/testing/simulator/network/traffic.ts"
import { BRACHA, type Group, runWatched } from "./instrumentedRun.ts"

const [PARTED_MS, HEALED_MS] = [1_500, 5_000]
const LOAD = {
  clients: 16,
  callsPerClient: 60,
  behavior: { ...BRACHA.behavior, gapMsMax: 60, openMax: 60 },
  scriptMs: HEALED_MS
} as const
const NODES_BELOW = 1_000

/** @param clientsToo Also partitions the clients, so that votes arrive before their requests. */
const runPartitioned = (group: Group, limits: Partial<Limits>, clientsToo: boolean) => {
  let [before, backlog]: [ReadonlyArray<Traffic>, number] = [[], 0]
  let [sentBefore, sentAfter] = [0, 0]
  const result = runWatched(
    { ...group, ...LOAD, seed: 2, limits: { ...LIMITS, ...limits } },
    ({ world, nodes, clients }) => {
      const { time, network } = world
      const ends = [...nodes.map(({ node }) => node), ...clients.map(({ endpoint }) => endpoint)]
      time.after(PARTED_MS, () => {
        for (const a of ends) {
          for (const b of ends) {
            const apart = a < b && (a - b) % 2 !== 0 && (clientsToo || b < NODES_BELOW)
            if (apart) network.cut(a, b, HEALED_MS - PARTED_MS)
          }
        }
      })
      time.after(HEALED_MS - 1, () => {
        before = network.traffic()
        sentBefore = sent()
        backlog = nodes.reduce((sum, { running }) => sum + running!.engine.status.size().sent!, 0)
      })
      const sent = (): number =>
        nodes.reduce((sum, { running }) => {
          const first = running!.engine.checkpoint().entries[0]
          return sum + (first?.kind === "checkpoint" ? first.lastSent : 0)
        }, 0)
      const sample = (): void => {
        sentAfter = sent() - sentBefore
        time.after(100, sample)
      }
      time.after(HEALED_MS, sample)
    }
  )
  const after = diffTraffic(before, result.run.traffic).filter(
    ({ from, to }) => from < NODES_BELOW && to < NODES_BELOW
  )
  return { ...result, backlog, sentAfter, after: sumTrafficByKind(after) }
}

describe.each<[string, Group, Partial<Limits>, boolean]>([
  ["reliable broadcast", BRACHA, {}, false],
  ["reliable broadcast and its clients", BRACHA, { earlyVotesMax: 64, windowCalls: 64 }, true]
])("mutual backlog: a partition of %s with a full backlog", (name, group, limits, clientsToo) => {
  it("heals without a deadlock or a retransmission storm", () => {
    const { run, after, backlog, sentAfter } = runPartitioned(group, limits, clientsToo)
    expect(run.failure).toBeUndefined()
    const { calls } = run.checkers
    expect(calls.every((call) => call.result?.ok)).toBe(true)
    expect(calls.length).toBe(LOAD.clients * LOAD.callsPerClient)
    expect(backlog).toBeGreaterThan(1_000)
    const { phase, ...others } = after
    const control = Object.values(others).reduce((sum, { messages }) => sum + messages, 0)
    console.log(
      `${name}: a backlog of ${backlog} messages, ${sentAfter} sent after; ` +
        `${phase!.messages} phase messages went over links, beside ${control} other messages`
    )
    // Without duplicates, the backlog goes to two peers, and each later message goes to three.
    const owed = 2 * backlog + 3 * sentAfter
    expect(phase!.messages).toBeLessThan(owed * (clientsToo ? 2 : 1))
    expect(control).toBeLessThan(phase!.messages / 10)
    expect(run.virtualMs).toBeLessThan(HEALED_MS + 20_000)
  })
})
