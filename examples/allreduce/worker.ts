/**
 * A worker, which sums its gradient with the other workers' gradients by chunked all-reduce.
 *
 * Each chunk of the gradient is split into one shard per worker, the shard's owner. In `scatter`,
 * every worker sends each shard to its owner. In `gather`, each owner broadcasts its shard's sum.
 *
 * Invariant: a worker at step s holds exactly the weights that `trainLocally` computes in s steps.
 * Shards are summed in a fixed order, and new weights take effect only when all their chunks have
 * arrived. Every call is therefore safe to retry, and any worker can restore any other worker.
 */
import { Effect } from "effect"
import { Telemetry } from "quorate"
import { AllReduce } from "./gen/allreduce/v1/allreduce_quorate.ts"
import { backpropagate, descend, initialWeights, type Model } from "./model.ts"
import { concat, getPart, sum, toBytes, toFloats } from "./vectors.ts"

/** Returns the handlers of a worker. All workers must use the same model. */
export const makeWorker = (model: Model) => {
  const chunkOf = (bytes: Uint8Array, chunk: number) =>
    getPart(toFloats(bytes), chunk, model.chunks)

  /** Adds a chunk of the weights for `step`, and switches to them once they are complete. */
  const stage = (state: State, step: number, chunk: number, values: Uint8Array): State => {
    if (step <= state.step) return state
    const chunks = new Map(state.staged?.step === step ? state.staged.chunks : [])
    chunks.set(chunk, values)
    if (chunks.size < model.chunks) return { ...state, staged: { step, chunks } }
    const parts = Array.from({ length: model.chunks }, (_, i) => toFloats(chunks.get(i)!))
    return { step, weights: toBytes(concat(parts)) }
  }
  const initial = (): State => ({ step: 0, weights: toBytes(initialWeights(model)) })

  return AllReduce.protocol(
    { volatile: () => ({ training: initial() }) },
    {
      getStatus: ({ state: { training }, reply }) =>
        Effect.map(sentBytes, (sentBytes) => reply({ step: training.step, sentBytes })),

      compute: ({ message: { step }, state: { training }, self, update, reply, fail }) => {
        if (step !== training.step) return fail("aborted", formatStepError(step, training))
        const { loss, gradient } = backpropagate(model, toFloats(training.weights), self, step)
        return [update.training({ ...training, gradient: toBytes(gradient) }), reply({ loss })]
      },

      reduce: ({ message: { step, chunk }, state: { training }, system, forward, fail }) => {
        if (chunk >= model.chunks) return fail("invalid_argument", `unknown chunk ${chunk}`)
        if (step !== training.step) return fail("aborted", formatStepError(step, training))
        if (training.gradient === undefined)
          return fail("aborted", "missing gradient: call Compute first")
        const gradient = chunkOf(training.gradient, chunk)
        return system.members.map((to, owner) => {
          const values = toBytes(getPart(gradient, owner, system.size))
          return forward.scatter({ step, chunk, values }, { to })
        })
      },

      scatter: {
        perNode: true,
        heard: {
          all: ({ votes, forward }) => {
            const total = sum(votes.all.map(({ message }) => toFloats(message.values)))
            return forward.gather({ ...votes.message, values: toBytes(total) })
          }
        }
      },

      gather: {
        heard: {
          all: ({ votes, state: { training }, update, reply, fail }) => {
            const { step, chunk } = votes.message
            if (step !== training.step) return fail("aborted", formatStepError(step, training))
            const gradient = concat(votes.all.map(({ message }) => toFloats(message.values)))
            const weights = toBytes(descend(model, chunkOf(training.weights, chunk), gradient))
            return [update.training(stage(training, step + 1, chunk, weights)), reply({})]
          }
        }
      },

      download: ({ message: { step, chunk }, state: { training }, reply, fail }) =>
        step === training.step
          ? reply({ step, chunk, values: toBytes(chunkOf(training.weights, chunk)) })
          : fail("aborted", formatStepError(step, training)),

      upload: ({ message: { step, chunk, values }, state: { training }, update, reply, fail }) =>
        chunk < model.chunks && values.length === chunkOf(training.weights, chunk).byteLength
          ? [update.training(stage(training, step, chunk, values)), reply({})]
          : fail(
              "invalid_argument",
              `invalid chunk ${chunk}: ${values.length} bytes do not match the model`
            )
    }
  )
}

/** A worker's state. It is kept only in memory, so a restarted worker is back at step 0. */
interface State {
  readonly step: number
  readonly weights: Uint8Array
  /** The gradient of this worker's batch for `step`, once it has been computed. */
  readonly gradient?: Uint8Array
  /** The chunks of a later step's weights that have arrived so far. */
  readonly staged?: { readonly step: number; readonly chunks: ReadonlyMap<number, Uint8Array> }
}

const formatStepError = (step: number, state: State): string =>
  `expected step ${step}, but the worker is at step ${state.step}`

/** Reads the transport's counters of the bytes that this worker has sent to the other workers. */
const sentBytes = Effect.gen(function* () {
  const metrics = (yield* Telemetry.CurrentMetrics)?.read() ?? []
  const sent = metrics.find(({ name }) => name === "quorate_node_link_sent_bytes_total")
  return sent?.type === "counter" ? sent.samples.reduce((total, { value }) => total + value, 0) : 0
})
