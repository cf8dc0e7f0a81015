import type { Limits } from "../../../base/limits.ts"
import type { Prng } from "../../../base/prng.ts"
import { CALL_TIMEOUT_MS_MAX } from "../../../wire/messages/message.ts"
import type { History } from "../../History.ts"
import type { Trust } from "../../invariants/trust.ts"
import type { Adversary } from "../adversary/adversary.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import type { SimProofs } from "../replica/simProofs.ts"
import { drawBehavior } from "../run/randomGroup.ts"
import type { SimulateOptions } from "../run/simulateOptions.ts"
import { drawSkewMs } from "../time/randomTimings.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { ClientProgram, type Program } from "./clientProgram.ts"
import { RandomWorkload } from "./randomCalls.ts"
import { SimClient, type Workload } from "./simClient.ts"

/** The parts of a run that a client needs. Most are described in `SimClientOptions`. */
interface ClientContext {
  readonly options: SimulateOptions
  readonly time: VirtualTime
  readonly random: Prng
  readonly limits: Limits
  readonly epochs: ReadonlyArray<SimEpoch>
  readonly signs: SimProofs | undefined
  readonly trust: Trust
  readonly adversary: Pick<Adversary, "strategies" | "pace" | "whenStable">
  readonly nextNumber: () => number
  readonly operations: History
  readonly calls: History
  /** Collects the errors that ended client programs. */
  readonly errors: Array<string>
}

/**
 * Creates a simulated client with a random clock skew and behavior.
 *
 * @param program the program that the client runs, or `undefined` for a random workload
 */
export const makeClient = (
  endpoint: number,
  program: Program | undefined,
  {
    options,
    trust,
    operations,
    calls,
    errors,
    adversary: { strategies, pace, whenStable },
    ...shared
  }: ClientContext
): SimClient => {
  const { time, random, epochs } = shared
  const { spec, choices } = options
  const trustsFaulty = trust.getClass(endpoint) < 0
  const mustProgress = trust.mustProgress(endpoint)
  const skewMs = drawSkewMs(random)
  const behavior = drawBehavior(random, options, strategies)
  const makeWorkload = (client: SimClient): Workload => {
    if (program === undefined) {
      const timeoutMs = CALL_TIMEOUT_MS_MAX
      const first = Math.abs(options.seed) + endpoint
      return new RandomWorkload({ client, time, random, behavior, choices, first, timeoutMs, pace })
    }
    return new ClientProgram({
      client,
      time,
      random,
      program,
      pace,
      // If this client is not guaranteed progress, the run would end before releasing its
      // operations.
      whenStable: mustProgress ? whenStable : (call) => call(),
      methods: spec.methods,
      history: operations,
      pauseMsMax: behavior.gapMsMax,
      onDefect: (detail) =>
        trustsFaulty
          ? errors.push(detail)
          : epochs[0]!.checkers.fail({ property: "client defect", detail }),
      onError: (what) => errors.push(what)
    })
  }
  const { duplicates } = behavior
  return new SimClient({
    ...shared,
    endpoint,
    skewMs,
    duplicates,
    history: calls,
    makeWorkload,
    trustsFaulty,
    mustProgress
  })
}
