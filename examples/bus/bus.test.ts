import { create } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { StateMachine } from "quorate"
import { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { Pbft, pbft } from "quorate/pbft"
import { linearizable, Simulation } from "quorate/testing"
import { makeBusClient, publish, subscribe } from "./bus.ts"
import { Bus } from "./gen/bus/v1/bus_pb.ts"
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
      clients: makeBusWorkload(makeBusClient(Pbft))
    },
    (run) => linearizable(run.operations, listModel)
  )
)

it("the bus rejects a position that is too old or comes from a different bus", () => {
  const { initial, apply, read } = bus.spec
  const state = initial()
  const event = { topic: "a", payload: new Uint8Array(500_000) }
  const command = create(CommandSchema, StateMachine.encodeCall(Bus.method.publish, event))
  const limits = { stateBytesMax: 2 ** 30, bodyBytesMax: 2 ** 20 }
  const context = { ...limits, lane: "slots", call: { key: "first" }, tentative: false }
  for (let index = 1; index <= 200; index++) apply(state, command, { ...context, index })
  const query = { clientKey: new Uint8Array(), isOperator: false, mayBackUp: false, nowMs: 0 }
  const poll = (after: bigint, clusterId = "first") => {
    const call = StateMachine.encodeCall(Bus.method.poll, { topic: "a", after, clusterId })
    const result = read(state, { ...query, ...call })
    return result && StateMachine.decodeResult(Bus.method.poll, result)
  }
  expect(poll(1n)).toMatchObject({ deleted: true })
  const { last } = poll(0n)!
  expect(poll(last - 1n)).toMatchObject({ deleted: false, last, events: [{ number: last }] })
  expect(poll(199n, "other")).toMatchObject({ deleted: true })
  expect(poll(200n)).toBeUndefined()
})
