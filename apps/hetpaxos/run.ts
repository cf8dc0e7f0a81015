/** Implements the `check`, `serve`, `append` and `follow` subcommands of `hetpaxos`. */
import { mkdirSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { CommandLine } from "#internal/platform-node"
import { ReportedError, tryCommand } from "../cli/shared/errors.ts"
import { layerMetrics } from "../cli/shared/serve.ts"
import { makeClient } from "./client.ts"
import { describeGraph, describeStalls } from "./describe.ts"
import { drawGraph } from "./drawGraph.ts"
import { buildGraph } from "./groupGraph.ts"
import { log } from "./log.ts"
import { HetPaxos, hetpaxos } from "./protocol.ts"

/** Describes and draws the learner graph of a group file. */
export const check = Effect.fnUntraced(function* (group: string, svg: string | undefined) {
  const graph = yield* readGraph(group)
  const { text, accepted } = describeGraph(graph)
  yield* Console.log(text)
  if (svg !== undefined)
    yield* tryCommand(() => {
      mkdirSync(dirname(svg), { recursive: true })
      writeFileSync(svg, drawGraph(graph))
    }, "pass another file to --svg")
  if (!accepted) yield* new ReportedError()
})

/** Reads the learner graph of a group file. */
export const readGraph = (group: string, key?: string) =>
  Group.use(({ system }) =>
    Effect.try({ try: () => buildGraph(system), catch: (error) => error as Error })
  ).pipe(Effect.provide(NodeGroup.layerFile(group, { key })))

interface ServeOptions {
  readonly group: string
  readonly id: number
  readonly dataDir: string
  readonly key: string
  readonly init: boolean
  /** The port, or HOST:PORT, that serves metrics and health checks. */
  readonly metrics: string | undefined
}

/** Runs one node until it is shut down. Logs a warning for each learner that can stall. */
export const serve = Effect.fnUntraced(function* ({
  group,
  id,
  metrics,
  ...options
}: ServeOptions) {
  const graph = yield* readGraph(group, options.key)
  if (graph.allowStalls)
    for (const stall of describeStalls(graph)) yield* Console.error(`Warning: ${stall}`)
  return yield* Replica.layer(hetpaxos(log)).pipe(
    Layer.provide(NodeGroup.layerMember(group, id, { ...options, watch: true })),
    Layer.provide(layerMetrics(metrics)),
    Layer.launch
  )
})

const logClient = makeClient(log)

interface ClientOptions {
  readonly group: string
  readonly learner: string | undefined
  readonly key: string | undefined
}
const runClient = <E>(
  { group, ...options }: ClientOptions,
  program: Effect.Effect<void, E, HetPaxos>
) => Effect.provide(program, Layer.provide(HetPaxos.layer, NodeGroup.layerFile(group, options)))

/** Appends an entry and prints its position. */
export const append = (text: string, client: ClientOptions) =>
  runClient(
    client,
    Effect.map(logClient.submit({ operation: { case: "append", value: text } }), ({ position }) =>
      console.log(position)
    )
  )

/** Prints the entries from position `from` onward, waiting for each to be appended. */
export const follow = (from: number, client: ClientOptions) => {
  const printAt = (position: number): Effect.Effect<void, unknown, HetPaxos> =>
    logClient.read({ operation: { case: "get", value: position } }).pipe(
      // A read times out while the entry does not exist yet.
      Effect.retry({ while: ({ code }) => code === "deadline_exceeded" }),
      Effect.map(({ text }) =>
        console.log(
          `${position} ${text === undefined ? "(compacted)" : CommandLine.formatValue(text)}`
        )
      ),
      Effect.andThen(() => printAt(position + 1))
    )
  return runClient(client, printAt(from))
}
