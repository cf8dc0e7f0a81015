/** Runs the property-based test in docs/guides/simulation-testing.md. */
import { it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { linearizable, Models, operation, Simulation } from "quorate/testing"
import { RegisterNode } from "../../examples/register/node.ts"
import { read, write } from "../../examples/register/register.ts"

const Step = Schema.Union([Schema.Literal("read"), Schema.Struct({ write: Schema.String })])
const Script = Schema.NonEmptyArray(Step).check(Schema.isMaxLength(6))

const toClient = (script: typeof Script.Type) =>
  Effect.forEach(script, (step) =>
    step === "read"
      ? Effect.asVoid(operation("read", null, read))
      : operation("write", step.write, write(step.write))
  )

it.effect.prop(
  "the register is linearizable for any two clients",
  { a: Script, b: Script, seed: Schema.Int.check(Schema.isBetween({ minimum: 1, maximum: 1e6 })) },
  ({ a, b, seed }) =>
    Simulation.check(
      RegisterNode,
      { nodes: 3, runs: 3, seed, clients: [toClient(a), toClient(b)] },
      (run) => linearizable(run.operations, Models.register(""))
    ),
  { arbitrary: { runs: 5, seed: 1 } }
)
