import { create } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { Effect, Schedule, Stream } from "effect"
import { pbft, pbftClient } from "quorate/consensus"
import { linearizable, type Model, operation, Simulation } from "quorate/testing"
import { clientOf, type Position, publish, subscribe } from "./bus.ts"
import { RequestSchema } from "./gen/bus/v1/bus_pb.ts"
import { BusNode, bus } from "./node.ts"

/** The bus as a single list, in which the first event has number 1. */
const list: Model<ReadonlyArray<{ readonly topic: string; readonly text: string }>> = {
  initial: [],
  operations: {
    publish: (events, event) => ({ state: [...events, event], output: events.length + 1 }),
    next: (events, { topic, after }) => {
      const all = events.map((event, i) => ({ ...event, number: i + 1 }))
      const next = all.slice(after).filter((event) => event.topic === topic)
      return { state: events, output: next.slice(0, 3).map(({ number, text }) => [number, text]) }
    }
  }
}

const clientsOf = <R>(calls: ReturnType<typeof clientOf<R>>) => {
  const publisher = (name: string) =>
    Effect.forEach([1, 2, 3, 4, 5, 6], (i) => {
      const event = { topic: i % 3 === 0 ? "other" : "news", text: `${name}${i}` }
      const published = Effect.map(calls.publish(event.topic, Buffer.from(event.text)), Number)
      return Effect.retry(operation("publish", event, published), Schedule.spaced("1 second"))
    })
  /** Gets three events, and then three more as a new subscriber, who goes on after them. */
  const subscriber = Effect.gen(function* () {
    let last: Position | undefined
    const three = (after?: Position) =>
      calls.subscribe("news", after).pipe(
        Stream.take(3),
        Stream.tap((event) => Effect.sync(() => (last = event))),
        Stream.map(({ number, payload }) => [Number(number), `${Buffer.from(payload)}`] as const),
        Stream.runCollect,
        (got) => operation("next", { topic: "news", after: Number(after?.number ?? 0) }, got)
      )
    yield* three()
    yield* three(last)
  })
  return [publisher("a"), publisher("b"), subscriber, subscriber]
}
const options = {
  mayLag: true,
  // Without the publishers there are too few events to wait for.
  faults: { clientDies: false }
} as const

it.effect("subscribers lose no event, get none twice, and see the same order", () =>
  Simulation.check(
    BusNode,
    { ...options, nodes: 3, runs: 30, clients: clientsOf({ publish, subscribe }) },
    (run) => linearizable(run.operations, list)
  )
)

it.effect("so they do if one of four nodes lies", () =>
  Simulation.check(
    pbft(bus),
    { ...options, nodes: 4, byzantine: 1, runs: 5, clients: clientsOf(clientOf(pbftClient(bus))) },
    (run) => linearizable(run.operations, list)
  )
)

it("the bus rejects a position that is too old or comes from a different bus", () => {
  const state = bus.initial()
  const by = { clientKey: new Uint8Array(), operator: false }
  const about = { ...by, call: "first", timeMs: 0, version: 0, stateBytesMax: 1 }
  const event = create(RequestSchema, { topic: "a", payload: new Uint8Array(500_000) })
  for (let i = 0; i < 200; i++) bus.apply(state, event, about)
  const after = (number: bigint, origin = "first") =>
    create(RequestSchema, { topic: "a", after: number, origin })
  expect(bus.read(state, after(1n), by)).toEqual({ deleted: true })
  const oldest = bus.read(state, after(0n), by)!
  expect(bus.read(state, after(oldest.last! - 1n), by)).toEqual(oldest)
  expect(bus.read(state, after(199n, "other"), by)).toEqual({ deleted: true })
  expect(bus.read(state, after(200n), by)).toBeUndefined()
})
