import { expect, it } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { Quorum } from "quorate"
import { allCompleted, operation, Simulation } from "quorate/testing"
import { Gossip } from "./gen/gossip/v1/gossip_quorate.ts"
import { gossip } from "./gossip.ts"

const NEWS = { data: new Uint8Array(1_000) }
const schedule = Schedule.spaced("1 second")

const spread = Gossip.use((nodes) => nodes.spread(NEWS, { policy: Quorum.first(), to: [1] }))

/** Returns the number of nodes that have not received the data. */
const countUninfected = Gossip.use((nodes) => nodes.latest({}, { policy: Quorum.all() })).pipe(
  Effect.map((replies) => replies.filter(({ message }) => message.data.length === 0).length)
)

it.effect("gossip reaches every node under injected faults if the client keeps retrying", () => {
  const attempt = Effect.gen(function* () {
    const isDone = (yield* countUninfected) === 0
    if (!isDone) yield* spread
    return isDone
  })
  const isDone = Effect.orElseSucceed(attempt, () => false)
  const all = Effect.repeat(isDone, { until: (is) => is, schedule })
  return Simulation.check(
    gossip(8),
    {
      nodes: 16,
      runs: 3,
      // A node that loses or rolls back its disk would lose the data again.
      faults: { clientCrash: false, diskLoss: false, diskRollback: false },
      clients: [operation("spread", null, all)]
    },
    (run) => allCompleted(run.operations, 0)
  )
})

/** Spreads the data once per run, and fails if any node does not receive it. */
const checkSingleBroadcast = (fanOut: number) => {
  const end = Effect.repeat(countUninfected, { until: (count) => count === 0, schedule, times: 4 })
  const clients = [operation("lacking", null, Effect.andThen(spread, end))]
  const options = { nodes: 16, runs: 10, faults: "none", clients } as const
  return Simulation.check(gossip(fanOut), options, ({ operations }) => {
    const [{ outcome }] = operations as any
    return outcome.output === 0
      ? { holds: true }
      : { holds: false, reason: `${outcome.output} nodes lack it` }
  })
}

it.effect("one broadcast reaches all 16 nodes with a fan-out of 8, but not with 2", () =>
  Effect.gen(function* () {
    yield* checkSingleBroadcast(8)
    const { reason } = yield* Effect.flip(checkSingleBroadcast(2))
    expect(reason).toMatch(/^[1-9]\d* nodes lack it$/)
  })
)
