/**
 * Layers that connect a client or a node to the group that a group file describes.
 *
 * This file is the starting point for src/platform-node, which implements the interfaces of
 * src/base/ports.ts and src/runtime on Node.js. The layers here validate the group and the options,
 * and then assemble the `Group`, `Transport` and `Member` services from these parts:
 *
 * - http2/ implements `Transport`. Start with http2/connectTransport.ts.
 * - files/ implements the locked data directory (fileDisk.ts). It also reads group files, keys and
 *   certificates, and reloads them when they change (watchGroup.ts and watchTls.ts).
 * - keys/ implements keys, their certificates and signatures with `node:crypto`.
 * - discovery/ wraps a transport so that it dials addresses found through mDNS or DNS SRV.
 * - hostPorts.ts is the seam between the layers and their I/O, which a simulator can replace.
 *
 * These modules are independent tools for operators:
 *
 * - Metrics.ts serves metrics, health checks and the debug report (debugPage.ts), which
 *   `quorate debug` fetches.
 * - operatorServer.ts answers `quorate calls`.
 * - saveBackup.ts takes backups, in the format of Backup.ts.
 *
 * Two modules integrate Quorate with other servers:
 *
 * - ConnectRoutes.ts mounts a service on an application's Connect router.
 * - ConnectQuorum.ts calls ordinary Connect servers as a quorum.
 */
import { existsSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { toHex } from "../base/bytes.ts"
import { isNodeId, type NodeId } from "../base/NodeId.ts"
import type { Signer } from "../base/ports.ts"
import { GroupConfigError, makeConfigError, type StorageError } from "../group/errors.ts"
import { Group, type GroupConfig, isAddress, parseGroup } from "../group/Group.ts"
import { validateLearner, withLearnerView, withMemberView } from "../group/learnerViews.ts"
import { checkListenAddress } from "../group/linkPolicy.ts"
import { Member } from "../runtime/host/Member.ts"
import { validatePenalties } from "../runtime/host/penaltyOptions.ts"
import { makeSharedHost, SharedHost } from "../runtime/host/SharedHost.ts"
import { makeLogPrinter } from "../runtime/telemetry/operatorLog.ts"
import { Transport } from "../runtime/transport/Transport.ts"
import { findMemberKey, hasStore, openDisk, readOwnEpoch } from "./dataDirectory.ts"
import { type Discovery, withDiscovery } from "./discovery/discovery.ts"
import { exitOnHalt } from "./exitOnHalt.ts"
import { readJson, readKeyFile, tryConfig } from "./files/readText.ts"
import type { DialTlsFiles, ListenTlsFiles } from "./files/tlsFiles.ts"
import { watchGroup } from "./files/watchGroup.ts"
import { openTls } from "./files/watchTls.ts"
import { HostPorts } from "./hostPorts.ts"
import { splitHostPort } from "./http2/http2Sessions.ts"
import { forceHttp2 } from "./http2/tcpLinks.ts"
import { isTlsAddress } from "./http2/tls.ts"
import { findInvalidProxy } from "./http2/trustedProxies.ts"
import { getSharePath, readKeyShares } from "./keys/keyShares.ts"
import { CLIENT_KEY_FILE, nodeVerifier } from "./keys/nodeKeys.ts"
import { type ReplicaLimits, validateLimits } from "./replicaLimits.ts"

export { createDataDir } from "./dataDirectory.ts"
export type { Discovery } from "./discovery/discovery.ts"
export { dnsSrv } from "./discovery/dnsSrv.ts"
export { multicastDns } from "./discovery/mdns.ts"
export { generateKey, verify } from "./keys/nodeKeys.ts"

/** The options of a client's layer; see {@link layerFile}. */
export interface FileOptions {
  /**
   * Forces HTTP/2 even if the group file specifies `"tcp"`, as a client behind a proxy must.
   * @defaultValue TCP if the group file specifies `"tcp"`, and HTTP/2 otherwise
   */
  readonly transport?: "http2"
  /**
   * The TLS files for connecting to nodes that have `"tls": true` in the group file. The layer
   * fails if this option is set and there is no such node.
   * @defaultValue the default certificate authorities of Node.js, and no client certificate
   */
  readonly tls?: DialTlsFiles | undefined
  /**
   * Polls the group file, so that the client follows address changes and membership changes.
   * @defaultValue false
   */
  readonly watch?: boolean
  /**
   * The path of the client's private key (PEM). A *closed* group, whose group file lists its
   * clients, admits only those keys.
   * @defaultValue in a closed group, `client.pem` next to the group file; otherwise a new key
   */
  readonly key?: string | undefined
  /**
   * The name of the learner whose quorums the client trusts, in a group with learners.
   * @defaultValue the group's first learner
   */
  readonly learner?: string | undefined
  /**
   * Finds the members' addresses with {@link multicastDns} or {@link dnsSrv}. Membership, quorums
   * and keys still come from the group, which must have encrypted links.
   * @defaultValue none: the client dials the addresses in the group file
   */
  readonly discovery?: Discovery | undefined
}

/**
 * Loads a group file and provides the `Group` and `Transport` services that generated clients need.
 * To run a node, use {@link layerMember}.
 *
 * The layer fails with `GroupConfigError` if the group file, a key or a TLS file is unreadable or
 * invalid.
 *
 * @param path the path of the group file, such as `"group.json"`
 * @param options the client's transport, credentials and discovery
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import { NodeGroup } from "quorate/platform-node"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * const Client = ReliableBroadcast.layer.pipe(
 *   Layer.provide(NodeGroup.layerFile("group.json", { watch: true }))
 * )
 * ```
 */
export const layerFile = (
  path: string,
  options?: FileOptions
): Layer.Layer<Group | Transport, GroupConfigError> =>
  layerClient(
    path,
    options,
    options?.watch === true
      ? loadWatchedGroup("client", path, options.learner)
      : loadGroup(path, options?.learner)
  )

/**
 * Returns the path of `client.pem`, if the group admits only listed clients. A group that admits
 * any client needs no key, and a file of that name may be an unrelated TLS file.
 */
const findDefaultKey = (groupFile: string, { clients }: Group["Service"]): string | undefined => {
  if (groupFile === INLINE_GROUP || clients === "any") return undefined
  const file = join(dirname(groupFile), CLIENT_KEY_FILE)
  return existsSync(file) ? file : undefined
}

/**
 * Provides the `Group` and `Transport` services that generated clients need, from an in-memory
 * configuration. It behaves like {@link layerFile}, but does not look for a default client key.
 *
 * The layer fails with `GroupConfigError` if the configuration, a key or a TLS file is invalid.
 *
 * @param config the group, in the same form as the contents of a group file
 * @param options the client's transport, credentials and discovery
 * @example
 * ```ts
 * import { NodeGroup } from "quorate/platform-node"
 *
 * const GroupLive = NodeGroup.layer({
 *   group: "news",
 *   faults: "crash",
 *   f: 1,
 *   durable: false,
 *   nodes: [1, 2, 3].map((id) => ({ id, address: `127.0.0.1:${7000 + id}` }))
 * })
 * ```
 */
export const layer = (
  config: GroupConfig,
  options?: Omit<FileOptions, "watch">
): Layer.Layer<Group | Transport, GroupConfigError> =>
  layerClient(INLINE_GROUP, options, loadGroup(config, options?.learner))

/** The location that errors show for a group that has no file. */
const INLINE_GROUP = "group"

const layerClient = (
  location: string,
  options: FileOptions | undefined,
  group: Effect.Effect<Group["Service"], GroupConfigError>
) =>
  Layer.provideMerge(
    Layer.effect(Transport, makeClientTransport(location, options)),
    Layer.effect(Group, group)
  )

const makeClientTransport = Effect.fnUntraced(function* (
  path: string,
  options: FileOptions | undefined
) {
  const transport = yield* makeTransport(path, options)
  const key = options?.key ?? findDefaultKey(path, yield* Group)
  const signer = key === undefined ? undefined : yield* readKey(key)
  const keyed = signer === undefined ? transport : { ...transport, makeKey: () => signer }
  return yield* addDiscovery(keyed, { location: path, discovery: options?.discovery })
})

/** Wraps a transport with discovery, if the options enable it. */
const addDiscovery = Effect.fnUntraced(function* (
  transport: Transport["Service"],
  {
    discovery,
    key,
    ...host
  }: Pick<MemberOptions, "discovery" | "key"> & {
    readonly location: string
    readonly self?: NodeId
  }
) {
  if (discovery === undefined) return transport
  const group = yield* Group
  const signer = key === undefined ? transport.makeKey!() : yield* readKey(key)
  const print = makeLogPrinter(yield* Effect.context<never>(), { group: group.name })
  return yield* withDiscovery(transport, { ...host, discovery, group, signer, print })
})

const makeTransport = Effect.fnUntraced(function* (
  path: string,
  options:
    | (Pick<FileOptions, "tls" | "transport"> & Pick<MemberOptions, "listenTls" | "trustedProxies">)
    | undefined,
  node?: NodeId
) {
  const group = yield* Group
  if (options?.tls !== undefined && ![...group.addresses.values()].some(isTlsAddress)) {
    const reason = `the "tls" option is set, but no node in group "${group.name}" uses TLS`
    const hint = 'set "tls": true on each node that uses TLS, or remove the option'
    return yield* makeConfigError(path, reason, hint)
  }
  const files = { dial: options?.tls, listen: options?.listenTls }
  const isNode = node !== undefined
  const { dial, listen } = yield* openTls(files, {
    name: isNode ? `node ${node}` : `client of group ${group.name}`,
    print: makeLogPrinter(yield* Effect.context<never>(), {
      group: group.name,
      ...(isNode && { node })
    }),
    isNode
  })
  const transport = (yield* HostPorts).makeTransport({
    dial,
    listen,
    trustedProxies: yield* checkProxies(path, options?.trustedProxies)
  })
  return options?.transport === undefined ? transport : forceHttp2(transport)
})

const checkProxies = (location: string, proxies: MemberOptions["trustedProxies"]) => {
  const invalid = findInvalidProxy(proxies)
  if (invalid === undefined) return Effect.succeed(proxies)
  const hint = 'expected an IP address or a CIDR range, such as "10.0.0.0/24"'
  return Effect.fail(makeConfigError(location, `invalid trusted proxy "${invalid}"`, hint))
}

const makeMemberTransport = Effect.fnUntraced(function* (
  path: string,
  id: NodeId,
  options: MemberOptions | undefined
) {
  const shared = yield* Effect.serviceOption(SharedHost)
  const { discovery, key } = options ?? {}
  if (Option.isNone(shared)) {
    const transport = yield* makeTransport(path, options, id)
    return yield* addDiscovery(transport, { location: path, self: id, discovery, key })
  }
  if (discovery !== undefined) {
    const reason = "discovery is not supported on a shared host"
    return yield* makeConfigError(path, reason, 'give the node its own host, or remove "discovery"')
  }
  const hostOption = HOST_OPTIONS.find((option) => options?.[option] !== undefined)
  if (hostOption === undefined) return shared.value.transport
  const reason = `"${hostOption}" cannot be set for a node on a shared host`
  return yield* makeConfigError(path, reason, "pass it to NodeGroup.layerHost instead")
})

/** The options of a node's layer; see {@link layerMember}. */
export interface MemberOptions
  extends Pick<Member["Service"], "onStart" | "penalties" | "allowAnonymous"> {
  /**
   * The directory with the node's private key, write-ahead log and snapshots, which a durable group
   * requires. Create it with `quorate keygen` or {@link createDataDir}. A node of any other group
   * needs a directory only for `quorate calls`, and creates it.
   */
  readonly dataDir?: string
  /**
   * The path of the node's private key (PEM), if the group has keys and is not durable. A member of
   * a durable group uses the key in its `dataDir`.
   */
  readonly key?: string | undefined
  /**
   * The path of the file with the node's secret key share, which phases with `scheme = THRESHOLD`
   * require.
   * @defaultValue the path of `key` with the extension `.share`, if the group has `thresholdKeys`
   */
  readonly keyShare?: string | undefined
  /**
   * The `host:port` address to listen on, if it differs from the address that peers dial, as behind
   * a reverse proxy or in a container.
   * @defaultValue the node's address in the group file
   */
  readonly listen?: string | undefined
  /** The TLS files with which the node terminates TLS. Omit it if a proxy terminates TLS. */
  readonly listenTls?: ListenTlsFiles | undefined
  /**
   * The TLS files for connecting to nodes that have `"tls": true` in the group file.
   * @defaultValue the default certificate authorities of Node.js, and no client certificate
   */
  readonly tls?: DialTlsFiles | undefined
  /**
   * The IP addresses or CIDR ranges of the proxies in front of the node, such as
   * `["10.0.0.0/24"]`. For their connections, the limits per address apply to the rightmost address
   * in `X-Forwarded-For` that is not in this list. Without such an address, as behind a TCP proxy,
   * the limits apply to each connection.
   * @defaultValue none
   */
  readonly trustedProxies?: ReadonlyArray<string> | undefined
  /**
   * Polls the group file, and performs a membership change when the file's `epoch` increases.
   * @defaultValue false
   */
  readonly watch?: boolean
  /**
   * Finds the other members' addresses with {@link multicastDns}, which also announces this node,
   * or {@link dnsSrv}. The group must have encrypted links. Unless `listen` is set, the node then
   * listens on all IPv4 interfaces, at the port of its address in the group file.
   * @defaultValue none: the node dials the addresses in the group file
   */
  readonly discovery?: Discovery | undefined
  /** Overrides for this node's resource limits. The layer fails if they are inconsistent. */
  readonly limits?: ReplicaLimits
}

/** The options of a shared host, which apply to all of its nodes; see {@link layerHost}. */
interface HostOptions extends Pick<MemberOptions, "listenTls" | "trustedProxies" | "tls"> {
  /**
   * The `host:port` address to listen on: the nodes' common address in their group files, or the
   * address to which a proxy forwards.
   */
  readonly listen: string
  /** The path of the private key (PEM) that the host and all of its nodes use. */
  readonly key?: string
}

/**
 * Creates a shared host, on which nodes of several groups use the same address, key and links.
 * Provide this layer to the {@link layerMember} layer of each node. If one node's disk fails, only
 * that node halts.
 *
 * The layer fails with `GroupConfigError` if the address, the key or a TLS file is invalid.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { Protocol } from "quorate"
 * import { NodeGroup } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * const Nodes = Layer.mergeAll(
 *   Replica.layer(Bracha).pipe(Layer.provide(NodeGroup.layerMember("news.json", 1))),
 *   Replica.layer(Bracha).pipe(Layer.provide(NodeGroup.layerMember("sports.json", 3)))
 * ).pipe(Layer.provide(NodeGroup.layerHost({ listen: "127.0.0.1:7001", key: "host-1.pem" })))
 * ```
 */
export const layerHost = (options: HostOptions): Layer.Layer<SharedHost, GroupConfigError> =>
  Layer.effect(
    SharedHost,
    Effect.gen(function* () {
      const { listen: address, key, listenTls, tls } = options
      if (!isAddress(address)) {
        const reason = `invalid listen address "${address}"`
        return yield* makeFileError(
          "NodeGroup.layerHost",
          reason,
          'expected "host:port" with a port from 1 to 65535'
        )
      }
      const trustedProxies = yield* checkProxies("NodeGroup.layerHost", options.trustedProxies)
      const signer = key === undefined ? undefined : yield* readKey(key)
      const name = `host ${address}`
      const print = makeLogPrinter(yield* Effect.context<never>(), { host: address })
      const files = { dial: tls, listen: listenTls }
      const { dial, listen } = yield* openTls(files, { name, print, isNode: true })
      const transport = (yield* HostPorts).makeTransport({ dial, listen, trustedProxies })
      return yield* makeSharedHost({ transport, signer, address, name, print })
    })
  )

/** The options that a shared host sets for all of its nodes. */
const HOST_OPTIONS = ["listen", "listenTls", "tls", "trustedProxies", "key"] as const

/**
 * Provides the `Group`, `Transport` and `Member` services that `Replica.layer` needs to run one
 * member of a group. The data directory stays locked until the layer's scope closes. If the node
 * halts, for example after a disk error, the process receives SIGTERM with its exit code set to 1.
 *
 * The layer fails with `GroupConfigError` if the group or an option is invalid, and with
 * `StorageError` if the data directory cannot be opened.
 *
 * @param group the path of the group file, or its parsed contents
 * @param id this node's ID in the group
 * @param options the node's storage, credentials, address and limits
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { Protocol } from "quorate"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * Replica.layer(Bracha).pipe(
 *   Layer.provide(NodeGroup.layerMember("group.json", 1, { dataDir: "data-1" })),
 *   Layer.launch,
 *   runMain
 * )
 * ```
 */
export const layerMember = (
  group: string | GroupConfig,
  id: NodeId,
  options?: MemberOptions
): Layer.Layer<Group | Transport | Member, GroupConfigError | StorageError> => {
  const location = typeof group === "string" ? group : INLINE_GROUP
  const loaded =
    options?.watch === true && typeof group === "string"
      ? loadWatchedGroup("node", group)
      : loadGroup(group)
  const withKey = Effect.flatMap(Group, (it) => withOwnKey(it, location, options))
  return Layer.unwrap(
    Effect.map(withKey, (resolved) =>
      Layer.provideMerge(
        Layer.effect(Member, makeMember(location, id, resolved)),
        Layer.effect(Transport, makeMemberTransport(location, id, resolved))
      )
    )
  ).pipe(
    Layer.provideMerge(
      Layer.effect(
        Group,
        Effect.map(loaded, (file) => withMemberView(resolveLeaving(file, id, options), id))
      )
    )
  )
}

/**
 * The group may need a member's vote and state for the change that removes it. If the file no
 * longer lists the member, it therefore resumes its stored epoch, and asks for the file's.
 */
const resolveLeaving = (
  file: Group["Service"],
  id: NodeId,
  { dataDir }: MemberOptions = {}
): Group["Service"] => {
  if (file.system.rank(id) >= 0 || dataDir === undefined) return file
  const own = readOwnEpoch(dataDir, file.name)
  if (own === undefined || own.epoch >= file.epoch || own.system.rank(id) < 0) return file
  const watch: Group["Service"]["watch"] = (changed) =>
    Effect.andThen(
      Effect.sync(() => changed(file)),
      file.watch?.(changed) ?? Effect.never
    )
  return { ...own, watch }
}

/** Selects a durable member's key. A key that outlived the log could vote again without it. */
const withOwnKey = Effect.fnUntraced(function* (
  { durable, keys }: Group["Service"],
  location: string,
  options: MemberOptions | undefined
) {
  const isShared = Option.isSome(yield* Effect.serviceOption(SharedHost))
  if (!durable || keys.size === 0 || isShared || options?.dataDir === undefined) return options
  const key = findMemberKey(options.dataDir)
  if (options.key === undefined || key === undefined || resolve(options.key) === resolve(key))
    return { ...options, key }
  const reason = `a member of a durable group must use the key in its data directory, ${key}`
  return yield* makeConfigError(location, reason, 'omit "key" (--key)')
})

const findDefaultShare = (key: string | undefined, group: Group["Service"]): string | undefined => {
  if (key === undefined || group.thresholdKeys === undefined) return undefined
  const file = getSharePath(key)
  return existsSync(file) ? file : undefined
}

const makeMember = Effect.fnUntraced(function* (
  path: string,
  id: NodeId,
  options: MemberOptions | undefined
) {
  const group = yield* Group
  if (group.system.rank(id) < 0) {
    const members = group.system.members.join(", ")
    // An application that parses a missing argument as the node ID passes NaN.
    return yield* isNodeId(id)
      ? makeConfigError(
          path,
          `unknown node ${id} in group "${group.name}"`,
          `expected one of ${members}`
        )
      : makeConfigError(path, `missing or invalid node ID (${id})`, `expected one of ${members}`)
  }
  const shared = Option.getOrUndefined(yield* Effect.serviceOption(SharedHost))
  const ownSigner = options?.key === undefined ? undefined : yield* readKey(options.key)
  const signer = shared?.signer ?? ownSigner
  // A shared host may have a key that only some of its groups need.
  const needsKeyCheck = shared === undefined || group.keys.size > 0
  if (signer !== undefined && needsKeyCheck) {
    yield* checkMemberKey(group, id, { signer, path: options?.key ?? path })
  }
  const listen = shared === undefined ? yield* checkListen(group, id, path, options) : {}
  const listenAddress = shared?.address ?? listen.listen
  const listenProblem = checkListenAddress(group, listenAddress)
  if (listenProblem !== undefined)
    return yield* new GroupConfigError({ location: path, ...listenProblem })
  const { allowAnonymous, penalties, limits } = options ?? {}
  const problem = (limits && validateLimits(limits)) ?? (penalties && validatePenalties(penalties))
  if (problem !== undefined) return yield* new GroupConfigError({ location: path, ...problem })
  const ports = yield* HostPorts
  const sharePath = options?.keyShare ?? findDefaultShare(options?.key, group)
  const common = {
    id,
    onHalt: exitOnHalt,
    verifier: nodeVerifier,
    ...listen,
    development: process.env["NODE_ENV"] === "development",
    signer,
    keyShares:
      sharePath === undefined ? undefined : yield* tryConfig(() => readKeyShares(sharePath)),
    allowAnonymous,
    penalties,
    limits,
    onStart: options?.onStart,
    serveOperator:
      options?.dataDir === undefined ? undefined : ports.serveOperator?.bind(null, options.dataDir),
    ...ports.member
  }
  if (!group.durable) {
    if (options?.dataDir === undefined || !hasStore(options.dataDir))
      return Member.of({ ...common, disk: undefined })
    const reason = `data directory ${options.dataDir} belongs to a durable group`
    return yield* makeConfigError(path, reason, 'set "durable": true, or use an empty directory')
  }
  if (options?.dataDir === undefined) {
    const reason = `missing data directory for node ${id} of durable group "${group.name}"`
    return yield* makeConfigError(path, reason, 'set "dataDir" (--data-dir) for this node')
  }
  const disk = yield* openDisk(options.dataDir)
  return Member.of({ ...common, disk })
})

/** Resolves the listen address, and checks that the node's TLS setup matches how peers dial it. */
const checkListen = (
  group: Group["Service"],
  id: NodeId,
  location: string,
  options: MemberOptions | undefined
): Effect.Effect<{ readonly listen?: string }, GroupConfigError> => {
  const { listen, listenTls } = options ?? {}
  const fail = (reason: string, hint: string) => makeConfigError(location, reason, hint)
  if (listen !== undefined && !isAddress(listen)) {
    return fail(
      `invalid listen address "${listen}" for node ${id}`,
      'expected "host:port" with a port from 1 to 65535'
    )
  }
  if (listen !== undefined) return Effect.succeed({ listen })
  const isDialedWithTls = isTlsAddress(group.addresses.get(id)!)
  if (isDialedWithTls && listenTls === undefined) {
    const reason = `node ${id} has "tls": true in the group file, but no TLS certificate`
    const hint = "set listenTls (--cert), or listen on an address behind a TLS-terminating proxy"
    return fail(reason, `${hint} (listen)`)
  }
  if (!isDialedWithTls && listenTls !== undefined) {
    const reason = `node ${id} sets listenTls, but its entry in the group file does not enable TLS`
    return fail(reason, 'set "tls": true on that entry, or remove listenTls')
  }
  if (options?.discovery === undefined) return Effect.succeed({})
  return Effect.succeed({ listen: `0.0.0.0:${splitHostPort(group.addresses.get(id)!).port}` })
}

const makeFileError = (path: string, reason: string, hint: string) =>
  makeConfigError(resolve(path), reason, hint)

const readKey = (path: string): Effect.Effect<Signer, GroupConfigError> =>
  tryConfig(() => readKeyFile(path))

const checkMemberKey = Effect.fnUntraced(function* (
  group: Group["Service"],
  id: NodeId,
  { signer, path }: { readonly signer: Signer; readonly path: string }
) {
  const key = toHex(signer.publicKey)
  const listed = group.keys.get(id)
  if (listed !== undefined && toHex(listed) === key) return
  const [owner] = [...group.keys].find(([, it]) => toHex(it) === key) ?? []
  if (owner !== undefined) {
    const hint = `use the key and the data directory of node ${id}`
    return yield* makeFileError(path, `key mismatch: this is the key of node ${owner}`, hint)
  }
  const listedText = listed === undefined ? "no key" : `key ${toHex(listed)}`
  const reason =
    `key mismatch: this file's public key is ${key}, ` +
    `but the group file has ${listedText} for node ${id}`
  const hint = `use node ${id}'s key file, or set "key": "${key}" in every copy of the group file`
  return yield* makeFileError(path, reason, hint)
})

/**
 * Loads and validates a group.
 * @param source the path of a group file, or its parsed contents
 * @param learner the learner whose view of the group to return
 */
const loadGroup = (
  source: string | GroupConfig,
  learner?: string
): Effect.Effect<Group["Service"], GroupConfigError> =>
  tryConfig(() => {
    const location = typeof source === "string" ? source : INLINE_GROUP
    const group = parseGroup(typeof source === "string" ? readJson(source) : source, location)
    if (group instanceof GroupConfigError) throw group
    const problem = validateLearner(group, learner)
    if (problem !== undefined) throw new GroupConfigError({ location, ...problem })
    return withLearnerView(group, learner)
  })

const loadWatchedGroup = Effect.fnUntraced(function* (
  reader: "client" | "node",
  path: string,
  learner?: string
) {
  const read = loadGroup(path, learner)
  const group = yield* read
  return Group.of({ ...group, watch: (changed) => watchGroup(reader, group, path, read, changed) })
})
