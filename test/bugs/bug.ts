/** The form of the entries of the bug benchmark (docs/project/bug-benchmark.md). */
import * as Context from "effect/Context"
import type { NodeId, Protocol, Service } from "quorate"
import type { Simulation, Verdict } from "quorate/testing"
import {
  checkRun,
  type Property,
  type SimulateOptions,
  type Strategy,
  toSimulateOptions
} from "../../src/testing/internal.ts"

/** A bug that the benchmark finds within this many runs must not be marked as rare. */
export const USUAL_RUNS_MAX = 20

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
  /** The tests do not search for a rare bug. See {@link USUAL_RUNS_MAX}. */
  readonly isRare?: true
  /**
   * A test that fails with the bug. A rare bug that reverts a fix in this repository needs either
   * such a test or a counterexample.
   */
  readonly regressionTest?: { readonly file: string; readonly title: string }
  /** Shows a rare bug. Other bugs have none, because the tests search for them. */
  readonly counterexample?: Counterexample
}

/** The bugs of one protocol, with the test that its author would write. */
export interface Suite {
  readonly options: Omit<SimulateOptions, "seed">
  readonly property: Property | undefined
  /** Runs the default simulation once, and returns the violation that it finds. */
  readonly simulate: (seed: number, without?: ReadonlyArray<Strategy>) => string | undefined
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
): Suite => {
  const options = toSimulateOptions(test.protocol, test.options, Context.empty())
  const property = test.property as Property | undefined
  const simulate: Suite["simulate"] = (seed, without) =>
    checkRun({ ...options, without, seed }, property).reason
  return { options, property, simulate, bugs }
}
