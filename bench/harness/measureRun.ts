/** Performs one run with new processes, on machines whose agents are connected. */

import { setTimeout as sleep } from "node:timers/promises"
import type { Decisions } from "../../src/telemetry/decisionMeter.ts"
import {
  INFLIGHT_MAX,
  type Load,
  type LoadResult,
  summarize
} from "../../src/telemetry/loadGenerator.ts"
import { findBottlenecks, type Traits } from "./bottlenecks.ts"
import type { Connection } from "./connection.ts"
import type { Point } from "./experiment.ts"
import type { FaultPlan } from "./faults.ts"
import type { GroupKeys } from "./host/protocolSystem.ts"
import type { Call } from "./host/rpc.ts"
import type { Usage } from "./host/usage.ts"
import type { WorkerMethods } from "./host/worker.ts"
import { checkRoutes, type Dialer, openRoute, placeNodes } from "./network.ts"
import type { Settings } from "./plan.ts"
import type { Measured } from "./results.ts"
import { analyzeTimeline, isWarmingUp, type Timeline } from "./timeline.ts"

/** How long a worker may take to respond, in addition to any time that it was told to measure. */
const RESPONSE_MS_MAX = 120_000
/** Above this utilization, a thread or a machine delays its work. */
const UTILIZATION_MAX = 0.9
/** An open loop that starts or completes a smaller share of its calls has fallen behind. */
const RATE_SHARE_MIN = 0.95
const NO_LATENCY = Object.fromEntries(
  ["meanUs", "p50Us", "p99Us", "p999Us", "maxUs"].map((field) => [field, Number.NaN])
)

export interface RunContext {
  readonly connections: ReadonlyArray<Connection>
  readonly settings: Settings
  /** Absent for an external system. */
  readonly group: GroupKeys | undefined
  readonly traits: Traits | undefined
  readonly fault: FaultPlan
  readonly isProfiling: boolean
  /** Saves a log or a profile. */
  readonly save: (name: string, text: string) => void
}

type Observed = Omit<Measured, keyof Timeline | "callsPerDecision"> &
  Pick<LoadResult, "completions"> & { readonly decisionsByNode: ReadonlyArray<Decisions> }

interface Worker {
  readonly name: string
  readonly connection: Connection
  readonly call: Call<WorkerMethods>
}

const startWorker = async (
  connection: Connection,
  name: string,
  { group }: RunContext
): Promise<Worker> => {
  await connection.call("start", name, group === undefined)
  const call: Worker["call"] = (method, ...args) =>
    new Promise((resolve, reject) => {
      const fail = (reason: string) =>
        reject(new Error(reason.startsWith("lost host") ? reason : `${name}: ${reason}`))
      const limitMs = RESPONSE_MS_MAX + (method === "measure" ? 2000 * Number(args[0]) : 0)
      const timer =
        method === "simulate"
          ? undefined
          : setTimeout(fail, limitMs, `no response to "${method}" for ${limitMs / 1000} s`)
      connection
        .call("relay", name, method, args)
        .then(
          (result) => resolve(result as never),
          (error: Error) => fail(error.message)
        )
        .finally(() => clearTimeout(timer))
    })
  return { name, connection, call }
}

/** Afterward, stops the workers and collects their logs, even if the run has failed. */
export const measureRun = async (point: Point, context: RunContext): Promise<Measured> => {
  const { settings } = context
  try {
    const run = "costUs" in settings ? simulateRun : measureProcesses
    const { completions, decisionsByNode, ...measured } = await run(point, context)
    const timeline = analyzeTimeline({ ...measured, completions }, settings, context.fault)
    const limits = findBottlenecks(point, context.traits, measured, decisionsByNode)
    const warnings = new Set([measured, timeline, limits].flatMap((it) => it.warnings))
    if (isBehind(measured.opsPerSec, point, context) && !warnings.has("generator saturated")) {
      warnings.add("overloaded")
      warnings.delete("not warm")
    }
    // A closed loop starts few calls in a dead group, so those that the fault spared dominate.
    const isDead =
      point.ratePerSec === undefined &&
      warnings.has("not recovered") &&
      measured.errors + measured.unfinished > 0
    const usualUs = [measured.meanUs, measured.p50Us].find(Number.isFinite) ?? 0
    if (!isDead && usualUs > (settings.seconds * 1e6) / 10) warnings.add("short window")
    return {
      ...measured,
      ...timeline,
      ...limits,
      ...(isDead && NO_LATENCY),
      warnings: [...warnings]
    }
  } finally {
    await stopRun(context)
  }
}

/** Never fails: a lost host fails the next call, so a run that has its result can keep it. */
export const stopRun = ({ connections, save }: RunContext): Promise<unknown> =>
  Promise.allSettled(
    connections.map(async ({ call }) => {
      for (const [name, log] of Object.entries(await call("stop"))) save(`${name}.log`, log)
    })
  )

const countGenerators = ({ nodes }: Point, { settings, connections }: RunContext): number =>
  ("generators" in settings && settings.generators) || Math.min(nodes, connections.length)

