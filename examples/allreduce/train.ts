/**
 * The coordinator, which tells the workers when to take a step. Gradients never pass through it.
 * After any failure it resumes from the workers' own progress, so it can be restarted too.
 */
import { Effect, Schedule } from "effect"
import { type NodeId, Quorum } from "quorate"
import { AllReduce } from "./gen/allreduce/v1/allreduce_quorate.ts"
import type { Model } from "./model.ts"
import { concat, toFloats } from "./vectors.ts"

/** The number of chunks in flight. It bounds the memory for messages, whatever the model's size. */
const WINDOW = { concurrency: 4 }

/** An event during training. `sentBytes` has one entry per worker, in the order of their IDs. */
export type Progress =
  | { kind: "step"; step: number; loss: number; sentBytes: ReadonlyArray<number> }
  | { kind: "restored"; step: number; worker: NodeId }
  | { kind: "retry"; reason: string }

/**
 * Trains until the workers have completed at least `steps` steps, and returns each worker's
 * weights. It retries after any failure, so it waits for as long as a worker is down.
 */
export const train = Effect.fnUntraced(function* (
  model: Model,
  steps: number,
  report: (progress: Progress) => void = () => {}
) {
  const workers = yield* AllReduce
  const chunks = Array.from({ length: model.chunks }, (_, chunk) => chunk)
  const getStatus = workers.getStatus({}, { policy: Quorum.all() })
  const download = (worker: NodeId, step: number) =>
    Effect.forEach(chunks, (chunk) => workers.download(worker, { step, chunk }), WINDOW)

  /** Copies the newest weights to every worker that is behind, and returns their step. */
  const synchronize = Effect.gen(function* () {
    const statuses = yield* getStatus
    const step = Math.max(...statuses.map(({ message }) => message.step))
    const source = statuses.find(({ message }) => message.step === step)!.from
    for (const { from: worker, message } of statuses) {
      if (message.step === step) continue
      const weights = yield* download(source, step)
      yield* Effect.forEach(weights, (chunk) => workers.upload(worker, chunk), WINDOW)
      report({ kind: "restored", step, worker })
    }
    return step
  })

  const takeStep = Effect.fnUntraced(function* (step: number) {
    const before = yield* getStatus
    const losses = yield* workers.compute({ step }, { policy: Quorum.all() })
    yield* Effect.forEach(
      chunks,
      (chunk) => workers.reduce({ step, chunk }, { policy: Quorum.all() }),
      WINDOW
    )
    const after = yield* getStatus
    report({
      kind: "step",
      step: step + 1,
      loss: losses.reduce((total, { message }) => total + message.loss, 0) / losses.length,
      sentBytes: after.map(({ message }, i) => message.sentBytes - before[i]!.message.sentBytes)
    })
  })

  const attempt = Effect.gen(function* () {
    let step = yield* synchronize
    for (; step < steps; step++) yield* takeStep(step)
    const results = yield* Effect.forEach(yield* getStatus, ({ from: worker }) =>
      Effect.map(download(worker, step), (parts) => {
        return { worker, weights: concat(parts.map(({ values }) => toFloats(values))) }
      })
    )
    return { step, results }
  })

  return yield* attempt.pipe(
    Effect.tapError(({ message }) => Effect.sync(() => report({ kind: "retry", reason: message }))),
    Effect.retry(Schedule.spaced("200 millis"))
  )
})
