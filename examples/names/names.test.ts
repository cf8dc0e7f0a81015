import { it } from "@effect/vitest"
import { Effect } from "effect"
import { makePbftClient, pbft } from "quorate/pbft"
import { atMostOnce, operation, Simulation } from "quorate/testing"
import { names } from "./names.ts"

const { submit } = makePbftClient(names)

const bindAll = (address: string) =>
  Effect.forEach(["shop", "blog", "mail"], (name) =>
    Effect.ignore(operation("bind", name, submit({ name, address })))
  )

it.effect("only one client can bind a name, even with a Byzantine replica", () =>
  Simulation.check(
    pbft(names),
    { nodes: 4, byzantine: 1, mayLag: true, runs: 10, clients: [bindAll("a"), bindAll("b")] },
    (run) => atMostOnce(run.operations, ({ input }) => input)
  )
)
