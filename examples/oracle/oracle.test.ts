import { it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Simulation } from "quorate/testing"
import { Feed, Oracle } from "./oracle.ts"

const stubs = (node: number) => ({
  layer: Layer.succeed(Feed, { price: () => Effect.succeed(100 + node) })
})

it.effect("a Byzantine node cannot move a quote outside the range of the feeds", () =>
  Simulation.check(
    Oracle,
    {
      nodes: 4,
      byzantine: 1,
      runs: 10,
      calls: { quote: [{ symbol: "XAU" }] },
      stubs,
      repliesMayDiffer: true,
      // A quote changes nothing, so a node need not finish a call that its client has left.
      mayLag: true
    },
    (run) =>
      run.replies("quote").map(({ from, message: { cents } }) => ({
        holds: cents >= 101 && cents <= 104,
        reason: `validity: node ${from} quoted ${cents}`
      }))
  )
)
