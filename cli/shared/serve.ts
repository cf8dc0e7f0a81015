/** The flags and the lifecycle of every command that runs a node as a process. */
import { writeFileSync } from "node:fs"
import type * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Telemetry } from "quorate"
import { Metrics, NodeGroup } from "quorate/platform-node"
import { accessOptions, GroupFile, isCluster } from "./connect.ts"
import { tryCommand, UsageError } from "./errors.ts"
import { optional, stringFlag } from "./flags.ts"
import { withHelp } from "./help.ts"

export const SERVE_FLAGS = {
  id: Flag.Int("id").pipe(Flag.withMetavar("N"), Flag.withDescription("This node's ID")),
  dataDir: stringFlag("data-dir", "DIR", 'This node\'s data directory, from "quorate keygen"'),
  metrics: optional(
    stringFlag(
      "metrics",
      "[HOST:]PORT",
      "Serve /metrics, /healthz and /readyz at this address (default: disabled)"
    )
  ),
  events: optional(
    stringFlag("events", "FILE", 'Record events for "quorate diagram" (default: disabled)')
  ),
  listen: optional(
    stringFlag("listen", "HOST:PORT", "The address to bind (default: from the group file)")
  ),
  clientCa: optional(
    stringFlag(
      "client-ca",
      "FILE",
      "Require clients and peers to present a certificate from this CA"
    )
  )
}
export type ServeFlags = Command.Command.Config.Infer<typeof SERVE_FLAGS>

/** The flags of a node that can also run in a cluster, where it needs none of them. */
export const CLUSTER_SERVE_FLAGS = {
  ...SERVE_FLAGS,
  id: optional(SERVE_FLAGS.id),
  dataDir: optional(SERVE_FLAGS.dataDir)
}
export type ClusterServeFlags = Command.Command.Config.Infer<typeof CLUSTER_SERVE_FLAGS>

/** Returns the flags of a node with a group file, or `undefined` if the node is in a cluster. */
export const resolveServeFlags = Effect.fnUntraced(function* (flags: ClusterServeFlags) {
  const { id, dataDir } = flags
  if (yield* isCluster) {
    const names = Object.keys(SERVE_FLAGS) as Array<keyof ServeFlags>
    if (!names.some((name) => flags[name])) return undefined
    return yield* new UsageError(
      "QUORATE_NODES is set: use variables instead of flags, or pass --group"
    )
  }
  if (id !== undefined && dataDir !== undefined) return { ...flags, id, dataDir }
  return yield* new UsageError("missing --id or --data-dir: pass both, or set QUORATE_NODES")
})

const CLUSTER_HELP = `To run the node in a cluster, pass no flags, and set QUORATE_NODES,
QUORATE_ID, QUORATE_SECRET and QUORATE_DATA_DIR. QUORATE_LISTEN and QUORATE_METRICS are optional.

`

export const withServeHelp = (program: string, { hasCluster = false } = {}) =>
  withHelp({
    summary: "Run one node.",
    details: `${hasCluster ? CLUSTER_HELP : ""}Set QUORATE_LOG=json for structured logs.`,
    examples: [`${program} serve --group group.json --id 1 --data-dir data-1`]
  })

/** Provides what a replica needs. The node changes the membership when its group file changes. */
export const layerMember = Effect.fnUntraced(function* (flags: ServeFlags) {
  const { id, dataDir, listen, clientCa } = flags
  const access = yield* accessOptions
  const { cert, key } = access.tls ?? {}
  // The cast is safe because `NodeGroup` reports a missing certificate or key.
  const files = { cert, key, clientCa } as NodeGroup.MemberOptions["listenTls"]
  const listenTls = (cert ?? key ?? clientCa) === undefined ? undefined : files
  const member = { ...access, dataDir, listen, listenTls, watch: true }
  return NodeGroup.layerMember(yield* GroupFile, id, member)
}, Layer.unwrap)

/** Runs a node until the process receives a signal, or its parent closes the IPC channel. */
export const runNode = <A, E, R>({ id, events, metrics }: ServeFlags, node: Layer.Layer<A, E, R>) =>
  Effect.suspend(() => {
    process.on("disconnect", () => process.kill(process.pid, "SIGTERM"))
    return node.pipe(
      Layer.provide(events === undefined ? Layer.empty : layerRecording(id, events)),
      Layer.provide(
        metrics === undefined ? Layer.empty : Metrics.layerPrometheus({ listen: metrics })
      ),
      Layer.launch
    )
  })

/** Records the node's events and writes them to `file` when the node shuts down. */
const layerRecording = Effect.fnUntraced(function* (id: number, file: string) {
  const eventLog = new Telemetry.EventLog()
  const save = tryCommand(() => {
    const run = Telemetry.serializeRun({ title: `node ${id}`, events: eventLog.events() })
    writeFileSync(file, run, { mode: 0o600 })
  }, "pass another file to --events")
  // The first write detects an invalid path before the node starts.
  yield* Effect.acquireRelease(save, () => Effect.orDie(save))
  return Telemetry.layerEventLog(eventLog)
}, Layer.unwrap)
