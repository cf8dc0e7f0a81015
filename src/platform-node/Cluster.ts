/**
 * Runs a protocol as a cluster that one operator manages, without a group file.
 *
 * Every machine runs the same program, and these environment variables configure it:
 *
 * | Variable | Meaning |
 * |---|---|
 * | `QUORATE_NODES` | The `host:port` addresses of all nodes, separated by commas |
 * | `QUORATE_ID` | This node's position in that list, starting at 1 |
 * | `QUORATE_SECRET` | The shared secret, which is optional only on loopback addresses |
 * | `QUORATE_DATA_DIR` | This node's data directory, if the group is durable |
 * | `QUORATE_LISTEN` | The address to bind, if it differs from the node's listed address |
 * | `QUORATE_METRICS` | The `[host:]port` for `/metrics`, `/healthz` and `/readyz`, if any |
 * | `QUORATE_LIMITS` | Overrides of this node's limits, such as `clientLinksMax=100` |
 *
 * They are read through Effect's `ConfigProvider`. See docs/operations/clusters.md.
 */

import { createHmac } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import * as Config from "effect/Config"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { toHex } from "../base/bytes.ts"
import { getErrorMessage } from "../base/errorMessage.ts"
import {
  GroupConfigError,
  makeConfigError,
  ReplicaError,
  type StorageError
} from "../group/errors.ts"
import { Group, type GroupConfig, parseGroup } from "../group/Group.ts"
import { isLocalGroup } from "../group/linkPolicy.ts"
import { listNotes } from "../runtime/host/epochNotes.ts"
import type { Member } from "../runtime/host/Member.ts"
import { CurrentMetrics } from "../runtime/telemetry/metricsRegistry.ts"
import { type LogPrinter, makeLogPrinter } from "../runtime/telemetry/operatorLog.ts"
import { Transport } from "../runtime/transport/Transport.ts"
import { REPORT_AFTER_MS } from "./cluster/admission.ts"
import { ClusterMember, startMember } from "./cluster/ClusterMember.ts"
import { BYZANTINE_SIZE_MIN, POLL_MS } from "./cluster/changes.ts"
import { type MemberIdentity, makeClusterId } from "./cluster/identity.ts"
import { discover, type Endpoints, pollUntil } from "./cluster/operator.ts"
import { getQuorumSize, listAddresses } from "./cluster/peers.ts"
import { STATUS_METHOD } from "./cluster/service.ts"
import { ClusterPorts, type ClusterSettings, makeTemplate, parseNodes } from "./cluster/settings.ts"
import {
  deriveOperatorSeed,
  dialWithTls,
  makeSecretTls,
  parseClientKey
} from "./cluster/sharedSecret.ts"
import { readKeyFile } from "./files/readText.ts"
import { LINK_PATH } from "./http2/frameStream.ts"
import { layerPrometheus } from "./Metrics.ts"
import { parseLimits } from "./replicaLimits.ts"

/** The settings that a program fixes for all of its nodes and clients. */
type Definition = Pick<GroupConfig, "faults" | "durable" | "stateBytesMax"> & {
  /** The group's name. */
  readonly name: string
}

/** The location that errors in the environment variables show. */
const ENVIRONMENT = "environment"

/** Reads a variable. An empty variable counts as unset. */
const readVariable = (name: string) =>
  Config.String(name).pipe(
    Config.withDefault(""),
    Effect.map((value) => value || undefined),
    Effect.orDie
  )

const tryEnvironment = <A>(read: () => A): Effect.Effect<A, GroupConfigError> =>
  Effect.try({
    try: read,
    catch: (error) =>
      makeConfigError(ENVIRONMENT, getErrorMessage(error), "see docs/operations/clusters.md")
  })

const readNodes = Effect.gen(function* () {
  const nodes = yield* readVariable("QUORATE_NODES")
  if (nodes !== undefined) return yield* tryEnvironment(() => parseNodes(nodes, "QUORATE_NODES"))
  const hint = "set it to the host:port addresses of all nodes, separated by commas"
  return yield* makeConfigError(ENVIRONMENT, "missing QUORATE_NODES", hint)
})

