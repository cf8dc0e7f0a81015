/** Runs an experiment from start to finish. */

import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { basename, dirname, extname, join, resolve } from "node:path"
import { pathToFileURL } from "node:url"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import { CommandError } from "../../cli/shared/errors.ts"
import { describeGroup } from "../../cli/shared/keygen.ts"
import { getErrorMessage } from "../../src/base/errorMessage.ts"
import { type ParsedGroup, parseGroup } from "../../src/group/Group.ts"
import { getTraits } from "./bottlenecks.ts"
import { makeBundle } from "./bundle.ts"
import { Connection } from "./connection.ts"
import { type Experiment, type Point, resolveAt } from "./experiment.ts"
import { planFault } from "./faults.ts"
import { buildGroup } from "./group.ts"
import type { GroupKeys } from "./host/protocolSystem.ts"
import { measureRun, type RunContext, stopRun } from "./measureRun.ts"
import { checkExperiment, formatPoint, getSettings, listPoints, listRuns } from "./plan.ts"
import { drawCharts } from "./report/charts.ts"
import { formatReport } from "./report/page.ts"
import { formatProgress, formatSummary } from "./report/tables.ts"
import {
  formatProcessesCsv,
  formatResultsCsv,
  formatTimelineCsv,
  getDefaultDirectory,
  ResultStore
} from "./results.ts"
import { acquireMachines, type TargetOptions } from "./targets.ts"

export interface BenchOptions extends Omit<TargetOptions, "machines"> {
  readonly file: string
  readonly machines: number | undefined
  readonly out: string | undefined
  readonly profile: boolean
  /** The names of the systems to measure. */
  readonly only: ReadonlyArray<string> | undefined
  /** Settings that replace those of the file. */
  readonly overrides: object
}

const attempt = <A>(prefix: string, run: () => A | Promise<A>) =>
  Effect.tryPromise({
    try: async () => run(),
    catch: (error) =>
      new CommandError(`${prefix}${getErrorMessage(error).replaceAll(/\s*\n\s*/g, " ")}`)
  })

const loadExperiment = async ({ file, only, overrides }: BenchOptions): Promise<Experiment> => {
  const { default: exported } = await import(pathToFileURL(resolve(file)).href)
  if (typeof exported?.systems !== "object")
    throw new Error("expected a default export from defineExperiment")
  const experiment: Experiment = { ...exported, ...overrides }
  checkExperiment(experiment)
  const { systems } = experiment
  const names = Object.keys(systems)
  const unknown = only?.find((name) => !names.includes(name))
  if (unknown !== undefined)
    throw new Error(`unknown system "${unknown}": expected one of ${names.join(", ")}`)
  return {
    ...experiment,
    systems: Object.fromEntries((only ?? names).map((it) => [it, systems[it]!]))
  }
}

/** Builds each point's group, or finds the reason why the point cannot be measured. */
const preparePoints = async (experiment: Experiment, isVirtual: boolean) => {
  const points = new Map<Point, Pick<RunContext, "group" | "fault" | "traits">>()
  const skipped = new Set<string>()
  const rejections = new Map<string, string>()
  for (const point of listPoints(experiment)) {
    const system = experiment.systems[point.system]!
    const skip = (what: string, reason: string) => skipped.add(`${point.system} ${what}: ${reason}`)
    const add = (group?: GroupKeys, hasLeader = false): void => {
      const f = group && (parseGroup(group.config, "group") as ParsedGroup).system.faults
      const fault = planFault(point.fault, { nodes: point.nodes, f, hasLeader })
      if (typeof fault === "string") skip(`with ${point.fault} on ${point.nodes} nodes`, fault)
      else points.set(point, { group, fault, traits: getTraits(system, point) })
    }
    if (point.fault.startsWith("byzantine") && !("attack" in system))
      skip("with a Byzantine node", "the system has no attack")
    else if (!("serve" in system))
      try {
        const { stateful } = resolveAt(system.protocol, point).spec
        add(await buildGroup(system, point), stateful?.leader !== undefined)
      } catch (error) {
        if (!(error instanceof CommandError)) throw error
        skip(`on ${point.nodes} nodes`, error.message)
        rejections.set(point.system, error.message)
      }
    else if (isVirtual) skip("in virtual time", "the system is not a Quorate protocol")
    else if (experiment.sites !== undefined)
      skip("with sites", "the system is not a Quorate protocol")
    else add()
  }
  for (const { system } of points.keys()) rejections.delete(system)
  for (const [system, reason] of rejections) throw new Error(`no group suits ${system}: ${reason}`)
  if (points.size === 0) throw new Error(`nothing to measure: ${[...skipped].join("; ")}`)
  return { points, skipped: [...skipped] }
}

/** Names an experiment after its file, or after its directory if the file is just bench.ts. */
const getName = (file: string): string => {
  const name = basename(file, extname(file))
  return name === "bench" ? basename(dirname(resolve(file))) : name
}

