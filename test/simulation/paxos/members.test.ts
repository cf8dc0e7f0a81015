/** Changes the key-value store's membership while clients write and read. */
import { it } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { linearizable, Simulation } from "quorate/testing"
import { expect } from "vitest"
import { read } from "../../../apps/paxos/kv/client.ts"
import { compareAndSet, get, put } from "../../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { encodeCalls, type ReplicaDecorator, simulate } from "../../../src/testing/internal.ts"
import { PROTOCOLS } from "../../sim/protocols.ts"
import { recordCommand, submit } from "../../sim/storeClients.ts"
import { storeModel } from "../../sim/storeModel.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { wrapStep } from "../mutations.ts"

/** Returns a client that keeps running until all membership changes are over. */
const client = (name: string) => {
  let count = 0
  const round = Effect.gen(function* () {
    const value = `${name}${++count}`
    yield* submit(put("x", value))
    yield* submit(compareAndSet("x", `a${count}`, `${value} again`))
    yield* recordCommand(get("x"), read)
  })
  return Effect.repeat(round, { schedule: Schedule.spaced(200), times: 36 })
}

it.effect("the store stays linearizable during membership changes", () =>
  Simulation.check(
    ReplicatedStore,
    { nodes: 3, epochs: 5, runs: scaleSeeds(2), clients: [client("a"), client("b")] },
    (run) => linearizable(run.operations, storeModel)
  )
)

const { spec, model, nodes, guarantees, calls } = PROTOCOLS["paxos"]!
const choices = encodeCalls(spec, calls)
const OPTIONS = { spec, model, nodes, guarantees, choices, epochs: 3, byzantine: 0, crash: true }

it.each([1, 2])("a group of %i draws only changes that keep its state", (nodes) => {
  for (let seed = 1; seed <= 4; seed++)
    expect(simulate({ ...OPTIONS, nodes, faults: "none", seed }).failure).toBeUndefined()
})

/** An injected bug: the node starts the next epoch without waiting for the stop sign. */
const hasty: ReplicaDecorator = {
  engine: (engine, node) => {
    let next: Uint8Array | undefined
    const status = Object.create(engine.status, {
      nextConfig: { get: () => next },
      isStopped: { get: () => next !== undefined }
    })
    const skips = wrapStep((step) => (input) => {
      if (input.kind !== "stopSign") return step(input)
      next = input.next
      return []
    })
    return Object.create(skips(engine, node), { status: { value: status } })
  }
}
it("the simulator detects a member that does not wait for the stop sign", () => {
  const options = { ...OPTIONS, faults: "all" } as const
  const unsafe = /state|agreement|conflicting commands were decided|sequential|hole|quorum/
  // The bug can also stall a member, so the search continues until it finds a safety violation.
  const seed = Array.from({ length: 50 }, (_, at) => at + 1).find((seed) => {
    const { failure } = simulate({ ...options, decorate: hasty, seed })
    if (failure !== undefined) expect(simulate({ ...options, seed }).failure).toBeUndefined()
    return unsafe.test(failure ?? "")
  })
  expect(seed).toBeDefined()
})
