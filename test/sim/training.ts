/** A short training run of examples/allreduce for the simulator, and the check of its result. */
import { isDeepStrictEqual } from "node:util"
import type * as Effect from "effect/Effect"
import { operation } from "quorate/testing"
import { type Model, trainLocally } from "../../examples/allreduce/model.ts"
import { type Progress, train } from "../../examples/allreduce/train.ts"
import type { Property } from "../../src/testing/internal.ts"

/** The model has 35 parameters, so that splitting it into chunks or shards leaves a remainder. */
export const SMALL_MODEL: Model = { features: 7, classes: 5, learningRate: 1, chunks: 3 }

/** A client program that trains `model` for `steps` steps. */
export const makeTrainingClient = (
  model: Model,
  steps: number,
  report?: (progress: Progress) => void
) => operation("train", { model, steps }, train(model, steps, report))

/** Checks that every finished run left the weights of single-process training at every worker. */
export const matchesLocalTraining: Property = ({ operations }) =>
  operations.flatMap(({ input: { model, steps }, outcome }) => {
    if (outcome.kind !== "ok") return []
    const { results } = outcome.output as Effect.Success<ReturnType<typeof train>>
    const workers = results.map(({ worker }) => worker)
    const expected = trainLocally(model, workers, steps)
    return results.map(({ worker, weights }) =>
      isDeepStrictEqual(weights, expected)
        ? { holds: true }
        : {
            holds: false,
            reason: `weights diverged: worker ${worker} has ${weights}, expected ${expected}`
          }
    )
  })
