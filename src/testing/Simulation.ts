/**
 * Tests a protocol, and the programs that call it, in many short simulated runs. Each run is a pure
 * function of its seed. Nodes crash or are Byzantine, connections break, disks lose writes, and
 * clients retry.
 */
import * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import { LIMITS, type Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumRules } from "../quorum/QuorumSystem.ts"
import type { GroupConfig } from "../runtime/group/Group.ts"
import type { InputInit, KeyOf, MethodsOf, Protocol } from "../runtime/Service.ts"
import type { Attack } from "../runtime/server/Attack.ts"
import type { ProtocolSpec } from "../server/types/protocol.ts"
import type { Verdict } from "./linearizability/properties.ts"
import type { Program } from "./simulator/client/clientProgram.ts"
import type { CallChoice } from "./simulator/client/randomCalls.ts"
import { checkRun } from "./simulator/run/checkRun.ts"
import { VacuityCheck } from "./simulator/run/coverage.ts"
import { explain } from "./simulator/run/explain.ts"
import { loadSeeds, saveSeed } from "./simulator/run/files.ts"
import { type GroupOptions, loadGroupOptions } from "./simulator/run/groupFile.ts"
import type { RecoveryBound } from "./simulator/run/recovery.ts"
import { getMethod, type Run } from "./simulator/run/run.ts"
import type {
  Faults,
  LearnerOptions,
  NetworkKind,
  SimulateOptions
} from "./simulator/run/simulateOptions.ts"
import { getCpuMs } from "./simulator/time/cpuMs.ts"

export {
  type Costs,
  type Fault,
  type Measurement,
  type MeasureOptions,
  measure
} from "./measure.ts"

/** Names of the calls of a service that the simulator's clients can make. */
type CallName<M> = KeyOf<M, "multiparty"> | KeyOf<M, "unary">

/** `R`: the services that the programs of clients need. */
export interface Options<Self, R = never, M = MethodsOf<Self>>
  extends LearnerOptions,
    Pick<SimulateOptions, "allowBlocking" | "sites" | "windows" | "highIndexes"> {
  /** The number of nodes. Required unless `group` is set. */
  readonly nodes?: number
  /**
   * The path or the contents of a group file, so that you can simulate the file that you deploy.
   * The file determines the members, the fault model, durability, quorums, learners, link
   * encryption and limits, so the corresponding options must not be set. Addresses are not dialed,
   * and the file needs no keys. In a Byzantine group, `byzantine` defaults to the number of
   * tolerated faults, or to 0 if the group has learners.
   *
   * @example
   * Simulation.check(Bracha, { group: "group.json", calls: { broadcast: [{ text: "a" }] } })
   */
  readonly group?: string | GroupConfig
  /**
   * Programs of clients, each in a process of its own. They may do whatever an Effect can do in
   * virtual time: call the group, sleep, retry. They must end. One that waits for a promise or for
   * IO never does. A defect, such as a failed assertion, fails the run; a typed error does not.
   */
  readonly clients?: ReadonlyArray<Effect.Effect<unknown, unknown, R>>
  /** Requests by method. Several clients send them in turns. */
  readonly calls?: { readonly [K in CallName<M>]?: ReadonlyArray<InputInit<M, K>> }
  /** Runs, with seeds `seed`, `seed` + 1, …; default 100. */
  readonly runs?: number
  /** The seed of the first run; default 1. */
  readonly seed?: number
  /** Starts no run after this many seconds of CPU time; default: all runs. */
  readonly cpuSecondsMax?: number
  /** Called after each run that has passed. */
  readonly onProgress?: (soFar: SimulationResult) => void
  /** A folder that keeps the seeds of failed runs. They run first the next time. */
  readonly corpus?: string
  /** The folder for the page that shows a failed run. Default: the system's temporary folder. */
  readonly diagramDir?: string
  /** "none": messages are delayed, and nothing else goes wrong. Default "all". */
  readonly faults?: Faults
  /**
   * The number of Byzantine nodes, or their ids. They may be silent, or send different messages to
   * each receiver. If it is given, also as 0, the fault model of the group is Byzantine. Default: a
   * crash group, or with learners a Byzantine one.
   */
  readonly byzantine?: number | ReadonlyArray<NodeId> | ByzantineOptions<Self>
  /** As in a group file: the faulty nodes that the group survives. Default: as many as can be. */
  readonly f?: number
  /** As in a group file: quorums by name. */
  readonly quorums?: QuorumRules
  /** The number of epochs. The members differ from one to the next; default 1. */
  readonly epochs?: number
  /** Nodes have disks; default true. Without disks, only as many nodes restart as may fail. */
  readonly durable?: boolean
  /** A node that the protocol needs for good. It never loses its disk. */
  readonly leader?: NodeId
  /**
   * "envelopes": messages over simple connections, fast. "links": the links of production, over
   * streams that break at any byte. Default "envelopes".
   */
  readonly transport?: NetworkKind
  /**
   * A node may miss decisions for ever, for example until the next checkpoint. Default: each
   * decision reaches all correct nodes.
   */
  readonly mayLag?: boolean
  /**
   * Checks bounded recovery at the end of each run: after more faults and a stable period, the
   * group must replace an unresponsive leader within this bound. The protocol's `leader` hook
   * identifies the leader; without it, a random node fails and a client makes one call per
   * member. The client repeats the first multiparty request of `calls`. Default: no check.
   *
   * @example
   * recovery: { timeoutMs: 500, multiple: 3 }
   */
  readonly recovery?: RecoveryBound
  /** Limits that are not drawn from the seed. */
  readonly limits?: Partial<Limits>
}

