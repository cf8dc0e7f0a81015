/** The client layers that subcommands share, and the flags that configure their connections. */
import * as GlobalFlag from "effect/cli/GlobalFlag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Cluster, NodeGroup } from "quorate/platform-node"
import { booleanFlag, optional, stringFlag, tlsFlag } from "./flags.ts"

export const GroupFlag = GlobalFlag.Setting("group")({
  flag: optional(
    stringFlag("group", "FILE", "The group file (default: group.json, unless QUORATE_NODES is set)")
  )
})
export const GroupFile = Effect.map(GroupFlag, (file) => file ?? "group.json")

/** Whether the environment configures a cluster, and no flag selects a group file instead. */
export const isCluster = Effect.map(
  GroupFlag,
  (file) => file === undefined && Boolean(process.env["QUORATE_NODES"])
)
const KeyFile = GlobalFlag.Setting("key")({
  flag: optional(
    stringFlag(
      "key",
      "FILE",
      "The client's private key (default: client.pem next to the group file)"
    )
  )
})

const CaFile = GlobalFlag.Setting("ca")({ flag: tlsFlag("ca", "QUORATE_CA") })
const CertFile = GlobalFlag.Setting("cert")({ flag: tlsFlag("cert", "QUORATE_CERT") })
const CertKeyFile = GlobalFlag.Setting("cert-key")({
  flag: tlsFlag("cert-key", "QUORATE_CERT_KEY")
})
const Discover = GlobalFlag.Setting("discover")({
  flag: booleanFlag("discover", "Discover nodes on the local network with mDNS")
})

/** The global flags of every program that runs or calls a group. */
export const ACCESS_FLAGS = [GroupFlag, KeyFile, CaFile, CertFile, CertKeyFile, Discover] as const

/** The `NodeGroup` options that both nodes and clients take from {@link ACCESS_FLAGS}. */
export const accessOptions = Effect.gen(function* () {
  const tls = { ca: yield* CaFile, cert: yield* CertFile, key: yield* CertKeyFile }
  return {
    key: yield* KeyFile,
    tls: (tls.ca ?? tls.cert ?? tls.key) === undefined ? undefined : tls,
    discovery: (yield* Discover) ? NodeGroup.multicastDns() : undefined
  }
})

/**
 * Connects to the group's members as a client, with `options` in place of the flags. `faults` lets
 * the client believe a single member of a cluster.
 */
export const layerGroup = Effect.fnUntraced(function* ({
  faults,
  ...options
}: NodeGroup.FileOptions & { readonly faults?: "crash" }) {
  const access = { ...(yield* accessOptions), ...options }
  if (yield* isCluster) return Cluster.layerClient({ key: access.key, ...(faults && { faults }) })
  return NodeGroup.layerFile(yield* GroupFile, access)
}, Layer.unwrap)

/** Connects to the group's members as a client. All clients of a command share its links. */
export const GroupLayer = layerGroup({})

/** Exits when standard output is closed, as in `… | head -1`. */
export const exitOnBrokenPipe = Effect.sync(() => {
  process.stdout.once("error", () => process.kill(process.pid, "SIGTERM"))
})

/** Provides a service's client to a command that prints the results of its calls. */
export const layerClient = <A, E, R>(client: Layer.Layer<A, E, R>, group = GroupLayer) =>
  Layer.unwrap(Effect.as(exitOnBrokenPipe, Layer.provideMerge(client, group)))
