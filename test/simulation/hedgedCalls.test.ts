/** Tests hedged requests with examples/register, whose clients call the nearest quorum first. */
import { expect, it } from "@effect/vitest"
import { Effect, Random } from "effect"
import { linearizable, Models, operation, Simulation } from "quorate/testing"
import { Register } from "../../examples/register/gen/register/v1/register_quorate.ts"
import { isNewer, RegisterNode } from "../../examples/register/node.ts"
import { scaleSeeds } from "../support/seeds.ts"

const hedged = { hedge: 30 }
const newest = Effect.gen(function* () {
  const replies = yield* (yield* Register).query({}, hedged)
  return replies.map(({ message }) => message).reduce((a, b) => (isNewer(b, a) ? b : a))
})
const write = (value: string) =>
  Effect.gen(function* () {
    const stamped = { number: (yield* newest).number + 1, tiebreaker: yield* Random.next, value }
    yield* (yield* Register).update(stamped, hedged)
  })
const read = Effect.gen(function* () {
  const found = yield* newest
  yield* (yield* Register).update(found, hedged)
  return found.value
})

it.effect("a register with hedged requests is linearizable under all faults", () => {
  const writer = (name: string) =>
    Effect.forEach([1, 2, 3, 4], (i) => operation("write", `${name}${i}`, write(`${name}${i}`)))
  const reader = Effect.repeat(operation("read", null, read), { times: 7 })
  const clients = [writer("a"), writer("b"), reader, reader]
  return Simulation.check(RegisterNode, { nodes: 5, runs: scaleSeeds(2), clients }, (run) =>
    linearizable(run.operations, Models.register(""))
  )
})

it.effect("a hedged request usually reaches only three of five nodes if there are no faults", () =>
  Effect.gen(function* () {
    let requests = 0
    const node = Register.protocol({
      query: ({ reply }) => {
        requests++
        return reply({})
      },
      update: ({ reply }) => reply({})
    })
    const client = Effect.repeat(newest, { times: 99 })
    const options = { nodes: 5, runs: 1, faults: "none", clients: [client] } as const
    yield* Simulation.check(node, options, ({ calls }) => {
      expect(calls.filter(({ outcome }) => outcome.kind === "ok")).toHaveLength(100)
      return []
    })
    // An occasional call goes to all nodes, so that the client can measure which nodes are near.
    expect(requests).toBeGreaterThanOrEqual(300)
    expect(requests).toBeLessThan(330)
  })
)
