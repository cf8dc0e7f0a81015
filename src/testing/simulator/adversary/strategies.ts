/**
 * Selects the strategies of a run. Faults can mask each other: a node that keeps crashing never
 * leads for long enough to show a bug in a view change. Each run therefore uses a random subset.
 *
 * @source Groce, Zhang, Eide, Chen and Regehr, Swarm testing, ISSTA 2012
 */
import { Prng } from "../../../base/prng.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import { MUTATIONS } from "./messageMutator.ts"

/** The time by which the nodes have usually started and connected. */
export const FAULTS_FROM_MS = 300
/**
 * Timeouts that double during triggered faults grow to about the length of those faults, and the
 * next few leaders may be faulty. Such a run therefore also waits for this multiple of that length.
 */
export const BACKOFF_MULTIPLE = 4
/** The number of base timeouts within which an idle protocol must reset its backoff. */
export const STABLE_TIMEOUTS = 10
/** Long enough for a dozen view changes with timeouts of a second or more. */
const TRIGGERED_MS_MAX = 60_000

/** A long run costs as much as dozens of others, so its seeds are fixed, and one comes early. */
export const [LONG_RUN_EVERY, FIRST_LONG_RUN] = [100, 10]

/** The faults that start at random times. Each is also a key of the `faults` option. */
export const TIMED_FAULTS = [
  "partition",
  "partitionOneWay",
  "delay",
  "crash",
  "diskError",
  "diskStall",
  "diskLoss",
  "diskRollback",
  "clientCrash",
  "link"
] as const
export type FaultKind = (typeof TIMED_FAULTS)[number] | "lateTimers" | "slowEffects"
export const FAULT_KINDS: ReadonlyArray<FaultKind> = [...TIMED_FAULTS, "lateTimers", "slowEffects"]

/** The faults that start at protocol events, with the key of `faults` that controls each. */
const TRIGGERED = {
  isolate: "delay",
  mute: "delay",
  pause: "delay",
  straggle: "delay",
  lateTimers: "lateTimers",
  restart: "crash",
  kill: "crash",
  stop: "diskLoss"
} as const satisfies { readonly [strategy: string]: FaultKind }

/** The faults that start at a node's own work, and accompany both timed and triggered faults. */
const LOCAL = {
  slowEffects: "slowEffects",
  writeCrash: "crash"
} as const satisfies { readonly [strategy: string]: FaultKind }

const KINDS = { ...TRIGGERED, ...LOCAL }

/** What colluding Byzantine nodes do. See coalition.ts. */
const MESSAGE_TACTICS = [...MUTATIONS, "mirror", "conceal", "corrupt"] as const
const TACTICS = [...MESSAGE_TACTICS, "silence"] as const
export type Tactic = (typeof TACTICS)[number]

/** Returns true if the strategy acts on single messages, and so may occur many times in a run. */
export const isMessageTactic = (strategy: Strategy): boolean =>
  ["straggle", "replayStatements", ...MESSAGE_TACTICS].includes(strategy)

const OTHERS = ["malformed", "replayStatements", "slowNetwork", "longRun", "smallGroup"] as const
export type Strategy = FaultKind | keyof typeof KINDS | Tactic | (typeof OTHERS)[number]
export const TRIGGERED_STRATEGIES = Object.keys(TRIGGERED) as ReadonlyArray<Strategy>
export const STRATEGIES: ReadonlyArray<Strategy> = [
  ...TIMED_FAULTS,
  ...(Object.keys(KINDS) as ReadonlyArray<Strategy>),
  ...TACTICS,
  ...OTHERS
]

/** Returns the key of `faults` that controls a strategy. Byzantine behavior has none. */
export const getFaultKind = (strategy: Strategy): FaultKind | undefined =>
  KINDS[strategy as keyof typeof KINDS] ?? TIMED_FAULTS.find((kind) => kind === strategy)

