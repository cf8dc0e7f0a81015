/** The client layers that subcommands share, and the flags that configure their connections. */
import * as Flag from "effect/cli/Flag"
import * as GlobalFlag from "effect/cli/GlobalFlag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { NodeGroup } from "quorate/platform-node"
import { CommandLine } from "#internal/platform-node"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { booleanFlag, optional, stringFlag, tlsFlag } from "./flags.ts"

export const GroupFile = GlobalFlag.Setting("group")({
  flag: stringFlag("group", "FILE", "The group file (default: group.json)").pipe(
    Flag.withDefault("group.json")
  )
})
const KeyFile = GlobalFlag.Setting("key")({
  flag: optional(
    stringFlag(
      "key",
      "FILE",
      "The private key (default for clients: client.pem next to the group file)"
    )
  )
})

const CaFile = GlobalFlag.Setting("ca")({ flag: tlsFlag("ca", "QUORATE_CA") })
const CertFile = GlobalFlag.Setting("cert")({ flag: tlsFlag("cert", "QUORATE_CERT") })
const CertKeyFile = GlobalFlag.Setting("cert-key")({
  flag: tlsFlag("cert-key", "QUORATE_CERT_KEY")
})
export const ACCESS_FLAGS = [GroupFile, KeyFile, CaFile, CertFile, CertKeyFile] as const

export const Discover = GlobalFlag.Setting("discover")({
  flag: booleanFlag("discover", "Discover nodes on the local network with mDNS")
})

/** The discovery mechanism, if enabled. Other CLIs reuse this code without a `--discover` flag. */
export const discovery = Effect.map(Effect.serviceOption(Discover), (flag) =>
  Option.contains(flag, true) ? NodeGroup.multicastDns() : undefined
)

/** The paths of this host's private key and TLS files. */
export const credentials = Effect.gen(function* () {
  return {
    key: yield* KeyFile,
    ca: yield* CaFile,
    cert: yield* CertFile,
    certKey: yield* CertKeyFile
  }
})

/** Connects to the group's members as a client. */
export const GroupLayer = Layer.unwrap(
  Effect.gen(function* () {
    const { key, ...files } = yield* credentials
    const { tls } = CommandLine.toTlsOptions(files)
    return NodeGroup.layerFile(yield* GroupFile, { key, tls, discovery: yield* discovery })
  })
)
export const StoreClient = Paxos.layer.pipe(Layer.provideMerge(GroupLayer))

/** Exits when standard output is closed, as in `… | head -1`. */
export const exitOnBrokenPipe = Effect.sync(() => {
  process.stdout.once("error", () => process.kill(process.pid, "SIGTERM"))
})

export const Client = Layer.unwrap(Effect.as(exitOnBrokenPipe, StoreClient))