/** Allows for the edges of the window, which can cost each generator a call. */
const isBehind = (perSec: number, point: Point, context: RunContext): boolean =>
  perSec + countGenerators(point, context) / context.settings.seconds <
  RATE_SHARE_MIN * (point.ratePerSec ?? 0)

const stopProfile = async ({ name, call }: Worker, { save }: RunContext): Promise<void> => {
  const profile = await call("stopProfile")
  if (profile !== undefined) save(`${name}.cpuprofile`, JSON.stringify(profile))
}

const simulateRun = async (point: Point, context: RunContext): Promise<Observed> => {
  const { connections, settings, fault } = context
  const worker = await startWorker(connections[0]!, "simulator", context)
  if (context.isProfiling) await worker.call("startProfile")
  const simulated = await worker.call("simulate", point, settings as never, fault)
  await stopProfile(worker, context)
  const { bytesPerOpByNode, chargedUsPerOp: _, ...measured } = simulated
  const processes = bytesPerOpByNode.map((bytesPerOp, i) => ({
    process: `node-${i + 1}`,
    bytesPerOp
  }))
  return { ...measured, processes, warnings: [] }
}

/** Returns the leader that most nodes name. */
const findLeader = async (nodes: ReadonlyArray<Worker>): Promise<number> => {
  const named = (await Promise.all(nodes.map(({ call }) => call("leader")))).filter((it) => it > 0)
  const count = (leader: number) => named.filter((it) => it === leader).length
  if (named.length === 0) throw new Error("no node has a leader after the warm-up")
  return named.reduce((best, it) => (count(it) > count(best) ? it : best))
}

/** Returns the nodes that the fault leaves running, and a function that injects it. */
const prepareFault = async (nodes: ReadonlyArray<Worker>, { kind, nodes: chosen }: FaultPlan) => {
  const ids: Array<number> = []
  const findOther = () => 1 + nodes.findLastIndex((_, i) => !ids.includes(i + 1))
  for (const it of chosen)
    ids.push(it === "leader" ? await findLeader(nodes) : it === "other" ? findOther() : it)
  const faulty = nodes.filter((_, i) => ids.includes(i + 1))
  if (faulty.length < ids.length)
    throw new Error(`the fault names node ${ids[0]} twice, because it is the leader`)
  const signal = kind === "crash" ? "SIGKILL" : "SIGSTOP"
  const strike = ({ name, call, connection }: Worker) =>
    kind === "byzantine" ? call("attack") : connection.call("signal", name, signal)
  return {
    running: nodes.filter((it) => kind === "byzantine" || !faulty.includes(it)),
    inject: () => Promise.all(faulty.map(strike))
  }
}

const measureProcesses = async (point: Point, context: RunContext): Promise<Observed> => {
  const { settings, fault } = context
  const { seconds, warmupSeconds } = settings
  const { nodes: all, generators, startLoad } = await startProcesses(point, context)
  const early = fault.isFromStart ? await prepareFault(all, fault) : undefined
  await early?.inject()
  await startLoad()
  for (const endMs = performance.now() + 1000 * warmupSeconds; performance.now() < endMs;) {
    await sleep(Math.min(1000, endMs - performance.now()))
    // This fails as soon as a node has exited.
    await Promise.all((early?.running ?? all).map(({ call }) => call("usage")))
  }
  const { running: nodes, inject } = early ?? (await prepareFault(all, fault))
  const workers = [...nodes, ...generators]
  if (context.isProfiling) await Promise.all(workers.map(({ call }) => call("startProfile")))
  const takeDecisions = () => Promise.all(nodes.map(({ call }) => call("takeDecisions")))
  await takeDecisions()
  const before = await Promise.all(workers.map(({ call }) => call("usage")))
  const finish = async (worker: Worker): Promise<Usage> => {
    await sleep(1000 * seconds)
    const usage = await worker.call("usage")
    await stopProfile(worker, context)
    return usage
  }
  const isStriking = fault.kind !== "none" && !fault.isFromStart
  const [, tallies, after, utilization, decisions] = await Promise.all([
    isStriking && inject(),
    Promise.all(generators.map(({ call }) => call("measure", seconds, isStriking))),
    Promise.all(workers.map(finish)),
    measureMachines(context),
    sleep(1000 * seconds).then(takeDecisions)
  ])
  const load = summarize(tallies)
  const processes = workers.map(({ name, connection }, i) => ({
    process: name,
    machine: connection.machine.name,
    ...diffUsage(before[i]!, after[i]!, load.opsPerSec)
  }))
  // A container may be limited to fewer cores than the machine's counters cover.
  const shares = await Promise.all(
    context.connections.map(async ({ machine, info }) => {
      const own = processes.filter((it) => it.machine === machine.name)
      return sum(own.map(({ cpuPercent }) => cpuPercent || 0)) / 100 / (await info).cores
    })
  )
  const isAtLimit = tallies.some(({ inflight }) => inflight > RATE_SHARE_MIN * INFLIGHT_MAX)
  const steady = { fromMs: -1000 * warmupSeconds, toMs: isStriking ? 0 : 1000 * seconds }
  const warnings = {
    "generator saturated":
      tallies.some(({ utilization = 0 }) => utilization > UTILIZATION_MAX) ||
      (isBehind(load.offeredPerSec, point, context) && !isAtLimit),
    "machine saturated": Math.max(utilization, ...shares) > UTILIZATION_MAX,
    "not warm": isWarmingUp(load.completions, steady, point.inflight ?? 1)
  }
  const ofNodes = processes.slice(0, nodes.length)
  const usPerOp = (percents: ReadonlyArray<number>) => (1e4 * sum(percents)) / load.opsPerSec
  return {
    ...load,
    cpuUsPerOp: usPerOp(processes.map((it) => it.cpuPercent)),
    userUsPerOp: usPerOp(processes.map((it) => it.userPercent)),
    nodesUsPerOp: usPerOp(ofNodes.map((it) => it.cpuPercent)),
    rssMiB: sum(ofNodes.map((it) => it.rssMiB)) / nodes.length,
    bytesPerOp: sum(ofNodes.map((it) => it.bytesPerOp)),
    messagesPerOp: sum(ofNodes.map((it) => it.messagesPerOp)),
    busiestBytesPerOp: Math.max(...ofNodes.map((it) => it.bytesPerOp)),
    decisionsByNode: decisions.flat(),
    processes,
    warnings: Object.entries(warnings).flatMap(([warning, holds]) => (holds ? warning : []))
  }
}