export const runExperiment = Effect.fnUntraced(function* (options: BenchOptions) {
  const { file, target, profile } = options
  const isVirtual = target === "virtual"
  const experiment = yield* attempt(`invalid experiment ${file}: `, () => loadExperiment(options))
  const { points, skipped } = yield* attempt("", () => preparePoints(experiment, isVirtual))
  for (const reason of skipped) yield* Console.error(`skipping ${reason}`)
  const prepared = new Map(Array.from(points, ([point, it]) => [formatPoint(point), it]))
  const systems = [
    ...new Set(Array.from(points.keys(), ({ system }) => experiment.systems[system]!))
  ]
  const bundle = yield* attempt(`failed to bundle ${file}: `, () =>
    makeBundle(resolve(file), {
      isVirtual,
      hasThresholdKeys: [...points.values()].some(({ group }) => group?.config.thresholdKeys),
      programs: [...new Set(systems.flatMap((it) => ("build" in it ? it.build() : [])))]
    })
  )
  const settings = getSettings(experiment, isVirtual)
  const { hosts, machines, options: engineOptions, node, dataDir, image, patch } = options
  const placement = { hosts, machines, options: engineOptions, node, dataDir, image, patch }
  const setup = { target, bundle: bundle.hash, settings: { ...settings, profile, ...placement } }
  const name = getName(file)
  const { out = getDefaultDirectory(name, setup) } = options
  const store = yield* attempt("", () => new ResultStore(out, setup))
  const runs = listRuns([...points.keys()], isVirtual ? 1 : (experiment.repetitions ?? 3))
  const missing = runs.filter((run) => store.load(run) === undefined)
  if (missing.length < runs.length)
    yield* Console.error(`${runs.length - missing.length} of ${runs.length} runs are in ${out}`)

  const failures = new Map<string, string>()
  const measureMissing = Effect.gen(function* () {
    const count = machines ?? Math.max(...runs.map(({ nodes }) => nodes))
    const acquired = yield* acquireMachines({ ...options, machines: count })
    const connections = yield* Effect.acquireRelease(
      Effect.sync(() => acquired.map((machine) => new Connection(machine, bundle))),
      (all) => Effect.promise(() => Promise.all(all.map((it) => it.close())))
    )
    const infos = yield* attempt("", () => Promise.all(connections.map(({ info }) => info)))
    const startMs = performance.now()
    for (const [i, run] of missing.entries()) {
      const { repetition: _, ...point } = run
      const label = formatPoint(point)
      if (failures.has(label)) continue
      const { group, fault, traits } = prepared.get(label)!
      const save = store.begin(run)
      const context = { connections, settings, group, fault, traits, isProfiling: profile, save }
      const saveLogs = Effect.timeoutOption(
        Effect.promise(() => stopRun(context)),
        "3 seconds"
      )
      const outcome = yield* attempt(`${label}: `, async () => {
        const measured = await measureRun(point, context)
        const facts = { group: group && describeGroup(group.config), machines: infos }
        store.save({ ...run, ...measured, ...setup, ...facts, time: new Date().toISOString() })
        return store.load(run)!
      }).pipe(
        Effect.onInterrupt(() => saveLogs),
        Effect.result
      )
      if (outcome._tag === "Success") {
        const left = missing.length - i - 1
        const leftMs = ((performance.now() - startMs) / (i + 1)) * left
        yield* Console.error(
          formatProgress(outcome.success, runs.length - left, runs.length, leftMs)
        )
        continue
      }
      // The other points are worth measuring only if every host is still there.
      yield* attempt("", () => Promise.all(connections.map((it) => it.call("describe"))))
      failures.set(label, outcome.failure.message)
      yield* Console.error(`${outcome.failure.message}; logs are in ${store.getRunDirectory(run)}`)
    }
    if (failures.size > 0)
      return yield* new CommandError(`${failures.size} of ${points.size} points failed`)
  })

  const writeReport = Effect.suspend(() => {
    const results = runs.flatMap((run) => store.load(run) ?? [])
    if (results.length === 0) return Effect.void
    const report = join(out, "report.html")
    writeFileSync(join(out, "results.csv"), formatResultsCsv(results))
    writeFileSync(join(out, "processes.csv"), formatProcessesCsv(results))
    writeFileSync(join(out, "timeline.csv"), formatTimelineCsv(results))
    const plots = drawCharts(results)
    rmSync(join(out, "plots"), { recursive: true, force: true })
    mkdirSync(join(out, "plots"))
    for (const plot of plots) writeFileSync(join(out, "plots", plot.file), plot.svg)
    const omitted = [
      ...skipped.map((it) => `Skipped ${it}`),
      ...Array.from(failures.values(), (it) => `Failed: ${it}`)
    ]
    const baseline = Object.keys(experiment.systems)[0]!
    writeFileSync(
      report,
      formatReport({ name, results, plots, baseline, omitted, planned: runs.length })
    )
    const rest =
      results.length < runs.length
        ? `${results.length} of ${runs.length} runs are finished; repeat the command to resume\n`
        : ""
    return Console.log(`${formatSummary(results, baseline)}\n\n${rest}Report: ${report}`)
  })

  yield* Effect.ensuring(
    missing.length === 0 ? Effect.void : Effect.scoped(measureMissing),
    writeReport
  )
})
