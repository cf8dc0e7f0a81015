/** P13: The same seed produces the same run, byte for byte. */
import { Clock, Effect, Random } from "effect"
import { describe, expect, it } from "vitest"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../../src/testing/internal.ts"
import { makeProtocol } from "../../support/stepped/jsonProtocol.ts"

/** A protocol in which each node replies with its clock and a random number. */
const dice = makeProtocol("dice", {
  roll: [
    "quorum",
    ({ reply }) =>
      Effect.map(Effect.all([Clock.currentTimeMillis, Random.next]), (rolled) => reply({ rolled }))
  ]
})

const common = {
  faults: "all",
  crash: true,
  guarantees: { totality: true, quorums: true }
} as const
const GROUPS: ReadonlyArray<readonly [string, Omit<SimulateOptions, "seed">]> = [
  [
    "reliable broadcast",
    {
      ...common,
      spec: Bracha.spec,
      nodes: 4,
      byzantine: 1,
      model: "byzantine",
      choices: encodeCalls(Bracha.spec, { broadcast: [{ text: "a" }, { text: "b" }] })
    }
  ],
  [
    "paxos",
    {
      ...common,
      spec: ReplicatedStore.spec,
      nodes: 3,
      byzantine: 0,
      model: "crash",
      choices: encodeCalls(ReplicatedStore.spec, {
        submit: [encodeCommand(put("k", "v"))]
      })
    }
  ],
  [
    "handlers that return Effects",
    {
      ...common,
      spec: dice,
      nodes: 3,
      byzantine: 0,
      model: "crash",
      choices: encodeCalls(dice, { roll: [{}] })
    }
  ]
]

describe("P13: determinism", () => {
  it.each(GROUPS)("%s: produces identical runs only for the same seed", (_, options) => {
    const hashes = new Set<string>()
    for (let seed = 1; seed <= 4; seed++) {
      const [first, second] = [simulate({ ...options, seed }), simulate({ ...options, seed })]
      expect(second.hash).toBe(first.hash)
      expect([second.steps, second.virtualMs]).toEqual([first.steps, first.virtualMs])
      hashes.add(first.hash)
    }
    expect(hashes.size).toBe(4)
  })

  it.each(GROUPS)("%s: is unaffected by earlier runs", (_, options) => {
    const alone = simulate({ ...options, seed: 5 }).hash
    for (const seed of [7, 3, 11]) simulate({ ...options, seed })
    expect(simulate({ ...options, seed: 5 }).hash).toBe(alone)
  })
})
