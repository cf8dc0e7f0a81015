/** Replays seeds that once failed. Each entry describes the bug that its seed exposed. */
import { expect, it } from "vitest"
import { encodeCalls, simulate } from "#internal/testing"
import { RUNS } from "../../tools/sim/protocols.ts"
import { runSeeds } from "../../tools/sim/seeds.ts"

it.each([
  ["changing-members", 2_000_058, "a restart lost an epoch after a later epoch had ended first"],
  ["changing-members", 2_000_083, "a checkpoint hid what peers had received from the node"],
  ["changing-members", 2_000_383, "the checkers expected delivery to nodes whose epoch had ended"],
  ["changing-members", 2_000_446, "a restarted node waited for members whose epoch had ended"],
  ["pbft-members", 6_032, "a lagging node had no capacity for the slots of later views"],
  ["pbft-members", 8_068, "restarted members stopped serving a snapshot that peers needed"],
  ["hetpaxos-members", 8_012, "a node rejected every leader's timestamp after a clock jump"],
  ["tendermint", 880_000_177, "a node left a round without voting, which stalled its peers"]
])("%s passes regression seed %i: %s", (name, seed) => {
  const { spec, model, guarantees, nodes, epochs = 1, calls, limits = {} } = RUNS[name]!
  const choices = encodeCalls(spec, calls)
  // The seeds were found in runs without long link delays or early timers.
  const kinds = { delay: false, earlyTimers: false }
  const faults = { byzantine: 1, faults: kinds, crash: true, limits } as const
  const run = simulate({ spec, model, guarantees, nodes, epochs, seed, choices, ...faults })
  expect(run.failure).toBeUndefined()
})

it.each([
  ["pbft", 75_021_877, "a new primary proposed timestamps from its wrong clock"],
  ["pbft-members", 75_061_411, "a departing member with a dominant weight never closed its epoch"]
])("%s passes regression seed %i with all faults: %s", async (protocol, first) => {
  const { failures } = await runSeeds({
    protocol,
    nodes: 4,
    first,
    count: 1,
    faults: "all",
    network: "envelopes",
    drop: new Set(),
    shrink: false,
    trace: false,
    record: false
  })
  expect(failures).toEqual([])
})
