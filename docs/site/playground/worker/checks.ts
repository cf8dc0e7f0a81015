/** Loads a project's files and collects the checks that its tests would run. */
import * as protobuf from "@bufbuild/protobuf"
import * as codegen from "@bufbuild/protobuf/codegenv2"
import * as wkt from "@bufbuild/protobuf/wkt"
import * as Effect from "effect/Effect"
import * as quorate from "quorate"
import * as blocks from "quorate/blocks"
import * as consensus from "quorate/consensus"
import * as testing from "quorate/testing"
import * as application from "../../../../gen/quorate/v1/application_pb.ts"
import * as call from "../../../../gen/quorate/v1/call_pb.ts"
import * as options from "../../../../gen/quorate/v1/options_pb.ts"
import * as proof from "../../../../gen/quorate/v1/proof_pb.ts"
import type { Files } from "../examples.ts"
import * as effect from "./effect.ts"
import * as vitest from "./vitest.ts"

/** The arguments of the first check of each kind. */
export interface Checks {
  simulation?: Parameters<typeof testing.Simulation.check<any, never>>
  modelCheck?: Parameters<typeof testing.ModelChecker.check<any>>
}

/** @param program the files, compiled to CommonJS */
export const collectChecks = (program: Files): Checks => {
  const checks: Checks = {}
  // Each test is interrupted at its check, which the playground runs with the user's options.
  const capture =
    <Kind extends keyof Checks>(kind: Kind) =>
    (...args: NonNullable<Checks[Kind]>) => {
      checks[kind] ??= args
      return Effect.interrupt
    }
  const modules = new Map<string, object>(
    Object.entries({
      "@bufbuild/protobuf": protobuf,
      "@bufbuild/protobuf/codegenv2": codegen,
      "@bufbuild/protobuf/wkt": wkt,
      "@effect/vitest": vitest,
      effect,
      quorate,
      "quorate/blocks": blocks,
      "quorate/consensus": consensus,
      "quorate/gen/quorate/v1/application_pb.js": application,
      "quorate/gen/quorate/v1/call_pb.js": call,
      "quorate/gen/quorate/v1/options_pb.js": options,
      "quorate/gen/quorate/v1/proof_pb.js": proof,
      "quorate/testing": {
        ...testing,
        Simulation: { ...testing.Simulation, check: capture("simulation") },
        ModelChecker: { ...testing.ModelChecker, check: capture("modelCheck") }
      }
    })
  )

  const load = (name: string): object => {
    const known = modules.get(name)
    if (known !== undefined) return known
    if (!(name in program)) throw new Error(`module "${name}" is not available in the playground`)
    const exports = {}
    modules.set(name, exports)
    const require = (wanted: string): object =>
      load(wanted.startsWith(".") ? new URL(wanted, `file:///${name}`).pathname.slice(1) : wanted)
    new Function("exports", "require", program[name]!)(exports, require)
    return exports
  }

  for (const name of Object.keys(program)) if (name.endsWith(".test.ts")) load(name)
  for (const test of vitest.tests) Effect.runSyncExit(test())
  return checks
}
