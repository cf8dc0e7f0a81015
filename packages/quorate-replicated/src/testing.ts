/**
 * Deterministic simulation testing for services built with `quorate-replicated`.
 *
 * {@link checkReplicated} runs your commands on a simulated cluster while it injects faults. It
 * checks your invariant, the replication itself, and that commands terminate.
 *
 * @packageDocumentation
 */

import { CpuLimitError, runWithCpuLimit } from "./cpuLimit.ts"
import { formatReproduction } from "./internal/simulator.ts"
import type { Definition } from "./replicated.ts"
import type { Draw, Inputs as Draws } from "./simulation/clients.ts"
import { formatReport } from "./simulation/report.ts"
import { type ServiceRun, simulateService } from "./simulation/simulateService.ts"
import { InvalidStateError } from "./state/validState.ts"
import type { CommandGuard, TypedProgram } from "./versions.ts"

/** The options of {@link checkReplicated}. */
export interface CheckOptions<State> {
  /**
   * Returns false, or throws, if a state is invalid. Within a run, it receives the states in order.
   * Commands that commit together produce only one state.
   */
  readonly invariant?: (state: State) => unknown
  /**
   * The currently deployed version of the service. If it is set, each run starts with that version
   * and performs a rolling upgrade, with rollbacks and interrupted finalizations.
   * @defaultValue the `previous` of the service's definition
   */
  readonly previous?: { readonly definition: Definition<any, any, any, any, any> }
  /**
   * The number of runs. A run makes about 100 calls and takes about a second of CPU time.
   * @defaultValue 5
   */
  readonly runs?: number
  /**
   * The seed of the first run. Each further run uses the next seed.
   * @defaultValue 1
   */
  readonly seed?: number
}

/** An input generator for each command. A command without a generator is never called. */
type Inputs<Commands> = {
  readonly [Name in keyof Commands]?: Commands[Name] extends (
    state: never,
    input: infer Input
  ) => unknown
    ? (draw: Draw) => Input
    : never
}

/**
 * The number of executions that run under the watchdog, which catches infinite loops. The watchdog
 * costs a thread and up to a millisecond, which is too slow for all of a check's executions.
 */
const GUARDED_RUNS_MAX = 500
interface Budget {
  guarded: number
}

/**
 * Tests a service by running it on a simulated cluster, with random commands and random faults:
 * power failures, torn writes, corruption, partitions, disk loss and resizing. The replicas run the
 * production code in virtual time, without sockets or files. The same seed reproduces the same run.
 *
 * @param service the result of `replicated`
 * @param inputs an input generator for each command to call. A generator receives `draw`, which
 * returns one of its arguments at random.
 * @param options the invariant and the number of runs
 * @throws Error for the first run in which the invariant fails, a command takes too long, produces
 * an invalid state or throws an error other than `RejectedError`, or the cluster loses a command,
 * changes an outcome, diverges or stalls. The message lists the faults, recent calls and the seed.
 * @example
 * ```ts
 * import { RejectedError, replicated } from "quorate-replicated"
 * import { checkReplicated } from "quorate-replicated/testing"
 *
 * const stock = replicated({
 *   name: "stock",
 *   state: () => ({ items: 10 }),
 *   commands: {
 *     take: (state, count: number) => {
 *       if (count > state.items) throw new RejectedError("out of stock")
 *       state.items -= count
 *     }
 *   }
 * })
 *
 * await checkReplicated(
 *   stock,
 *   { take: (draw) => draw(1, 2, 5) },
 *   { invariant: ({ items }) => items >= 0 }
 * )
 * ```
 */
export const checkReplicated = async <State, Commands>(
  service: {
    readonly program: TypedProgram<State, Commands>
    readonly definition: Definition<any, any, any, any, any>
  },
  inputs: Inputs<Commands>,
  options: CheckOptions<State> = {}
): Promise<void> => {
  const { runs = 5, seed: first = 1, invariant } = options
  const { previous = service.definition.previous as CheckOptions<State>["previous"] } = options
  const budget = { guarded: GUARDED_RUNS_MAX }
  for (let seed = first; seed < first + runs; seed++) {
    const result = await simulateService({
      seed,
      definition: service.definition,
      previous: previous?.definition,
      inputs: inputs as Draws,
      invariant,
      faults: "all",
      guard: (fail) => makeGuard(budget, fail)
    })
    if (result.failure !== undefined) throw new Error(formatFailure(result, options, seed))
  }
}

const makeGuard = (budget: Budget, fail: (violation: string) => void): CommandGuard => {
  let tooLong: CpuLimitError | undefined
  return (name, command) => {
    // The run has already failed. Fail later commands at once, since each could be equally slow.
    if (tooLong !== undefined) throw tooLong
    try {
      return runWithCpuLimit(name, command, budget.guarded-- > 0)
    } catch (error) {
      if (error instanceof CpuLimitError) tooLong = error
      if (error === tooLong || error instanceof InvalidStateError) fail((error as Error).message)
      throw error
    }
  }
}

const formatFailure = (run: ServiceRun, options: CheckOptions<any>, seed: number): string => {
  return [
    formatReport(run),
    ...formatReproduction(
      "To reproduce the run, pass these options to checkReplicated.",
      options,
      seed
    )
  ].join("\n")
}