/**
 * Runs a node as a member of a cluster. `node` is usually `Replica.layer(...)`, and this layer
 * provides the group, the key, the data directory and the network that it requires.
 *
 * In a durable group, the layer is built once the node is a member and has caught up. A node with
 * an empty data directory waits until it can join the running members, or until an operator runs
 * `quorate bootstrap`. If its data turns out to be corrupt, `node` is built again for a new member.
 * A group that is not durable has a fixed size and needs no bootstrap. Once the node has been
 * removed and the cluster no longer needs it, it is idle, and `runMain` exits with code 0.
 *
 * The layer fails with `GroupConfigError` if a variable is invalid, and with `ReplicaError` if the
 * data directory or the address cannot be used.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { Protocol } from "quorate"
 * import { Cluster, runMain } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 *
 * declare const Ledger: Protocol<any, any>
 *
 * const definition = { name: "ledger", faults: "crash", durable: true } as const
 * runMain(Layer.launch(Cluster.layer(Replica.layer(Ledger), definition)))
 * ```
 */
export const layer = <A, E, R>(
  node: Layer.Layer<A, E, R>,
  definition: Definition
): Layer.Layer<A, E | StartError, Exclude<R, Group | Transport | Member>> =>
  Layer.effectContext(startNode(node, definition)).pipe(Layer.provide(layerMetrics))

type StartError =
  ReplicaError | GroupConfigError | StorageError | Layer.Error<ReturnType<typeof layerPrometheus>>

const layerMetrics = Layer.unwrap(
  Effect.map(readVariable("QUORATE_METRICS"), (listen) =>
    listen === undefined ? Layer.empty : layerPrometheus({ listen })
  )
)

const startNode = Effect.fnUntraced(function* <A, E, R>(
  node: Layer.Layer<A, E, R>,
  definition: Definition
) {
  const context = yield* Effect.context<Exclude<R, Group | Transport | Member>>()
  const scope = yield* Effect.scope
  const print = makeLogPrinter(context, { group: definition.name })
  const aborter = new AbortController()
  const settings = yield* readSettings(definition, print, aborter.signal)
  const metrics = yield* CurrentMetrics
  const run = Effect.runPromiseWith(context)
  const start = async (member: ClusterMember): Promise<Context.Context<A>> => {
    const failure = Promise.withResolvers<never>()
    failure.promise.catch(() => {})
    const onHalt = (error: Error): void => {
      if (member.isStarting) failure.reject(error)
      else settings.ports.exit(error)
    }
    const own = Scope.forkUnsafe(scope)
    await run(
      Scope.addFinalizer(
        own,
        Effect.sync(() => member.stop())
      )
    )
    // Stale or foreign volumes can form a quorum, so a quorum does not make a starting node ready.
    const unregister = metrics?.add(() => [], {
      name: `node ${settings.address}`,
      isReady: () => false,
      config: { nodes: { [member.identity.id]: settings.address } }
    })
    try {
      const provided = Layer.provide(node, member.layer({ onHalt }))
      const services = await run(Layer.buildWithScope(provided, own), { signal: aborter.signal })
      await Promise.race([failure.promise, catchUp(member)])
      await Promise.race([failure.promise, member.confirm()])
      await member.markStarted()
      return services
    } catch (error) {
      await member.withdraw(error)
      await run(Scope.close(own, Exit.void))
      throw error
    } finally {
      unregister?.()
    }
  }
  const starting = definition.durable
    ? startMember(settings, start)
    : start(new ClusterMember(settings, deriveIdentity(settings)))
  const abort = (): Promise<unknown> => {
    aborter.abort()
    return starting.catch(() => {})
  }
  return yield* Effect.tryPromise({
    try: () => starting,
    catch: (error) => toStartError(error, settings) as E | StartError
  }).pipe(Effect.onInterrupt(() => Effect.promise(abort)))
})

const catchUp = async (member: ClusterMember): Promise<void> => {
  if (!member.identity.group.durable) return
  await member.join()
  const { signal } = member
  const quietUntilMs = performance.now() + REPORT_AFTER_MS
  for (let hasReported = false; !member.isReady; await sleep(POLL_MS, undefined, { signal }))
    if (!hasReported && performance.now() > quietUntilMs) hasReported = reportMissingQuorum(member)
}