/** Byzantine nodes that follow a plan, and sign with their own keys. */
export interface ByzantineOptions<Self> {
  /** Their number, or their ids; default 1. */
  readonly nodes?: number | ReadonlyArray<NodeId>
  /** Handlers for the same service. Default: those of the correct nodes. */
  readonly faultyProtocol?: Protocol<Self, never>
  /** Changes their messages, for example into different ones for each receiver. */
  readonly attack?: Attack
}

/** A run broke a promise. The message tells what happened, and how to repeat it. */
export class SimulationError extends Data.TaggedError("SimulationError")<{
  readonly seed: number
  /** What went wrong. */
  readonly reason: string
  readonly message: string
}> {}

/** The size of a simulation without failures. */
export interface SimulationResult {
  readonly runs: number
  /** Calls that were answered, over all runs. */
  readonly completed: number
  readonly steps: number
}

/**
 * Runs `protocol` under random schedules. Checks in each run that Quorate keeps its promises, that
 * correct nodes give the same answers, that each decision reaches all of them, that clients end,
 * and `property`. Effects of entry handlers run synchronously, with the services of the context.
 *
 * Fails with {@link SimulationError} at the first run in which a check fails. It also fails if the
 * runs prove nothing: no answer, no property for the answers, or none of the wanted faults.
 */
export const check = <Self, R, RC = never>(
  protocol: Protocol<Self, R>,
  options: Options<Self, RC>,
  property?: (run: Run<MethodsOf<Self>>) => Verdict | ReadonlyArray<Verdict>
): Effect.Effect<SimulationResult, SimulationError, R | Exclude<RC, Self>> =>
  Effect.gen(function* () {
    const context = yield* Effect.context<R | Exclude<RC, Self>>()
    const {
      runs = 100,
      seed: first = 1,
      cpuSecondsMax = Number.POSITIVE_INFINITY,
      corpus
    } = options
    const { spec } = protocol
    const base = toSimulateOptions(protocol, options, context as Context.Context<never>)
    const evidence = new VacuityCheck(spec, options, property !== undefined)
    const kept = corpus === undefined ? [] : loadSeeds(corpus, spec.name)
    const seeds = [...kept, ...Array.from({ length: runs }, (_, i) => first + i)]
    const endMs = getCpuMs() + cpuSecondsMax * 1000
    for (const seed of seeds) {
      if (evidence.runs > 0 && getCpuMs() >= endMs) break
      const checked = checkRun({ ...base, seed }, property as never)
      const { run, reason } = checked
      if (reason !== undefined) {
        const failed = { run, why: reason }
        const explained = explain({ ...base, seed }, failed, property as never, options.diagramDir)
        if (corpus !== undefined) saveSeed(corpus, spec.name, seed, explained.message)
        return yield* new SimulationError({ seed, ...explained })
      }
      evidence.add(checked)
      options.onProgress?.(toResult(evidence))
      // Runs are synchronous, so the check can be interrupted only between two of them.
      yield* Effect.yieldNow
    }
    const reason = evidence.findGap()
    if (reason !== undefined)
      return yield* new SimulationError({ seed: first, reason, message: reason })
    return toResult(evidence)
  })

