import { it } from "@effect/vitest"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { Paxos, paxos } from "quorate/paxos"
import { atMostOnce, operation, Simulation } from "quorate/testing"
import { Seats } from "./gen/seats/v1/seats_pb.ts"
import { seats } from "./seats.ts"

const { hold, confirm } = StateMachine.client(Seats, Paxos)

const book = (seat: string, user: string) =>
  Effect.andThen(hold({ seat, user }), confirm({ seat, user }))

const bookAll = (user: string) =>
  Effect.forEach(["A1", "A2", "A3"], (seat) =>
    Effect.ignore(operation("book", seat, book(seat, user)))
  )

it.effect("no seat is booked twice, despite crashes and partitions", () =>
  Simulation.check(
    paxos(seats),
    { nodes: 3, runs: 20, clients: [bookAll("ann"), bookAll("bob")] },
    (run) => atMostOnce(run.operations, ({ input }) => input)
  )
)
