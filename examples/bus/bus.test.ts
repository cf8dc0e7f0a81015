import { create } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { makePbftClient, pbft } from "quorate/pbft"
import { linearizable, Simulation } from "quorate/testing"
import { makeBusClient, publish, subscribe } from "./bus.ts"
import { RequestSchema } from "./gen/bus/v1/bus_pb.ts"
import { BusNode, bus } from "./node.ts"
import { listModel, makeBusWorkload } from "./workload.ts"

const group = `${import.meta.dirname}/group.json`
const options = {
  mayLag: true,
  // If a publisher crashed, the subscribers would wait forever for its events.
  faults: { clientCrash: false }
} as const

it.effect("the bus delivers events exactly once and in order on Paxos under faults", () =>
  Simulation.check(
    BusNode,
    { ...options, group, runs: 30, clients: makeBusWorkload({ publish, subscribe }) },
    (run) => linearizable(run.operations, listModel)
  )
)

it.effect("the bus delivers events exactly once and in order on PBFT with a Byzantine node", () =>
  Simulation.check(
    pbft(bus),
    {
      ...options,
      nodes: 4,
      byzantine: 1,
      runs: 5,
      clients: makeBusWorkload(makeBusClient(makePbftClient(bus)))
    },
    (run) => linearizable(run.operations, listModel)
  )
)

it("the bus rejects a position that is too old or comes from a different bus", () => {
  const state = bus.initial()
  const caller = { clientKey: new Uint8Array(), isOperator: false }
  const context = { ...caller, call: "first", timeMs: 0, stateBytesMax: 1 }
  const event = create(RequestSchema, { topic: "a", payload: new Uint8Array(500_000) })
  for (let i = 0; i < 200; i++) bus.apply(state, event, context)
  const after = (number: bigint, clusterId = "first") =>
    create(RequestSchema, { topic: "a", after: number, clusterId })
  expect(bus.read(state, after(1n), caller)).toEqual({ deleted: true })
  const oldest = bus.read(state, after(0n), caller)!
  expect(bus.read(state, after(oldest.last! - 1n), caller)).toEqual(oldest)
  expect(bus.read(state, after(199n, "other"), caller)).toEqual({ deleted: true })
  expect(bus.read(state, after(200n), caller)).toBeUndefined()
})
