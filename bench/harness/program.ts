/**
 * Turns a protocol and a client call into a benchmark that runs unchanged as local processes, on
 * remote hosts or in the simulator's virtual time.
 */
import { registerHooks } from "node:module"
import { resolve } from "node:path"
import { pathToFileURL } from "node:url"
import { Effect } from "effect"
import type { FaultModel, Protocol } from "quorate"
import { type Attack, Simulation } from "quorate/testing"
import { deriveGroup } from "../../src/runtime/group/requirements.ts"
import { connect, type ServiceKey, serve, writeGroup } from "./quorate.ts"
import type { ClusterBench, Measurement, Settings } from "./types.ts"

/** A constant, or a function of the run's settings. */
type BySettings<A> = A | ((settings: Settings) => A)

/** The default export of a file that is passed to `npm run bench -- FILE`. */
export interface Program<Self> {
  /** The generated service class. */
  readonly service: ServiceKey<Self, any>
  readonly protocol: BySettings<Protocol<Self, never>>
  /**
   * The group's fault model. Required if `protocol` is a function. Defaults to the model that the
   * protocol requires, or else crash.
   */
  readonly faults?: FaultModel
  /** Whether nodes use a write-ahead log. Defaults to true. */
  readonly durable?: boolean
  /** The operation to measure, which the client runs repeatedly. */
  readonly call: BySettings<Effect.Effect<unknown, unknown, Self>>
  /** The attack that node 1 runs with `--fault byzantine`. */
  readonly attack?: Attack.Attack
  /**
   * Looks up the leader, which `--fault crash` and `--fault pause` then target instead of node 1.
   * It runs after the warm-up, during which the leader may change. It does not run in virtual time.
   */
  readonly leader?: Effect.Effect<number, unknown, Self>
  /** Setup that each client runs before its first call. It does not run in virtual time. */
  readonly setup?: BySettings<Effect.Effect<unknown, unknown, Self>>
}

const resolveSetting = <A extends object>(given: BySettings<A>, settings: Settings): A =>
  typeof given === "function" ? given(settings) : given

export const makeBench = <Self>(description: string, program: Program<Self>): ClusterBench => {
  const { service, protocol, durable = true, call, attack, setup = Effect.void } = program
  if (typeof protocol === "function" && program.faults === undefined)
    throw new Error(`missing "faults" in ${description}, whose protocol depends on the settings`)
  const smallest = deriveGroup(typeof protocol === "function" ? {} : protocol.spec, {
    model: program.faults
  })
  const faults = smallest.model
  const isByzantine = faults !== "crash"
  return {
    kind: "cluster",
    description,
    transports: ["http2", "tcp"],
    security: isByzantine ? ["encrypted"] : ["plaintext", "encrypted"],
    faults: attack === undefined ? ["crash", "pause"] : ["crash", "pause", "byzantine"],
    nodes: smallest.nodes,
    inflight: 64,
    payloadBytes: 16,
    prepare: (settings) => {
      const { spec } = resolveSetting(protocol, settings)
      const { f } = deriveGroup(spec, { model: faults, nodes: settings.nodes })
      return writeGroup(settings, { faults, durable, f })
    },
    node: (settings, id) => {
      const isAttacking = settings.fault === "byzantine" && id === 1
      return serve(
        settings,
        id,
        resolveSetting(protocol, settings),
        isAttacking ? { attack: attackOnSignal(attack!) } : {}
      )
    },
    client: (settings) => {
      const operation = resolveSetting(call, settings)
      const options = { first: resolveSetting(setup, settings), leader: program.leader }
      return connect(settings, service, () => operation, options)
    },
    virtual: (settings) => measureSimulated(program, settings)
  }
}

/** Keeps the attack inactive until the process receives SIGUSR2. */
const attackOnSignal = (attack: Attack.Attack): Attack.Attack => {
  let isAttacking = false
  process.once("SIGUSR2", () => (isAttacking = true))
  return { ...attack, isActive: () => isAttacking }
}

/**
 * The simulator's CPU cost model. It was fitted to reliable broadcast on 4 and 16 real nodes, which
 * it matches to within a third, and is used for all other programs without refitting.
 */
const COST_US = { turn: 60, frame: 12, message: 1.5, signature: 80 }

const measureSimulated = async <Self>(
  program: Program<Self>,
  settings: Settings
): Promise<Measurement> => {
  const { nodes, inflight, ratePerSec, seconds, warmupSeconds, sites } = settings
  const attack = settings.fault === "byzantine" ? { attack: program.attack! } : {}
  const { opsPerSec, nodesUsPerOp, messagesPerOp, ...measured } = await Effect.runPromise(
    Simulation.measure(
      resolveSetting(program.protocol, settings),
      resolveSetting(program.call, settings),
      {
        nodes,
        inflight,
        seconds,
        warmupSeconds,
        costUs: COST_US,
        ...(program.faults && { model: program.faults }),
        ...(ratePerSec !== undefined && { ratePerSec }),
        ...(sites && { sites, site: sites.names[sites.client]! }),
        ...(settings.fault && { faults: [{ node: 1, afterSeconds: seconds / 3, ...attack }] })
      }
    )
  )
  const { operations, controlMessagesPerSec, bytesPerOp, busiestBytesPerOp } = measured
  if (operations === 0)
    throw new Error("no call completed during the measurement: increase --seconds")
  return {
    ...measured,
    elapsedUs: (1e6 * operations) / opsPerSec,
    cpuUs: { client: 0, nodes: nodesUsPerOp * operations },
    rssBytes: process.memoryUsage.rss(),
    extraMetrics: { messagesPerOp, controlMessagesPerSec, bytesPerOp, busiestBytesPerOp }
  }
}

/**
 * These packages must be loaded only once. If a program used its own project's copy, the harness's
 * copy would not recognize the objects that the program creates, such as its handlers' results.
 */
const SHARED_PACKAGES = /^(quorate|effect|@bufbuild\/protobuf)(\/|$)/

/** Loads a program, which may be in another project but uses this repository's shared packages. */
export const loadProgram = async (file: string): Promise<ClusterBench> => {
  registerHooks({
    resolve: (name, context, next) =>
      next(name, SHARED_PACKAGES.test(name) ? { ...context, parentURL: import.meta.url } : context)
  })
  const { default: program = {} } = await import(pathToFileURL(resolve(file)).href)
  const lacking = ["service", "protocol", "call"].filter((it) => !(it in program))
  if (lacking.length === 0) return makeBench(file, program)
  throw new Error(
    `invalid default export in ${file}: missing ${lacking.join(", ")} ` +
      "(see Program in bench/harness/program.ts)"
  )
}
