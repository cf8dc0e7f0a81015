import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { linearizable, Models, Simulation } from "quorate/testing"
import {
  CHECKPOINT_EVERY,
  expectTolerated,
  overrideHandlers,
  replicated,
  writer
} from "./byzantine.ts"
import { dropMessages } from "./mutate.ts"

const clients = ["a", "b", "c"].map((name) => writer(name, 6))

it.effect("one of four nodes lies, and clients see a single map", () =>
  Simulation.check(replicated, { nodes: 4, byzantine: 1, mayLag: true, runs: 5, clients }, (run) =>
    linearizable(run.operations, Models.map())
  )
)

it.effect("4.4: the primary is replaced before and after checkpoints", () =>
  Effect.gen(function* () {
    let above = 0
    for (let last = CHECKPOINT_EVERY - 1; last <= 2 * CHECKPOINT_EVERY; last++) {
      const faultyProtocol = overrideHandlers({
        onTurnEnd: ({ state: { view, next } }, correct) =>
          view === 0 && next > last ? [] : correct(),
        commit: ({ state: { viewStart } }, correct) => {
          above = Math.max(above, viewStart.stableSlot)
          return correct()
        }
      })
      // The node shows nothing of what it has prepared.
      const attack = dropMessages(() => false)
      yield* expectTolerated({ faultyProtocol, attack, clients, seed: last, faults: "all" })
    }
    assert.isAbove(above, 0, "a view began above a checkpoint")
  })
)
