import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { DecreeNode } from "./decree.ts"

it.effect("single-decree Paxos nodes choose one value for all calls under injected faults", () =>
  Simulation.check(
    DecreeNode,
    { nodes: 3, runs: 20, calls: { propose: [{ text: "a" }, { text: "b" }, { text: "c" }] } },
    (run) => {
      // `run.agreement` compares only the replies to one call, but a decree holds for all calls.
      const chosen = new Set(run.replies("propose").map(({ message }) => message.text))
      const reason = `agreement: nodes chose different values: ${[...chosen].join(", ")}`
      return [{ holds: chosen.size <= 1, reason }, run.replied("propose", 1)]
    }
  )
)
