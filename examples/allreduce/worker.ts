/** A worker: sums gradients with the others, all to all or around a ring. */
import { Effect } from "effect"
import { Failed } from "quorate"
import { AllReduce } from "./gen/allreduce/v1/allreduce_quorate.ts"
import { add, examplesOf, gradientOf, NOTHING } from "./model.ts"

export const Worker = AllReduce.protocol({
  sum: ({ message: { weights, workers }, self, forward }) => {
    const gradient = gradientOf(weights, examplesOf(self))
    return forward.share({ gradient, workers: workers.length }, { to: workers })
  },
  share: {
    agreeOn: (m) => m.workers,
    // All workers add the gradients in the same order, so their sums are equal to the last bit.
    each: ({ votes, reply }) =>
      votes.count === votes.value
        ? reply(votes.matching.map(({ message }) => message.gradient!).reduce(add, NOTHING))
        : []
  },
  sumAlong: ({ message: { weights, workers, sum }, self, reply }) =>
    Effect.gen(function* () {
      const added = add(sum ?? NOTHING, gradientOf(weights, examplesOf(self)))
      const [next, ...others] = workers.slice(1)
      if (next === undefined) return reply(added)
      const ring = yield* AllReduce
      return reply(yield* ring.sumAlong(next, { weights, workers: [next, ...others], sum: added }))
    }).pipe(Effect.mapError(({ message }) => new Failed({ code: "unavailable", detail: message })))
})
