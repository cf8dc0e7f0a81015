/** The form of the entries of the bug benchmark (docs/project/bug-benchmark.md). */
import * as Context from "effect/Context"
import type { NodeId, Protocol, Service } from "quorate"
import type { Simulation, Verdict } from "quorate/testing"
import {
  type Property,
  type SimulateOptions,
  toSimulateOptions
} from "../../src/testing/internal.ts"

/** Replacements by path in the repository. Each `correct` text must occur exactly once. */
export interface Edits {
  readonly [file: string]: ReadonlyArray<readonly [correct: string, buggy: string]>
}

/** Runs a scripted schedule or the model checker, and returns the violation that it finds. */
export type Counterexample = () => string | undefined | Promise<string | undefined>

export interface Bug {
  /** What the buggy protocol does, as one sentence without a period. */
  readonly summary: string
  /** The report or paper that describes the bug, or the rule that it breaks. */
  readonly source: string
  readonly edits: Edits
  /** Matches the failures that the bug causes. */
  readonly violation: RegExp
  /** A seed with which the default simulation finds the bug. */
  readonly seed?: number
  /** Other ways to show the bug, by name. A bug without a `seed` needs at least one. */
  readonly counterexamples?: { readonly [name: string]: Counterexample }
}

/** The bugs of one protocol, with the test that its author would write. */
export interface Suite {
  readonly options: Omit<SimulateOptions, "seed">
  readonly property: Property | undefined
  readonly bugs: { readonly [name: string]: Bug }
}

/**
 * Takes the arguments of `Simulation.check`. They describe a group and its requests, and cannot
 * select faults or script an attack.
 */
export const defineSuite = <Self, RC = never>(
  test: {
    readonly protocol: Protocol<Self, never>
    readonly options: Omit<Simulation.Options<Self, RC>, "faults" | "byzantine"> & {
      readonly byzantine?: number | ReadonlyArray<NodeId>
    }
    readonly property?: (
      run: Simulation.Run<Service.MethodsOf<Self>>
    ) => Verdict | ReadonlyArray<Verdict>
  },
  bugs: Suite["bugs"]
): Suite => ({
  options: toSimulateOptions(test.protocol, test.options, Context.empty()),
  property: test.property as Property | undefined,
  bugs
})