const toResult = ({ runs, completed, steps }: VacuityCheck): SimulationResult => ({
  runs,
  completed,
  steps
})

export const toSimulateOptions = <Self, R, RC>(
  protocol: Protocol<Self, R>,
  options: Options<Self, RC>,
  context: Context.Context<never>
): Omit<SimulateOptions, "seed"> => {
  const { spec } = protocol
  const { nodes = 0, byzantine, clients = [], calls, faults = "all", epochs = 1 } = options
  const { durable = true, leader, transport = "envelopes", limits, f, quorums } = options
  const { learners, agree, allowBlocking, mayLag = false, sites, windows } = options
  const isByzantine = byzantine !== undefined || learners !== undefined
  const evil = typeof byzantine === "object" && !("length" in byzantine) ? byzantine : undefined
  const faulty =
    evil === undefined
      ? (byzantine as Exclude<typeof byzantine, ByzantineOptions<Self>>)
      : (evil.nodes ?? 1)
  const programs = toPrograms(protocol, clients, context)
  const file = readFileOptions(options)
  const tolerated = file?.model === "byzantine" ? file.f : undefined
  return {
    spec,
    nodes,
    f,
    quorums,
    faults,
    epochs,
    durable,
    leader,
    programs,
    crash: true,
    byzantine: faulty ?? tolerated ?? 0,
    model: isByzantine ? "byzantine" : "crash",
    learners,
    agree,
    allowStalls: options.allowStalls,
    allowBlocking,
    sites,
    windows,
    highIndexes: options.highIndexes,
    recovery: options.recovery,
    choices: calls === undefined ? [] : encodeCalls(spec, calls),
    network: transport,
    guarantees: { totality: !mayLag && "decisions", quorums: false },
    limits: { bodyBytesMax: LIMITS.bodyBytesMax, ...limits },
    services: context,
    ...(evil && { byzantineSpec: (evil.faultyProtocol ?? protocol).spec, attack: evil.attack }),
    ...file
  }
}

/** The options that a group file replaces. */
const FILE_OPTIONS = [
  "nodes",
  "f",
  "quorums",
  "durable",
  "learners",
  "agree",
  "allowStalls"
] as const

/** @throws RangeError unless either `group` or `nodes`, but not both, describes the group */
const readFileOptions = <Self, RC>(options: Options<Self, RC>): GroupOptions | undefined => {
  if (options.group === undefined) {
    if (options.nodes === undefined) throw new RangeError("missing option: set `nodes` or `group`")
    return undefined
  }
  const conflict = FILE_OPTIONS.find((name) => options[name] !== undefined)
  if (conflict !== undefined)
    throw new RangeError(
      `conflicting options: the group file determines \`${conflict}\`; remove it`
    )
  const file = loadGroupOptions(options.group)
  if (file.model === "crash" && options.byzantine !== undefined)
    throw new RangeError('conflicting options: `byzantine` needs "faults": "byzantine" in the file')
  return file
}

/**
 * Makes what simulated clients run.
 * @param clients see {@link Options.clients}
 * @param context the services that they need beside the client of the protocol
 */
export const toPrograms = <Self, R, RC>(
  protocol: Protocol<Self, R>,
  clients: ReadonlyArray<Effect.Effect<unknown, unknown, RC>>,
  context: Context.Context<never> = Context.empty()
): ReadonlyArray<Program> =>
  clients.map((effect) => (port) => ({
    effect: effect as Effect.Effect<unknown, unknown>,
    context: Context.merge(context, protocol["~quorate/Protocol"].client(port))
  }))

/**
 * Encodes the requests in `calls`.
 * @param calls requests by the local name of a method that clients can call
 */
export const encodeCalls = (
  spec: ProtocolSpec,
  calls: { readonly [method: string]: ReadonlyArray<object> | undefined }
): ReadonlyArray<CallChoice> => {
  const choices: Array<CallChoice> = []
  const names = Object.keys(calls)
  const rounds = Math.max(0, ...names.map((name) => calls[name]?.length ?? 0))
  for (let i = 0; i < rounds; i++) {
    for (const name of names) {
      const init = calls[name]?.[i]
      if (init === undefined) continue
      const method = getMethod(spec, name)
      choices.push({ method, body: method.input.encode(init) })
    }
  }
  if (choices.length === 0) throw new RangeError("calls: name at least one request")
  return choices
}
