/**
 * Deterministic simulation testing for services built with `quorate/replicated`.
 *
 * {@link checkReplicated} runs your commands on a simulated cluster while it injects faults. It
 * checks your invariant, the replication itself, and that commands terminate. In Byzantine mode it
 * also checks that commands are deterministic.
 *
 * @packageDocumentation
 */

import { bytesEqual } from "../../../src/base/bytes.ts"
import { Prng } from "../../../src/base/prng.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { formatReproduction } from "../../../src/testing/report/reproduction.ts"
import { CpuLimitError, runWithCpuLimit } from "./cpuLimit.ts"
import { runDeterministic } from "./deterministic.ts"
import { RejectedError, toError, toFailure } from "./errors.ts"
import type { Definition } from "./replicated.ts"
import type { Draw, Inputs as Draws } from "./simulation/clients.ts"
import { formatValue } from "./simulation/observer.ts"
import { formatReport } from "./simulation/report.ts"
import { type ServiceRun, simulateService } from "./simulation/simulateService.ts"
import { freeze, runOnDraft } from "./state/draft.ts"
import { bindCommand, type CommandGuard, type Program, type TypedProgram } from "./versions.ts"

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
  readonly previous?: { readonly definition: Definition<any, any, never, any> }
  /**
   * The fault model. `byzantine` runs four replicas with PBFT, and also checks that every command
   * is deterministic.
   * @defaultValue "crash"
   */
  readonly faults?: "crash" | "byzantine"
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
 * @param options the invariant, the fault model and the number of runs
 * @throws Error for the first run in which the invariant fails, a command takes too long or throws
 * an error other than `RejectedError`, or the cluster loses a command, diverges or stalls. The
 * message lists the faults, the last calls and the seed.
 * @example
 * ```ts
 * import { RejectedError, replicated } from "quorate/replicated"
 * import { checkReplicated } from "quorate/replicated/testing"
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
    readonly definition: Definition<any, any, never, any>
  },
  inputs: Inputs<Commands>,
  options: CheckOptions<State> = {}
): Promise<void> => {
  const { runs = 5, seed: first = 1, faults: mode = "crash", invariant } = options
  const { previous = service.definition.previous as CheckOptions<State>["previous"] } = options
  const budget = { guarded: GUARDED_RUNS_MAX }
  const draws = inputs as Draws
  if (mode === "byzantine") checkDeterminism(service.program as Program<any>, draws, first, budget)
  for (let seed = first; seed < first + runs; seed++) {
    const result = await simulateService({
      seed,
      mode,
      definition: service.definition,
      previous: previous?.definition,
      inputs: draws,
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
    // If the watchdog terminates a command, the code that would restore these globals never runs.
    const [clock, random] = [Date, Math.random]
    try {
      return runWithCpuLimit(name, command, budget.guarded-- > 0)
    } catch (error) {
      if (error instanceof CpuLimitError) {
        tooLong = error
        fail(error.message)
      }
      throw error
    } finally {
      globalThis.Date = clock
      Math.random = random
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

/** Executes random commands twice on the same state, and throws if the outcomes differ. */
const checkDeterminism = (
  program: Program<any>,
  inputs: Draws,
  seed: number,
  budget: Budget
): void => {
  const random = new Prng(seed)
  const draws = Object.entries(inputs)
  const states = [0, 1].map(() => freeze(runDeterministic(0, "", program.initial)))
  if (!bytesEqual(encodeState(states[0]), encodeState(states[1])))
    throw new Error(
      "nondeterministic initial state: " +
        "Byzantine mode requires the same initial state on every replica"
    )
  let state: unknown = states[0]
  for (let i = 0; i < DETERMINISM_RUNS; i++) {
    const [name, draw] = random.pick(draws)
    const input = draw((...items) => random.pick(items))
    const [first, second] = [0, 1].map(() => {
      try {
        const command = () => runOnDraft(state, bindCommand(program, { name, input }))
        // The inner call gives every attempt the same clock and random numbers. The outer call
        // restores the globals, which an attempt cannot do if the watchdog terminates it.
        const again = () => runDeterministic(i, `${i}`, command)
        return runDeterministic(i, "", () => runWithCpuLimit(name, again, budget.guarded-- > 0))
      } catch (error) {
        if (error instanceof CpuLimitError) throw error
        const shown = error instanceof RejectedError ? toError(toFailure(error), {}) : undefined
        return { state, result: shown ? { error: String(shown), ...shown } : String(error) }
      }
    })
    if (!bytesEqual(encodeState(first), encodeState(second))) {
      const problem =
        `${name}(${formatValue(input)}) produced both ` +
        `${formatValue(first)} and ${formatValue(second)}`
      throw new Error(
        `nondeterministic command: ${problem}; Byzantine mode requires deterministic commands`
      )
    }
    state = first!.state
  }
}
const DETERMINISM_RUNS = 100