/** Returns false, and reports nothing, if the member has links to a quorum. */
const reportMissingQuorum = ({ epoch, identity, settings }: ClusterMember): boolean => {
  const { group, connected, role } = epoch
  if (role === "retired") {
    settings.report(`this node has been removed, and ${listNotes(epoch).join(", and ")}`)
    return true
  }
  const linked = new Set([identity.id, ...connected])
  const missing = group.nodes.filter(({ id }) => !linked.has(id))
  if (group.nodes.length - missing.length >= getQuorumSize(group)) return false
  const addresses = listAddresses(missing).join(", ")
  settings.report(`startup is waiting for a quorum: start or reconnect the members at ${addresses}`)
  return true
}

/** The failures of `node` keep their types. The lifecycle's own are plain errors. */
const toStartError = (error: unknown, { address }: ClusterSettings): unknown => {
  if (Object.getPrototypeOf(error ?? {}) !== Error.prototype) return error
  const hint = "see docs/operations/clusters.md"
  return new ReplicaError({ location: `node ${address}`, reason: getErrorMessage(error), hint })
}

const readSettings = Effect.fnUntraced(function* (
  definition: Definition,
  print: LogPrinter,
  signal: AbortSignal
): Effect.fn.Return<ClusterSettings, GroupConfigError> {
  const fail = (reason: string, hint: string) => makeConfigError(ENVIRONMENT, reason, hint)
  const addresses = yield* readNodes
  const id = (yield* readVariable("QUORATE_ID")) ?? ""
  const secret = yield* readVariable("QUORATE_SECRET")
  const dataDir = (yield* readVariable("QUORATE_DATA_DIR")) ?? ""
  const listen = yield* readVariable("QUORATE_LISTEN")
  const overrides = yield* readVariable("QUORATE_LIMITS")
  const limits = yield* tryEnvironment(() => parseLimits(overrides))
  const address = addresses[Number(id) - 1]
  if (address === undefined)
    return yield* fail(
      `invalid QUORATE_ID "${id}": QUORATE_NODES lists ${addresses.length} nodes`,
      "to add a node, first add its address to QUORATE_NODES (in Kubernetes: helm upgrade)"
    )
  if (definition.durable && dataDir === "")
    return yield* fail("missing QUORATE_DATA_DIR", "set it to this node's own directory")
  if (secret === undefined && !isLocalGroup(addresses, listen))
    return yield* fail(
      "missing QUORATE_SECRET: anyone who can reach these addresses could join the cluster",
      "generate it with openssl rand -hex 32, and give it to every node"
    )
  const report = (line: string) => print("Warn", `${address}: ${line}`, { reason: "cluster" })
  if (definition.faults === "byzantine") {
    if (addresses.length < BYZANTINE_SIZE_MIN)
      return yield* fail(
        "too few nodes for a Byzantine group",
        `list ${BYZANTINE_SIZE_MIN} or more`
      )
    print("Info", `${address}: ${BYZANTINE_NOTICE}`, { reason: "cluster" })
  }
  const allowed = [LINK_PATH, `/${STATUS_METHOD}`]
  const tls = yield* tryEnvironment(() =>
    secret === undefined ? undefined : makeSecretTls(secret, allowed, { name: address, print })
  )
  const template = makeTemplate(definition, addresses)
  const secrets = tls?.listen.shared?.filter(({ paths }) => paths === undefined) ?? [undefined]
  const ports = yield* ClusterPorts
  const operators = new Set(
    secrets.map((it) => toHex(ports.makeSigner(deriveOperatorSeed(it)).publicKey))
  )
  return {
    ports,
    template,
    address,
    listen,
    dataDir,
    limits,
    tls,
    operators,
    report,
    signal
  }
})

const BYZANTINE_NOTICE =
  "this cluster tolerates faulty members, but not a stolen secret: anyone with QUORATE_SECRET " +
  "can change its membership; operators who distrust each other need a group file"

/** A node without a disk has nowhere to keep a key, so all keys are derived from the secret. */
const deriveIdentity = ({ template, address, tls, ports }: ClusterSettings): MemberIdentity => {
  const deriveSeed = (id: number): string =>
    createHmac("sha256", tls?.dial.shared?.key ?? "")
      .update(`node ${id} of ${template.group}`)
      .digest("hex")
  const nodes = template.nodes.map((node) => ({
    ...node,
    key: toHex(ports.makeSigner(deriveSeed(node.id)).publicKey)
  }))
  const group = { ...template, nodes }
  const { id } = nodes.find((node) => node.address === address)!
  return { cluster: makeClusterId(0, group), id, seed: deriveSeed(id), group, hasJoined: true }
}

