/** Trains small models with examples/allreduce in the simulator. */
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { AllReduce } from "../../../examples/allreduce/gen/allreduce/v1/allreduce_quorate.ts"
import type { Model } from "../../../examples/allreduce/model.ts"
import { type Progress, train } from "../../../examples/allreduce/train.ts"
import { makeWorker } from "../../../examples/allreduce/worker.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { checkRun, type SimulateOptions, toPrograms } from "../../../src/testing/internal.ts"
import { makeTrainingClient, matchesLocalTraining, SMALL_MODEL } from "../../sim/training.ts"

/** Returns the options of a run with the default limits and without random faults. */
const calm = (
  model: Model,
  nodes: number,
  client: Effect.Effect<unknown, unknown, AllReduce>
): SimulateOptions => {
  const worker = makeWorker(model)
  return {
    spec: worker.spec,
    programs: toPrograms(worker, [client]),
    choices: [],
    nodes,
    model: "crash",
    durable: false,
    byzantine: 0,
    faults: "none",
    crash: false,
    guarantees: { totality: false, quorums: false },
    limits: LIMITS,
    seed: 2
  }
}

/** Runs a simulation in which training must finish with the reference weights. */
const finish = (options: SimulateOptions, label?: string) => {
  const { run, reason, resultsSeen } = checkRun(options, matchesLocalTraining)
  expect(reason, label).toBeUndefined()
  expect(resultsSeen, label).toBeGreaterThan(0)
  return run
}

describe("the all-reduce example", () => {
  it("reduces the loss", () => {
    const losses: Array<number> = []
    const report = (it: Progress) => void (it.kind === "step" && losses.push(it.loss))
    const model = { ...SMALL_MODEL, features: 32 }
    expect(checkRun(calm(model, 4, train(model, 20, report)), undefined).reason).toBeUndefined()
    expect(losses).toHaveLength(20)
    expect(losses[0]).toBeCloseTo(Math.log(model.classes))
    expect(losses[19]).toBeLessThan(losses[0]! / 4)
  })

  it.effect.each(["envelopes", "links"] as const)(
    "matches local training with two coordinators under all faults, over %s",
    (transport) => {
      const clients = [makeTrainingClient(SMALL_MODEL, 4), makeTrainingClient(SMALL_MODEL, 4)]
      const options = { nodes: 4, durable: false, runs: 5, transport, clients }
      return Simulation.check(makeWorker(SMALL_MODEL), options, matchesLocalTraining)
    }
  )

  it.effect("restores workers that crash repeatedly", () =>
    Effect.gen(function* () {
      let restored = 0
      const report = (it: Progress) => void (it.kind === "restored" && restored++)
      const clients = [makeTrainingClient(SMALL_MODEL, 10, report)]
      // Partitions would hold training at its first step for as long as workers crash.
      const faults = { partition: false, partitionOneWay: false, delay: false, clientCrash: false }
      const options = { nodes: 4, durable: false, runs: 10, faults, clients }
      for (let seed = 1; seed < 200 && restored === 0; seed += options.runs)
        yield* Simulation.check(makeWorker(SMALL_MODEL), { ...options, seed }, matchesLocalTraining)
      expect(restored).toBeGreaterThan(0)
    })
  )

  it("matches local training when a worker is killed after any input", () => {
    const model = { ...SMALL_MODEL, chunks: 2 }
    /** Returns false if training finishes before worker 1 has handled that many inputs. */
    const killAfter = (inputs: number): boolean => {
      let isTraining = true
      const client = Effect.map(makeTrainingClient(model, 2), () => (isTraining = false))
      const kills: SimulateOptions["kills"] = (node, _, count) =>
        isTraining && node === 1 && count === inputs
      return finish({ ...calm(model, 3, client), kills }, `input ${inputs}`).nodes[0]!.boots > 1
    }
    let inputs = 1
    while (killAfter(inputs)) inputs++
    expect(inputs).toBeGreaterThan(50)
  })

  it("starts over and matches local training when all workers are killed", () => {
    const steps: Array<number> = []
    const report = (it: Progress) => void (it.kind === "step" && steps.push(it.step))
    const alive = new Set([1, 2, 3, 4])
    finish({
      ...calm(SMALL_MODEL, 4, makeTrainingClient(SMALL_MODEL, 3, report)),
      kills: (node) => steps.length === 2 && alive.delete(node)
    })
    expect(steps).toEqual([1, 2, 1, 2, 3])
  })

  it.each([4, 16])("sends at most 1.03 times the optimum with %d workers", (n) => {
    const model = { ...SMALL_MODEL, features: 512, classes: 128, chunks: 1 }
    const { traffic } = finish(calm(model, n, makeTrainingClient(model, 1)))
    const optimum = ((2 * (n - 1)) / n) * 4 * model.features * model.classes
    for (let worker = 1; worker <= n; worker++) {
      const toWorkers = traffic.filter(({ from, to }) => from === worker && to <= n)
      const ratio = toWorkers.reduce((total, { bytes }) => total + bytes, 0) / optimum
      expect(ratio).toBeGreaterThanOrEqual(1)
      expect(ratio).toBeLessThan(1.03)
    }
  })

  it("rejects chunks that do not fit the model, and continues training", () => {
    const failures: Array<string | undefined> = []
    const client = Effect.gen(function* () {
      const { upload, reduce } = yield* AllReduce
      const calls = [
        upload(1, { step: 1, chunk: 0, values: new Uint8Array(5) }),
        upload(1, { step: 1, chunk: 3 }),
        reduce({ step: 0, chunk: 3 }),
        reduce({ step: 0, chunk: 0 }),
        reduce({ step: 1, chunk: 0 })
      ]
      for (const call of calls) failures.push((yield* Effect.flip(call)).outcomes[0]!.code)
      yield* makeTrainingClient(SMALL_MODEL, 1)
    })
    finish(calm(SMALL_MODEL, 4, client))
    expect(failures).toEqual([
      "invalid_argument",
      "invalid_argument",
      "invalid_argument",
      "aborted",
      "aborted"
    ])
  })
})
