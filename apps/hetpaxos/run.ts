/** Runs the nodes and the clients of a log. */
import { mkdirSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group } from "quorate"
import { Metrics, NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { CommandLine } from "#internal/platform-node"
import { makeClient } from "./client.ts"
import { describeGraph, describeStalls } from "./describe.ts"
import { drawGraph } from "./drawGraph.ts"
import { buildGraph } from "./groupGraph.ts"
import type { LearnerGraph } from "./learnerGraph.ts"
import { log } from "./log.ts"
import { HetPaxos, hetpaxos } from "./protocol.ts"

/** Describes and draws the learner graph of a group file. */
export const check = async (group: string, svg: string | undefined): Promise<void> => {
  const graph = await readGraph(group)
  const { text, accepted } = describeGraph(graph)
  console.log(text)
  if (svg !== undefined) {
    mkdirSync(dirname(svg), { recursive: true })
    writeFileSync(svg, drawGraph(graph))
  }
  process.exitCode = accepted ? 0 : 1
}

/** Reads the learner graph of a group file. */
export const readGraph = (group: string, key?: string): Promise<LearnerGraph> =>
  Group.use(({ system }) => Effect.sync(() => buildGraph(system))).pipe(
    Effect.provide(NodeGroup.layerFile(group, { key })),
    Effect.runPromise
  )

interface ServeOptions {
  readonly group: string
  readonly id: string
  readonly data: string
  readonly key: string
  readonly init: boolean
  /** The port, or HOST:PORT, that serves metrics and health checks. */
  readonly metrics?: string | undefined
}

/** Runs one node until it is shut down. Logs a warning for each learner that can stall. */
export const serve = async ({
  group,
  id,
  data,
  key,
  init,
  metrics
}: ServeOptions): Promise<void> => {
  const graph = await readGraph(group, key)
  if (graph.allowStalls)
    for (const stall of describeStalls(graph)) console.error(`Warning: ${stall}`)
  Replica.layer(hetpaxos(log)).pipe(
    Layer.provide(
      NodeGroup.layerMember(group, Number(id), { dataDir: data, init, key, watch: true })
    ),
    Layer.provide(
      metrics === undefined ? Layer.empty : Metrics.layerPrometheus({ listen: metrics })
    ),
    Layer.launch,
    runMain
  )
}

const logClient = makeClient(log)

interface ClientOptions {
  readonly group: string
  readonly learner: string | undefined
  readonly key: string | undefined
}
const runClient = <E>(
  { group, ...options }: ClientOptions,
  program: Effect.Effect<void, E, HetPaxos>
): void => {
  const links = NodeGroup.layerFile(group, options)
  program.pipe(Effect.provide(HetPaxos.layer.pipe(Layer.provide(links))), runMain)
}

/** Appends a text, and prints its place. */
export const append = (text: string, client: ClientOptions): void =>
  runClient(
    client,
    Effect.map(logClient.submit({ operation: { case: "append", value: text } }), ({ position }) =>
      console.log(position)
    )
  )

/** Prints the text at a place, once the log is that long, and then all that follow. */
export const follow = (from: number, client: ClientOptions): void => {
  const printAt = (position: number): Effect.Effect<void, unknown, HetPaxos> =>
    logClient.read({ operation: { case: "get", value: position } }).pipe(
      // The log is not that long yet.
      Effect.retry({ while: ({ code }) => code === "deadline_exceeded" }),
      Effect.map(({ text }) =>
        console.log(
          `${position} ${text === undefined ? "(forgotten)" : CommandLine.formatValue(text)}`
        )
      ),
      Effect.andThen(() => printAt(position + 1))
    )
  runClient(client, printAt(from))
}