const CONNECT_TIMEOUT_MS = 10_000
/** A client asks for the members at the longer interval, or the shorter one if a link closes. */
const FOLLOW_MS = { min: 250, max: 5_000 }

/**
 * Provides the group and the network to the clients of a cluster, such as `Ledger.layer`.
 *
 * It asks the nodes in `QUORATE_NODES` for the members, and follows later membership changes. In a
 * Byzantine group, list all nodes, because the client believes only what f + 1 of them report. The
 * client stays with the cluster that it finds first, even if the addresses later lead to another.
 *
 * With `QUORATE_SECRET`, the client is an operator (`call.isOperator`). Give other clients
 * `QUORATE_CLIENT_KEY` instead, which `quorate client-key` prints. Processes with the same variable
 * have the same `call.clientKey`, so they share their idempotency keys.
 *
 * The layer fails with `GroupConfigError` unless it finds the cluster within 10 seconds.
 *
 * @param options the cluster's name (default: any), its fault model (default: `"byzantine"`), and
 * the path of a private key (PEM) that identifies the client in `call.clientKey`. With its own
 * key, a client is not an operator.
 */
export const layerClient = (
  options: Partial<Pick<Definition, "name" | "faults">> & { readonly key?: string | undefined } = {}
): Layer.Layer<Group | Transport, GroupConfigError> =>
  Layer.effectContext(
    Effect.gen(function* () {
      const addresses = yield* readNodes
      const key =
        (yield* readVariable("QUORATE_SECRET")) ?? (yield* readVariable("QUORATE_CLIENT_KEY"))
      const dial = yield* tryEnvironment(() => (key ? { shared: parseClientKey(key) } : undefined))
      const ports = yield* ClusterPorts
      const signer = yield* tryEnvironment(() => {
        if (options.key !== undefined) return readKeyFile(options.key)
        return ports.makeSigner(deriveOperatorSeed(dial?.shared))
      })
      const endpoints = {
        call: ports.makeCaller(dial),
        addresses,
        expected: { name: options.name, faults: options.faults ?? "byzantine" }
      }
      const { cluster, group } = yield* Effect.tryPromise({
        try: (signal) =>
          pollUntil({ timeoutMs: CONNECT_TIMEOUT_MS, signal }, () => findGroup(endpoints)),
        catch: (error) =>
          makeConfigError("QUORATE_NODES", getErrorMessage(error), "check with: npx quorate status")
      })
      const linkClosed = Latch.makeUnsafe()
      const watch: Group["Service"]["watch"] = (changed) => {
        let { epoch } = group
        const poll = Effect.promise(async () => {
          const found = await findGroup(endpoints)
          if (typeof found === "string" || found.cluster !== cluster) return
          if (found.group.epoch > epoch) changed(found.group)
          epoch = Math.max(epoch, found.group.epoch)
        })
        return Effect.timeoutOption(linkClosed.await, FOLLOW_MS.max).pipe(
          Effect.andThen(linkClosed.close),
          Effect.andThen(poll),
          Effect.andThen(Effect.sleep(FOLLOW_MS.min)),
          Effect.forever
        )
      }
      const network = dialWithTls(ports.makeTransport({ dial }), dial)
      const transport: Transport["Service"] = {
        ...network,
        ...(signer && { makeKey: () => signer }),
        dial: (address, events, ...rest) => {
          const onClose: typeof events.onClose = (...args) => {
            linkClosed.openUnsafe()
            events.onClose(...args)
          }
          return network.dial(address, { ...events, onClose }, ...rest)
        }
      }
      return Context.make(Group, { ...group, watch }).pipe(Context.add(Transport, transport))
    })
  )

const findGroup = async (endpoints: Endpoints) => {
  const { view, problem } = await discover(endpoints)
  if (view?.active === undefined) return problem
  const group = parseGroup(view.active.group, `cluster ${view.cluster}`)
  return group instanceof GroupConfigError ? group.message : { cluster: view.cluster, group }
}
