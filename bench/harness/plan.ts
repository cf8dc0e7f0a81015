/** Validates an experiment, and lists its runs. */
import * as Schema from "effect/Schema"
import { LIMITS } from "../../src/base/limits.ts"
import { deriveGroup } from "../../src/group/requirements.ts"
import { INFLIGHT_MAX } from "../../src/telemetry/loadGenerator.ts"
import { checkSites, findSiteIndex } from "../../src/testing/simulator/network/sites.ts"
import { CALL_TIMEOUT_MS, CALL_TIMEOUT_MS_MAX } from "../../src/wire/messages/message.ts"
import { type Experiment, type Point, resolveAt, type System, type Tuning } from "./experiment.ts"
import { FAULT_PATTERN } from "./faults.ts"

const integer = (minimum: number, maximum: number) =>
  Schema.Int.check(Schema.isBetween({ minimum, maximum }))
const positive = (max: number) =>
  Schema.Number.check(Schema.isGreaterThan(0), Schema.isLessThanOrEqualTo(max))
const sweep = <S extends Schema.Top>(value: S) =>
  Schema.optional(Schema.Array(value).check(Schema.isMinLength(1), Schema.isUnique()))
const cost = Schema.optional(Schema.Number.check(Schema.isGreaterThanOrEqualTo(0)))

const ExperimentSchema = Schema.Struct({
  systems: Schema.Record(Schema.String, Schema.ObjectKeyword).check(Schema.isMinProperties(1)),
  nodes: sweep(integer(1, LIMITS.membersMax)),
  inflight: sweep(integer(1, INFLIGHT_MAX)),
  clients: sweep(integer(1, LIMITS.clientLinksMax)),
  ratePerSec: sweep(positive(1e7)),
  payloadBytes: sweep(integer(0, 2 ** 30)),
  fault: sweep(
    Schema.String.check(
      Schema.isPattern(FAULT_PATTERN, { expected: "none, or a fault such as crash:leader" })
    )
  ),
  batchMax: Schema.optional(integer(1, INFLIGHT_MAX)),
  deadlineMs: Schema.optional(integer(1, CALL_TIMEOUT_MS_MAX)),
  timeoutMs: Schema.optional(integer(1, CALL_TIMEOUT_MS_MAX)),
  sites: Schema.optional(Schema.ObjectKeyword),
  site: sweep(Schema.String),
  repetitions: Schema.optional(integer(1, 1_000)),
  warmupSeconds: Schema.optional(positive(3_600)),
  seconds: Schema.optional(positive(3_600)),
  generators: Schema.optional(integer(1, LIMITS.membersMax)),
  costUs: Schema.optional(
    Schema.Struct({
      message: cost,
      turn: cost,
      frame: cost,
      byte: cost,
      signature: cost,
      share: cost,
      verifyShare: cost,
      combine: cost
    })
  )
})

/** @throws an error that names the first invalid field */
export const checkExperiment = (experiment: Experiment): void => {
  Schema.decodeUnknownSync(ExperimentSchema, { onExcessProperty: "error" })(experiment)
  const { systems, sites, site } = experiment
  for (const [name, system] of Object.entries(systems)) {
    const required = "serve" in system ? ["connect"] : ["service", "protocol", "call"]
    const missing = required.filter((field) => !(field in system))
    if (missing.length > 0) throw new Error(`system "${name}" lacks ${missing.join(", ")}`)
  }
  if (sites !== undefined) checkSites(sites)
  if (sites === undefined && site !== undefined) throw new Error('"site" requires "sites"')
  for (const name of site ?? []) findSiteIndex(sites!, name)
}

export const getTuning = (experiment: Partial<Tuning>): Tuning => {
  const { batchMax = 512, deadlineMs = CALL_TIMEOUT_MS, timeoutMs = 1_000 } = experiment
  return { batchMax, deadlineMs, timeoutMs }
}

export const formatTuning = ({ batchMax, deadlineMs, timeoutMs }: Tuning): string =>
  `Batch limit: ${batchMax} calls. Deadline: ${deadlineMs} ms. Base timeout: ${timeoutMs} ms.`