/** Returns the highest utilization of a machine's cores, or of the thread that runs its proxies. */
const measureMachines = async ({ connections, settings }: RunContext): Promise<number> => {
  const sample = async () =>
    (await Promise.all(connections.map((it) => it.call("sampleLoad")))).flat()
  const before = await sample()
  await sleep(1000 * settings.seconds)
  const shares = (await sample()).map(([busy, idle], i) => {
    const busyMs = busy - before[i]![0]
    return busyMs / (busyMs + idle - before[i]![1]) || 0
  })
  return Math.max(...shares)
}

const sum = (values: ReadonlyArray<number>): number => values.reduce((a, b) => a + b, 0)

const diffUsage = (before: Usage, after: Usage, opsPerSec: number) => {
  const seconds = (after.atMs - before.atMs) / 1000
  const perSec = (field: keyof Usage) => ((after[field] ?? Number.NaN) - before[field]!) / seconds
  return {
    cpuPercent: (perSec("userUs") + perSec("systemUs")) / 1e4,
    userPercent: perSec("userUs") / 1e4,
    rssMiB: (after.rssBytes ?? Number.NaN) / 2 ** 20,
    bytesPerOp: perSec("sentBytes") / opsPerSec,
    messagesPerOp: perSec("sentMessages") / opsPerSec
  }
}

// ---------------------------------------------------------------- starting

/** Divides a load among at most `count` generators. */
const splitLoad = ({ inflight, ratePerSec }: Load, count: number): ReadonlyArray<Load> =>
  Array.from({ length: Math.min(count, inflight ?? count) }, (_, i) =>
    inflight === undefined
      ? { ratePerSec: ratePerSec! / count }
      : { inflight: Math.ceil((inflight - i) / count) }
  )

const startProcesses = async (point: Point, context: RunContext) => {
  const { connections, settings, group, fault } = context
  const endpoints = await placeNodes(connections, point.nodes)
  const place = async (dialer: Dialer) => ({
    ...point,
    addresses: await Promise.all(
      endpoints.map((it) => openRoute(settings.sites, point, dialer, it))
    ),
    peerAddresses: endpoints.map(({ peerAddress }) => peerAddress)
  })
  const loads = splitLoad(point, countGenerators(point, context))
  const [nodes, generators] = await Promise.all([
    Promise.all(
      endpoints.map(({ id, connection }) => startWorker(connection, `node-${id}`, context))
    ),
    Promise.all(
      loads.map((_, i) =>
        startWorker(connections[i % connections.length]!, `generator-${i + 1}`, context)
      )
    )
  ])
  await Promise.all(
    endpoints.map(async (endpoint, i) => {
      const { id, listen, peerListen } = endpoint
      const mayAttack =
        fault.kind === "byzantine" && fault.nodes.some((it) => it === id || typeof it === "string")
      const own = group && { config: group.config, secrets: group.secrets[i]!, mayAttack }
      await nodes[i]!.call("serve", { ...(await place(endpoint)), id, listen, peerListen }, own)
    })
  )
  await checkRoutes([...nodes, ...generators], endpoints)
  const generate = async (worker: Worker, i: number) =>
    worker.call("generate", { ...(await place(worker)), ...loads[i] }, i === 0, group?.config)
  const startLoad = async (): Promise<void> => {
    // The first generator runs the system's setup.
    await generate(generators[0]!, 0)
    await Promise.all(generators.slice(1).map((worker, i) => generate(worker, i + 1)))
  }
  return { nodes, generators, startLoad }
}
