/**
 * The model: a softmax classifier that is trained by stochastic gradient descent (SGD). Each
 * example is a noisy copy of the random pattern of its class. A batch depends only on the worker
 * and the step, so repeating a step after a crash produces the same gradient.
 */
import { addTo, dot, getPart, sum } from "./vectors.ts"

export interface Model {
  readonly features: number
  readonly classes: number
  readonly learningRate: number
  /** The number of chunks in which the weights are sent. A chunk must be smaller than 1 MiB. */
  readonly chunks: number
}

/** 1,048,576 parameters (4 MiB), in chunks of 256 KiB. */
export const MODEL: Model = { features: 16_384, classes: 64, learningRate: 32, chunks: 16 }

const BATCH_SIZE = 4

export const initialWeights = ({ features, classes }: Model): Float32Array =>
  new Float32Array(features * classes)

/** Returns the mean cross-entropy loss of one worker's batch, and the gradient of that loss. */
export const backpropagate = (
  { features, classes }: Model,
  weights: Float32Array,
  worker: number,
  step: number
): { readonly loss: number; readonly gradient: Float32Array } => {
  const gradient = new Float32Array(weights.length)
  let loss = 0
  for (let example = 0; example < BATCH_SIZE; example++) {
    const seed = hash(hash(worker, step), example)
    const label = seed % classes
    const input = new Float32Array(features).map(
      (_, i) => (uniform(label, i) + uniform(seed, i)) / Math.sqrt(features)
    )
    const logits = Array.from({ length: classes }, (_, row) =>
      dot(getPart(weights, row, classes), input)
    )
    const highest = Math.max(...logits)
    const scores = logits.map((logit) => Math.exp(logit - highest))
    const total = scores.reduce((a, b) => a + b)
    loss -= Math.log(scores[label]! / total) / BATCH_SIZE
    for (const [row, score] of scores.entries()) {
      const error = (score / total - (row === label ? 1 : 0)) / BATCH_SIZE
      addTo(getPart(gradient, row, classes), input, error)
    }
  }
  return { loss, gradient }
}

/** Returns the weights after one SGD update. It also works on a single chunk. */
export const descend = (
  model: Model,
  weights: Float32Array,
  gradient: Float32Array
): Float32Array => addTo(weights.slice(), gradient, -model.learningRate)

/** Trains on the batches of all workers in one process, as a reference for the distributed run. */
export const trainLocally = (model: Model, workers: ReadonlyArray<number>, steps: number) => {
  let weights = initialWeights(model)
  for (let step = 0; step < steps; step++) {
    const gradients = workers.map((worker) => backpropagate(model, weights, worker, step).gradient)
    weights = descend(model, weights, sum(gradients))
  }
  return weights
}

/** Mixes two integers into a pseudorandom 32-bit integer, with the finalizer of MurmurHash3. */
const hash = (a: number, b: number): number => {
  let h = Math.imul(a + 1, 0x9e3779b1) ^ b
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return (h ^ (h >>> 16)) >>> 0
}

/** Returns a pseudorandom number between -1 and 1. */
const uniform = (a: number, b: number): number => hash(a, b) / 2 ** 31 - 1
