/**
 * Plans the stages that triggeredFaults.ts carries out. A bug needs several choices to coincide, so
 * most are made once per run, as its *style*, instead of once per stage. The rates were tuned on
 * the bug benchmark (docs/project/bug-benchmark.md).
 */
import type { Prng } from "../../../base/prng.ts"
import type { FaultLog } from "./faultLog.ts"
import { SHAPES, type Shape } from "./partitions.ts"
import type { Strategies, Strategy } from "./strategies.ts"

/** The choices of a style. Each run picks one item from each list. */
interface Style {
  readonly shape: Shape
  /** Short runs leave calls for after the faults, and long runs reach later views. */
  readonly stageCounts: ReadonlyArray<number>
  /** Lists of the numbers of stages that interrupt one step before a decision is awaited. */
  readonly depths: ReadonlyArray<ReadonlyArray<number>>
  readonly pause: ReadonlyArray<number>
  readonly restart: ReadonlyArray<number>
  /** Whether single messages are late, either during the stages or instead of them. */
  readonly stragglers: ReadonlyArray<"none" | "also" | "instead">
}

/** Isolation finds the most bugs, and finds them best if several stages in a row use it. */
const ISOLATION: Style = {
  shape: "isolate",
  stageCounts: [4, 10, 40, 40],
  depths: [[0], [0], [0, 1], [1], [1, 2], [2]],
  pause: [200, 600, 900, 900],
  restart: [0, 0, 500, 1000],
  stragglers: ["none", "none", "none", "also", "also", "instead"]
}

/** Cuts off one proposer after another in the middle of its messages, so that logs diverge. */
const MUTING: Style = {
  shape: "mute",
  stageCounts: [12],
  depths: [[1, 2], [12], [12]],
  pause: [0],
  restart: [0, 0, 0, 500],
  stragglers: ["none"]
}

/** A fault that the shrinker can remove without changing the random numbers of the others. */
export interface Planned {
  readonly position: number
  readonly random: Prng
}

export interface Stage extends Planned {
  /** A random number that selects the phase to interrupt, or `undefined` to await a decision. */
  readonly step?: number | undefined
  readonly restart?: Planned | undefined
  readonly pause?: Planned | undefined
}

export type StagePlan = ReturnType<typeof planStages>

/** Rates are per mille. Those in the result apply to each stage. */
export const planStages = (
  random: Prng,
  { allows, hasTimed }: Strategies,
  log: FaultLog,
  hasByzantine: boolean
) => {
  const rate = (strategy: Strategy, rates: ReadonlyArray<number>): number =>
    random.pick(rates) * Number(allows(strategy))
  const plan = (perMille: number): Planned | undefined =>
    log.plan(random.chance(perMille) ? [{ random: random.fork() }] : [])[0]
  // Most Byzantine tactics need isolation.
  const mutes = random.chance(hasByzantine ? 200 : 450) && allows("mute")
  const style = mutes ? MUTING : ISOLATION
  const pause = rate("pause", style.pause)
  const restart = rate("restart", style.restart)
  const stragglers = allows("straggle") ? random.pick(style.stragglers) : "none"
  return {
    shape: [style.shape, ...SHAPES].find(allows),
    stragglers,
    favorsProposals: mutes,
    hasStepCrashes: random.chance(rate("kill", [stragglers === "instead" ? 400 : 100])),
    conceal: rate("conceal", [0, 1000, 1000, 1000, 1000, 1000]),
    silence: rate("silence", [0, 0, 0, 300, 600]),
    bridges: random.pick([0, 0, 0, 0, 500, 1000]),
    /** Rarer with restarts, which expose a message sent before its fsync only if it is fast. */
    hasSlowLinks: random.chance(restart > 0 ? 600 : 900) && !hasTimed && !mutes,
    /** Stops the timers of one node, and of the nodes that are isolated. */
    lateNode: plan(rate("lateTimers", [300])),
    lateMinority: plan(rate("lateTimers", [600])),
    /** A partition before any event, which leaves the first round with a bare quorum. */
    opening: plan(500),
    stages: planSteps(random, style).flatMap((step): ReadonlyArray<Stage> => {
      const stage = plan(1000)
      const parts = { step, restart: plan(restart), pause: plan(pause) }
      return stage === undefined ? [] : [{ ...stage, ...parts }]
    })
  }
}

/**
 * Plans attempts that each interrupt one step a few times and then wait for a decision. Every
 * interruption leaves a minority with a value that a later round must not confuse with its own.
 */
const planSteps = (random: Prng, style: Style): ReadonlyArray<Stage["step"]> => {
  const length = random.pick(style.stageCounts)
  const depths = random.pick(style.depths)
  const steps: Array<Stage["step"]> = []
  while (steps.length < length)
    steps.push(...new Array(random.pick(depths)).fill(random.below(2 ** 30)), undefined)
  return steps
}
