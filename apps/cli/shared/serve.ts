/** The flags and the lifecycle of every command that runs a node as a process. */
import { writeFileSync } from "node:fs"
import type * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { type GroupConfig, Telemetry } from "quorate"
import { Metrics, NodeGroup } from "quorate/platform-node"
import { accessOptions, GroupFile } from "./connect.ts"
import { tryCommand } from "./errors.ts"
import { booleanFlag, optional, stringFlag } from "./flags.ts"
import { withHelp } from "./help.ts"

export const NODE_FLAGS = {
  id: Flag.Int("id").pipe(Flag.withMetavar("N"), Flag.withDescription("This node's ID")),
  dataDir: stringFlag("data-dir", "DIR", "This node's data directory"),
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

export const SERVE_FLAGS = {
  ...NODE_FLAGS,
  init: booleanFlag("init", "Create the data directory on the node's first start")
}
export type ServeFlags = Command.Command.Config.Infer<typeof SERVE_FLAGS>

export const withServeHelp = (program: string) =>
  withHelp({
    summary: "Run one node.",
    details: "Set QUORATE_LOG=json for structured logs.",
    examples: [
      `${program} serve --group group.json --id 1 --key node-1.pem --data-dir data/1 --init`
    ]
  })

interface MemberOptions extends Pick<NodeGroup.MemberOptions, "onStart" | "watch"> {
  /** Replaces the group file that `--group` names. */
  readonly group?: GroupConfig | undefined
}

/** Provides the group, the listener, the key and the data directory that a replica needs. */
export const layerMember = Effect.fnUntraced(function* (
  { id, dataDir, init, listen, clientCa }: ServeFlags,
  { group, ...options }: MemberOptions
) {
  const access = yield* accessOptions
  const { cert, key } = access.tls ?? {}
  // The cast is safe because `NodeGroup` reports a missing certificate or key.
  const files = { cert, key, clientCa } as NodeGroup.MemberOptions["listenTls"]
  const listenTls = (cert ?? key ?? clientCa) === undefined ? undefined : files
  const member = { ...access, ...options, dataDir, init, listen, listenTls }
  return NodeGroup.layerMember(group ?? (yield* GroupFile), id, member)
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
