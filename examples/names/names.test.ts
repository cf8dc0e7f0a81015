import { it } from "@effect/vitest"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { Pbft, pbft } from "quorate/pbft"
import { atMostOnce, operation, Simulation } from "quorate/testing"
import { Names } from "./gen/names/v1/names_pb.ts"
import { names } from "./names.ts"

const { bind } = StateMachine.client(Names, Pbft)

const bindAll = (address: string) =>
  Effect.forEach(["shop", "blog", "mail"], (name) =>
    Effect.ignore(operation("bind", name, bind({ name, address })))
  )

it.effect("only one client can bind a name, even with a Byzantine replica", () =>
  Simulation.check(
    pbft(names),
    { nodes: 4, byzantine: 1, mayLag: true, runs: 10, clients: [bindAll("a"), bindAll("b")] },
    (run) => atMostOnce(run.operations, ({ input }) => input)
  )
)