/** The settings that all runs share, with their defaults. */
export const getSettings = (experiment: Experiment, isVirtual: boolean) => {
  const { seconds = isVirtual ? 5 : 10, warmupSeconds = isVirtual ? 1 : 30 } = experiment
  const { generators, sites, costUs } = experiment
  return {
    seconds,
    warmupSeconds,
    sites,
    ...getTuning(experiment),
    ...(isVirtual ? { costUs: { ...COST_US, ...costUs } } : { generators })
  }
}
export type Settings = ReturnType<typeof getSettings>

/**
 * The costs of messages were fitted to reliable broadcast on 4 and 16 real nodes, which they match
 * to within a third. The cost of a byte was fitted to the same with 50 kB values, and the others
 * are the times that the operations took.
 */
const COST_US = {
  turn: 60,
  frame: 12,
  message: 1.5,
  byte: 0.003,
  signature: 80,
  share: 700,
  verifyShare: 6_000,
  combine: 600
}

/** Returns every combination of the settings. The systems of one combination are adjacent. */
export const listPoints = (experiment: Experiment): ReadonlyArray<Point> => {
  const { systems, ratePerSec = [], inflight = ratePerSec.length > 0 ? [] : [64] } = experiment
  const { nodes = [undefined], payloadBytes = [16], fault = ["none"] } = experiment
  const { site = [experiment.sites?.names[0]] } = experiment
  const loads = [
    ...inflight.flatMap((inflight) => {
      const counts = experiment.clients?.map((clients) => Math.min(clients, inflight))
      return Array.from(new Set(counts ?? [undefined]), (clients) => ({ inflight, clients }))
    }),
    ...ratePerSec.map((ratePerSec) => ({ ratePerSec }))
  ]
  const dimensions: ReadonlyArray<ReadonlyArray<object>> = [
    [getTuning(experiment)],
    site.map((site) => ({ site })),
    fault.map((fault) => ({ fault })),
    payloadBytes.map((payloadBytes) => ({ payloadBytes })),
    nodes.map((nodes) => ({ nodes })),
    loads,
    Object.keys(systems).map((system) => ({ system }))
  ]
  return dimensions
    .reduce((points, values) =>
      points.flatMap((point) => values.map((it) => ({ ...point, ...it })))
    )
    .map((it) => it as Point)
    .map((it) => ({ ...it, nodes: it.nodes ?? getDefaultSize(systems[it.system]!, it) }))
}

const getDefaultSize = (system: System, point: Point): number => {
  if ("serve" in system) return 3
  const { faults: model, f } = system.group ?? {}
  return deriveGroup(resolveAt(system.protocol, { ...point, nodes: 4 }).spec, { model, f }).nodes
}

export interface Run extends Point {
  readonly repetition: number
}

/**
 * Repeats the points in alternating order, so that a drift in the machines' speed, or an effect of
 * the previous run, favors no point.
 */
export const listRuns = (points: ReadonlyArray<Point>, repetitions: number): ReadonlyArray<Run> =>
  Array.from({ length: repetitions }, (_, i) =>
    (i % 2 === 0 ? points : points.toReversed()).map((point) => ({ ...point, repetition: i + 1 }))
  ).flat()

export const formatLoad = ({ inflight, ratePerSec }: Pick<Point, "inflight" | "ratePerSec">) =>
  ratePerSec === undefined ? `${inflight} in flight` : `${ratePerSec} per second`

/** Describes the settings that are neither the system, the size nor the load. */
export const formatConditions = ({ payloadBytes, clients, fault, site }: Point): string =>
  [
    `${payloadBytes} bytes`,
    clients === undefined ? [] : `${clients} client${clients === 1 ? "" : "s"}`,
    fault === "none" ? [] : fault,
    site ?? []
  ]
    .flat()
    .join(", ")

export const formatPoint = (point: Point): string =>
  `${point.system}, ${point.nodes} nodes, ${formatLoad(point)}, ${formatConditions(point)}`
