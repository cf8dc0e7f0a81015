/** Tests threshold-signed phases in the simulator, the model checker and `Simulation.measure`. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker, Simulation } from "quorate/testing"
import { toHex } from "../../src/base/bytes.ts"
import { Coin, CoinNode } from "../support/protocols/coinProtocol.ts"

const calls = { flip: [{ text: "a" }] }

it.effect.each([
  { name: "Byzantine nodes and restarts", byzantine: 1, runs: 8 },
  { name: "membership changes", epochs: 2, runs: 2 }
])("all nodes derive the same coin despite $name", ({ name: _, ...options }) =>
  Effect.gen(function* () {
    const bits = new Set<number>()
    yield* Simulation.check(CoinNode, { nodes: 4, durable: true, calls, ...options }, (run) => {
      for (const { message } of run.replies("flip")) bits.add(message.coin[0]! & 1)
      return run.agreement("flip", ({ coin }) => coin)
    })
    expect(bits).toEqual(new Set([0, 1]))
  })
)

it.effect("the simulator rejects a threshold-signed phase in a weighted group", () =>
  Effect.gen(function* () {
    const options = { nodes: 4, weights: [2, 1, 1, 1], calls, runs: 1 }
    const exit = yield* Effect.exit(
      Simulation.check(CoinNode, options, (run) => run.totality("flip"))
    )
    expect(String(exit)).toContain("threshold signatures do not support weights")
  })
)

it.effect("the model checker verifies that all nodes obtain the same coin", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      CoinNode,
      { nodes: 3, calls },
      (group) => group.agreement("flip", ({ coin }) => toHex(coin)),
      (group) =>
        group.replies("flip").length === 3 ? { holds: true } : { holds: false, reason: "no coin" }
    )
    expect(result.isComplete).toBe(true)
  })
)

it.effect("Simulation.measure charges shares, their verification and their combination", () =>
  Effect.gen(function* () {
    const call = Effect.flatMap(Coin, (coin) => coin.flip({}))
    const group = { nodes: 4, inflight: 1, warmupSeconds: 0, seconds: 0.1 }
    const measure = (costs: object) =>
      Simulation.measure(CoinNode, call, { ...group, costUs: { message: 100, ...costs } })
    expect((yield* measure({})).p50Us).toBeLessThan(10_000)
    for (const cost of ["share", "verifyShare", "combine"])
      expect((yield* measure({ [cost]: 10_000 })).p50Us).toBeGreaterThan(10_000)
  })
)
