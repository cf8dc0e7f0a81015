/** Runs the same replicated services on every consensus protocol, under the default faults. */
import { Code, ConnectError } from "@connectrpc/connect"
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { StateMachine, Table } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { Simulation } from "quorate/testing"
import { SeatSchema, Seats } from "../../examples/seats/gen/seats/v1/seats_pb.ts"

const HOLD_MS = 3_000

const seats = StateMachine.make(Seats, {
  initial: () => ({ users: new Table<string>(), holds: 0 }),
  tentative: true,
  writes: {
    hold: (state, { seat, user }, { timeMs, setUntil }) => {
      setUntil("users", seat, user, timeMs + HOLD_MS)
      state.holds++
      const details = [{ desc: SeatSchema, value: { seat } }]
      if (user === "eve") throw new ConnectError("no", Code.Aborted, { "x-why": "eve" }, details)
      return { user: `hold ${state.holds}` }
    },
    confirm: () => ({})
  },
  // Waits until the seat is free.
  reads: {
    get: ({ users, holds }, { seat }) => (users.has(seat) ? undefined : { user: `${holds}` })
  }
})

const BYZANTINE = { nodes: 4, byzantine: 1 }
const RUNS = 5

describe.each([
  { name: "Multi-Paxos", replicate: paxos, service: Paxos, group: { nodes: 3 } },
  { name: "PBFT", replicate: pbft, service: Pbft, group: BYZANTINE },
  { name: "Heterogeneous Paxos", replicate: hetpaxos, service: HetPaxos, group: BYZANTINE }
])("a service on $name", ({ replicate, service, group }) => {
  // The three protocols have different types, but the test needs only what they share.
  const { hold, get } = StateMachine.client(Seats, service as typeof Pbft, { timeout: 600_000 })
  const check = Effect.fnUntraced(function* (client: Effect.Effect<void, unknown, Pbft>) {
    let finished = 0
    const clients = [Effect.map(Effect.orDie(client), () => finished++)]
    const options = { ...group, clients, mayLag: true, runs: RUNS, faults: { clientCrash: false } }
    yield* Simulation.check((replicate as typeof pbft)(seats), options, (run) =>
      run.replied("submit", 1)
    )
    expect(finished).toBeGreaterThanOrEqual(RUNS)
  })

  it.effect("executes a call once per key, and wakes a waiting read when an entry expires", () =>
    check(
      Effect.gen(function* () {
        const keyed = hold({ seat: "A", user: "ann" }, { idempotencyKey: "1" })
        expect((yield* keyed).user).toBe("hold 1")
        expect((yield* keyed).user).toBe("hold 1")
        const reused = yield* Effect.flip(hold({ seat: "B" }, { idempotencyKey: "1" }))
        expect(reused.code).toBe(Code.InvalidArgument)
        expect((yield* get({ seat: "A" })).user).toBe("1")
      })
    )
  )

  it.effect("undoes a write that throws, and delivers its error intact", () =>
    check(
      Effect.gen(function* () {
        yield* hold({ seat: "A", user: "eve" }).pipe(
          Effect.catchTag("ConnectError", (error) =>
            Effect.sync(() => {
              expect(error.message).toBe("[aborted] no")
              expect(error.metadata.get("x-why")).toBe("eve")
              expect(error.findDetails(SeatSchema)).toMatchObject([{ seat: "A" }])
            })
          )
        )
        expect((yield* get({ seat: "A" })).user).toBe("0")
        expect((yield* hold({ seat: "B", user: "bob" })).user).toBe("hold 1")
      })
    )
  )
})

describe.each([
  { name: "PBFT", replicate: pbft, service: Pbft },
  { name: "Heterogeneous Paxos", replicate: hetpaxos, service: HetPaxos }
])("a replica of $name that answers reads from an old state", (protocol) => {
  const { replicate, service } = protocol as { replicate: typeof pbft; service: typeof Pbft }

  it.effect("cannot hide an acknowledged write with the help of lagging replicas", () => {
    const { spec } = seats
    const read: typeof spec.read = (_, query) => spec.read(spec.initial(), query)
    const faultyProtocol = replicate({ ...seats, spec: { ...spec, read } })
    const { hold, get } = StateMachine.client(Seats, service, { timeout: 600_000 })
    const client = Effect.gen(function* () {
      for (let holds = 1; holds <= 8; holds++) {
        yield* hold({ seat: "A" })
        expect((yield* get({ seat: "B" })).user).toBe(`${holds}`)
      }
    }).pipe(Effect.orDie)
    const byzantine = { nodes: [1], faultyProtocol }
    const options = { nodes: 4, byzantine, clients: [client], mayLag: true, runs: 20 }
    return Simulation.check(
      replicate(seats),
      { ...options, faults: { clientCrash: false } },
      (run) => run.replied("submit", 1)
    )
  })
})