/**
 * The faults that the simulator injects: `"all"`, `"none"` (only short message delays), or an
 * object such as `{ diskLoss: false }`. In an object, `false` disables a kind of fault, `true`
 * requires it to occur in some run, and omitted kinds stay enabled.
 *
 * Most runs start their delays and crashes at protocol events, such as the first
 * decision at an index. The others start faults of all kinds at random times.
 *
 * - `partition`: some nodes lose their connections and cannot reconnect for a while.
 * - `partitionOneWay`: one direction of a connection silently drops all messages.
 * - `delay`: messages are held on some links, for example on all links of the node that has just
 *   voted, and then delivered in order.
 * - `crash`: nodes are killed and restart from their disks, for example just after a write.
 * - `diskError`: a write fails, so the node halts and restarts.
 * - `diskStall`: a disk completes no fsync for a while.
 * - `diskLoss`: a node loses its disk, and usually fails permanently.
 * - `diskRollback`: a node restarts from an older copy of its disk.
 * - `lateTimers`: the protocol's timers do not fire on some nodes for a while. Clocks are not
 *   affected. Disable this fault if safety depends on a timer, as in a lease that is not measured
 *   with `clock`.
 * - `slowEffects`: some of the Effects that handlers return start up to 5 seconds late.
 * - `clientCrash`: a client is killed or interrupted.
 * - `link`: a fault below the message level, which only the `"links"` transport simulates.
 * @inline
 */
export type Faults = "none" | "all" | { readonly [Kind in FaultKind]?: boolean }

export interface Strategies {
  /** Returns true unless the options rule the strategy out. */
  readonly allows: (strategy: Strategy) => boolean
  readonly hasTimed: boolean
  readonly hasTriggered: boolean
  /** The time at which the timed faults end, or 0 if there are none. */
  readonly timedEndMs: number
  /** The latest time at which any fault ends. */
  readonly endMsMax: number
  /** How the Byzantine nodes behave, unless the test scripts them. */
  readonly byzantine: "coalition" | "malformed"
  /** The probability that a node compacts its log at a tick. */
  readonly compactsPerMille: number
  /** The extra test that follows the workload. A protocol without lanes or timers skips it. */
  readonly epilogue: "longRun" | "slowNetwork" | undefined
  /** The source of the adversary's further choices. */
  readonly random: Prng
}

export const drawStrategies = (options: {
  readonly seed: number
  readonly spec?: ProtocolSpec
  readonly faults: Faults
  readonly without?: ReadonlyArray<Strategy> | undefined
  readonly epochs?: number
  readonly durable?: boolean
  readonly hasEpilogues?: boolean | undefined
}): Strategies => {
  const { seed, faults, without = [], epochs = 1, durable = true } = options
  // A separate generator keeps the group and its limits independent of the strategies.
  const random = new Prng(-seed).fork().fork()
  const allows = (strategy: Strategy): boolean => {
    const kind = getFaultKind(strategy)
    if (without.includes(strategy)) return false
    return kind === undefined || faults === "all" || (faults !== "none" && faults[kind] !== false)
  }
  const mayTrigger = TRIGGERED_STRATEGIES.some(allows)
  const hasTriggered = random.chance(750) && mayTrigger
  const hasTimed = faults !== "none" && (random.chance(70) || !hasTriggered)
  const isMalformed = random.chance(hasTriggered ? 0 : 500)
  const timedEndMs = hasTimed ? 2750 + 750 * epochs : 0
  // An outage of many windows is like a permanent failure, which a test may rule out. Without
  // disks, the restarts during that outage would exceed the fault budget.
  const mayStop = allows("stop") && allows("crash") && durable
  const isLong = Math.abs(seed) % LONG_RUN_EVERY === FIRST_LONG_RUN && mayStop
  const epilogue = isLong ? "longRun" : random.chance(100) ? "slowNetwork" : undefined
  const hasEpilogue = options.hasEpilogues === true && faults !== "none" && epilogue !== undefined
  // A long run without lanes lasts for far fewer ticks than one that must pass their windows.
  const longRunRates = options.spec?.stateful?.lanes === undefined ? [100] : [5]
  return {
    compactsPerMille: faults === "none" ? 0 : random.pick(isLong ? longRunRates : [0, 0, 30, 100]),
    epilogue: hasEpilogue && allows(epilogue) ? epilogue : undefined,
    allows,
    hasTimed,
    hasTriggered,
    timedEndMs,
    random,
    endMsMax: hasTriggered ? TRIGGERED_MS_MAX : timedEndMs,
    byzantine: isMalformed && allows("malformed") ? "malformed" : "coalition"
  }
}
