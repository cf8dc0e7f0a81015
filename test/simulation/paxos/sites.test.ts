/** Tests Paxos leader election over an emulated WAN. */
import { expect, it } from "vitest"
import { isLeader } from "../../../apps/paxos/state.ts"
import world from "../../../bench/world.json" with { type: "json" }
import { Prng } from "../../../src/base/prng.ts"
import { encodeCalls, type ScriptContext, simulate } from "../../../src/testing/internal.ts"
import { PROTOCOLS, RUNS } from "../../sim/protocols.ts"
import { scaleSeeds } from "../../support/seeds.ts"

const { calls, ...paxos } = PROTOCOLS["paxos"]!
const START_MS_MAX = 2_000

/** Starts the nodes at random times, and returns the ballots that had a leader within a minute. */
const collectLeaders = (
  seed: number,
  roundTripMs: typeof world.roundTripMs
): ReadonlySet<number> => {
  const random = new Prng(seed)
  const ballots = new Set<number>()
  const script = ({ world: { time }, nodes }: ScriptContext): void => {
    const look = (): void => {
      for (const { running } of nodes) {
        const { handlers } = running?.engine.state ?? { handlers: { protocols: new Map() } }
        for (const { state } of handlers.protocols.values())
          if (isLeader(state)) ballots.add(state.leading)
      }
      time.after(20, look)
    }
    time.after(100, () => {
      for (const node of nodes) {
        node.crash()
        time.after(random.below(START_MS_MAX), () => node.boot())
      }
      look()
    })
  }
  const choices = encodeCalls(paxos.spec, calls)
  const options = {
    ...paxos,
    nodes: 5,
    byzantine: 0,
    crash: true,
    faults: "none",
    choices
  } as const
  const sites = { ...world, roundTripMs }
  const run = simulate({ ...options, seed, sites, script, scriptMs: 60_000 })
  expect(run.failure).toBeUndefined()
  return ballots
}

it("Paxos keeps its first leader across worldwide sites", () => {
  for (let seed = 1; seed <= scaleSeeds(8); seed++)
    expect(collectLeaders(seed, world.roundTripMs).size).toBe(1)
})

it("Paxos settles on a leader within two ballots when WAN delays are tripled", () => {
  const slow = world.roundTripMs.map((row) => row.map((ms) => 3 * ms))
  for (let seed = 1; seed <= scaleSeeds(4); seed++)
    expect(collectLeaders(seed, slow).size).toBeLessThanOrEqual(2)
})

it.each(["paxos", "hotstuff"])(
  "%s decides although a round trip takes several timeouts",
  (name) => {
    const { calls, ...entry } = RUNS[name]!
    const { failure, completed } = simulate({
      ...entry,
      programs: [],
      choices: encodeCalls(entry.spec, calls),
      faults: "none",
      crash: false,
      byzantine: 0,
      clients: 1,
      callsPerClient: 1,
      sites: { names: ["far"], roundTripMs: [[3_000]] },
      scriptMs: 120_000,
      seed: 1
    })
    expect([failure, completed]).toEqual([undefined, 1])
  }
)
