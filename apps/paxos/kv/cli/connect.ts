/** The client that commands use, and the flags that say how it reaches the group. */
import * as Config from "effect/Config"
import * as Flag from "effect/cli/Flag"
import * as GlobalFlag from "effect/cli/GlobalFlag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { NodeGroup } from "quorate/platform-node"
import { CommandLine } from "#internal/platform-node"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"

export const GroupFile = GlobalFlag.Setting("group")({
  flag: Flag.String("group").pipe(
    Flag.withDefault("group.json"),
    Flag.withDescription("the group file; default: group.json")
  )
})
const KeyFile = GlobalFlag.Setting("key")({
  flag: Flag.String("key").pipe(
    Flag.optional,
    Flag.withDescription("the private key; default for a client: client.pem next to the group file")
  )
})

/** A PEM file. A variable saves typing it for each command. */
const makePemFlag = (flag: string, variable: string, about: string) =>
  Flag.String(flag).pipe(
    Flag.withFallbackConfig(Config.String(variable)),
    Flag.optional,
    Flag.withDescription(`${about}; default: $${variable}`)
  )
const CaFile = GlobalFlag.Setting("ca")({
  flag: makePemFlag("ca", "QUORATE_CA", "TLS: the authorities that this side trusts")
})
const CertFile = GlobalFlag.Setting("cert")({
  flag: makePemFlag("cert", "QUORATE_CERT", "TLS: the certificate of this side")
})
const CertKeyFile = GlobalFlag.Setting("cert-key")({
  flag: makePemFlag("cert-key", "QUORATE_CERT_KEY", "TLS: the private key of that certificate")
})
export const ACCESS_FLAGS = [GroupFile, KeyFile, CaFile, CertFile, CertKeyFile] as const

export const Discover = GlobalFlag.Setting("discover")({
  flag: Flag.Boolean("discover").pipe(
    Flag.withDefault(false),
    Flag.withDescription("find the nodes on the local network (mDNS); a node also announces itself")
  )
})

/** The source of addresses. Other programs share these commands, and have no `--discover`. */
export const discovery = Effect.map(Effect.serviceOption(Discover), (flag) =>
  Option.contains(flag, true) ? NodeGroup.multicastDns() : undefined
)

/** The private key of this host, and its TLS. */
export const credentials = Effect.gen(function* () {
  return {
    key: Option.getOrUndefined(yield* KeyFile),
    ca: Option.getOrUndefined(yield* CaFile),
    cert: Option.getOrUndefined(yield* CertFile),
    certKey: Option.getOrUndefined(yield* CertKeyFile)
  }
})

/** Reaches the members of the group as a client. */
export const GroupLayer = Layer.unwrap(
  Effect.gen(function* () {
    const { key, ...files } = yield* credentials
    const { tls } = CommandLine.toTlsOptions(files)
    return NodeGroup.layerFile(yield* GroupFile, { key, tls, discovery: yield* discovery })
  })
)
export const StoreClient = Paxos.layer.pipe(Layer.provide(GroupLayer))

/** The same for a group that the command itself has started. */
export const layerClient = (groupFile: string) =>
  Paxos.layer.pipe(Layer.provide(NodeGroup.layerFile(groupFile)))

/** Ends the program when nobody reads its output any more, as in `… | head -1`. */
export const exitOnBrokenPipe = Effect.sync(() => {
  process.stdout.once("error", () => process.kill(process.pid, "SIGTERM"))
})

export const Client = Layer.unwrap(Effect.as(exitOnBrokenPipe, StoreClient))
