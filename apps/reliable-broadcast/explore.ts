/** Serves the interactive stepper. Node 4 and the client are Byzantine. */
import { Console, Effect } from "effect"
import { runMain } from "quorate/platform-node"
import { ModelChecker } from "quorate/testing"
import { Bracha } from "./bracha.ts"

const explore = Effect.gen(function* () {
  const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
  const url = yield* ModelChecker.explore(
    Bracha,
    { nodes: 4, byzantine: [4], calls, byzantineClient: true, cpuSecondsMax: 60 },
    (group) => group.agreement("broadcast", ({ text }) => text)
  )
  yield* Console.log(`Open ${url}`)
  yield* Effect.never
})

explore.pipe(Effect.scoped, runMain)
