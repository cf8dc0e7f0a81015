import { it } from "@effect/vitest"
import { StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { Simulation } from "quorate/testing"
import { log } from "../../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../../apps/hetpaxos/protocol.ts"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"

const submit = ["a", "b"].map((text) => StateMachine.encodeCall(Log.method.append, { text }))
const getPosition = (result: Result): number =>
  StateMachine.decodeResult(Log.method.append, result).position
const calls = { submit }
const options = { runs: 2, calls, mayLag: true }

it.effect("hetpaxos preserves agreement with one Byzantine node of four", () =>
  Simulation.check(hetpaxos(log), { ...options, nodes: 4, byzantine: 1 }, (run) => [
    run.agreement("submit", getPosition),
    run.replied("submit", 3)
  ])
)

it.effect("the bank and the customer agree although their own nodes are Byzantine", () =>
  Simulation.check(
    hetpaxos(log),
    { ...options, group: "apps/hetpaxos/payments.json", byzantine: [1, 5] },
    (run) => run.agreement("submit", getPosition)
  )
)
