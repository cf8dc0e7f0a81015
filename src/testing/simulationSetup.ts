/** Converts the options of `Simulation.check` into the simulator's own options. */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import { LIMITS } from "../base/limits.ts"
import { deriveGroup } from "../group/requirements.ts"
import type { Protocol } from "../protocol/protocol.ts"
import { getFaultsMax } from "../quorum/FaultModel.ts"
import { quorum } from "../quorum/Policy.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"
import type { CallChoice } from "./invariants/simCall.ts"
import type { ByzantineOptions, NamedProtocols, Options } from "./simulationOptions.ts"
import type { Program } from "./simulator/client/clientProgram.ts"
import { type GroupOptions, loadGroupOptions } from "./simulator/run/groupFile.ts"
import { getMethod } from "./simulator/run/run.ts"
import type { NodeProtocol, SimulateOptions } from "./simulator/run/simulateOptions.ts"

export const toSimulateOptions = <Self, R, RC>(
  protocol: Protocol<Self, R>,
  options: Options<Self, RC, never, unknown, NamedProtocols>,
  context: Context.Context<never>
): Omit<SimulateOptions, "seed"> => {
  const { spec } = protocol
  const { byzantine, clients = [], calls, faults = "all", epochs = 1 } = options
  const { durable = true, leader, transport = "envelopes", limits, f, quorums } = options
  const { learners, agree, allowBlocking, mayLag = false, sites, windows } = options
  const isByzantine = byzantine !== undefined || learners !== undefined
  const scripted = typeof byzantine === "object" && !("length" in byzantine) ? byzantine : undefined
  const faulty =
    scripted === undefined
      ? (byzantine as Exclude<typeof byzantine, ByzantineOptions<Self>>)
      : (scripted.nodes ?? 1)
  const programs = toPrograms(protocol, clients, context)
  const { stubs, protocols, repliesMayDiffer = false } = options
  const choices = (calls === undefined ? [] : encodeCalls(spec, calls)).map(
    (it): CallChoice =>
      repliesMayDiffer && it.method.call === "multiparty" ? { ...it, policy: quorum() } : it
  )
  const file = readFileOptions(options)
  const derived = deriveGroup(spec, { ...options, model: isByzantine ? "byzantine" : undefined })
  const { model, nodes, f: tolerated = learners ? 0 : getFaultsMax(model, nodes) } = file ?? derived
  return {
    spec,
    nodes,
    f,
    weights: options.weights,
    quorums,
    faults,
    epochs,
    durable,
    leader,
    programs,
    crash: true,
    downMax: options.downMax,
    byzantine: faulty ?? (model === "byzantine" ? Math.min(tolerated, nodes) : 0),
    model,
    learners,
    agree,
    allowStalls: options.allowStalls,
    allowBlocking,
    sites,
    windows,
    highIndexes: options.highIndexes,
    recovery: options.recovery,
    hasEpilogues: true,
    hasSmallGroups: SIZE_OPTIONS.every((name) => options[name] === undefined),
    choices,
    network: transport,
    guarantees: {
      totality: !mayLag && "decisions",
      quorums: false,
      finalSteps: !mayLag,
      repliesMayDiffer
    },
    limits: { bodyBytesMax: LIMITS.bodyBytesMax, ...limits },
    services: context,
    stubs,
    protocols: protocols && ((node) => toNodeProtocols(protocols(node))),
    handlerClient: protocol["~quorate/Protocol"].client,
    ...(scripted && {
      byzantineSpec: (scripted.faultyProtocol ?? protocol).spec,
      attack: scripted.attack
    }),
    ...file
  }
}

export const toNodeProtocols = (named: NamedProtocols): ReadonlyArray<NodeProtocol> =>
  Object.entries(named).flatMap(([name, it]) =>
    it === undefined ? [] : { name, spec: it.spec, client: it["~quorate/Protocol"].client }
  )

/** The options that determine the group's size, or that name its nodes. */
const SIZE_OPTIONS = ["nodes", "f", "group", "weights", "quorums", "learners", "leader"] as const

/** The options that a group file replaces. */
const FILE_OPTIONS = [
  "nodes",
  "f",
  "weights",
  "quorums",
  "durable",
  "learners",
  "agree",
  "allowStalls"
] as const

/** @throws RangeError if both `group` and another option describe the group */
const readFileOptions = <Self, RC>(
  options: Options<Self, RC, never, unknown, NamedProtocols>
): GroupOptions | undefined => {
  if (options.group === undefined) return undefined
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
 * Converts client Effects into programs that the simulator can bind to a simulated client.
 *
 * @param clients see {@link Options.clients}
 * @param context the services that the Effects require, other than the protocol's client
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
 * Encodes the requests in `calls`, interleaving the methods round-robin.
 *
 * @param calls the requests, keyed by the method's local name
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
  if (choices.length === 0) throw new RangeError("invalid `calls`: expected at least one request")
  return choices
}
