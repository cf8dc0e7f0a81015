/**
 * Runs a node of a group as an Effect layer.
 *
 * Startup validates the protocols and the member, replays the write-ahead logs (WALs), and only
 * then starts listening. A node has one WAL for each epoch that it has yet to finish.
 * Shutdown rejects new work, lets the calls of standard clients finish,
 * interrupts handlers, waits for pending writes and then disconnects from peers and clients.
 */
import type {
  DescMessage,
  DescMethodUnary,
  MessageInitShape,
  MessageShape
} from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { LIMITS } from "../../base/limits.ts"
import { ReplicaError } from "../../group/errors.ts"
import { Group } from "../../group/Group.ts"
import { withMemberView } from "../../group/learnerViews.ts"
import { getPlaintextWarning, isLocalGroup } from "../../group/linkPolicy.ts"
import type { Protocol } from "../../protocol/protocol.ts"
import type { Vote } from "../../quorum/Vote.ts"
import { currentObservers, getPreciseMs } from "../telemetry/attachObservers.ts"
import { type LogPrinter, makeLogPrinter } from "../telemetry/operatorLog.ts"
import { Transport } from "../transport/Transport.ts"
import { CallOperator } from "./callOperator.ts"
import { type EpochRuntime, toReplicaError } from "./epochRuntime.ts"
import { EpochStore } from "./epochStore.ts"
import { GroupNode } from "./groupNode.ts"
import type { ReplicaDeps } from "./handlerServices.ts"
import { Member } from "./Member.ts"
import { attachMounts } from "./mount.ts"
import { makeSharedHost, SharedHost } from "./SharedHost.ts"
import { ThresholdCrypto } from "./ThresholdCrypto.ts"
import { checkKeyShares, type ReplicaSetup, validateMember } from "./validateMember.ts"

type RequirementsOf<P> = P extends Protocol<any, infer R> ? R : never
type ServiceOf<P> = P extends Protocol<infer Self, any> ? Self : never
/** The services that the handlers require, except for the clients of the node's own services. */
type ExternalRequirements<P> = Exclude<RequirementsOf<P>, ServiceOf<P>>

/**
 * Runs a node with the given protocols for as long as the layer's scope is open. The node replays
 * its write-ahead log, starts listening and logs its address. When the scope closes, the node
 * rejects new calls, gives pending calls from standard clients one second to finish, flushes its
 * log and closes its connections, all within two seconds.
 *
 * The layer requires `Group`, `Member` and `Transport`, which `NodeGroup.layerMember` provides, and
 * any services that the handlers use. Clients of the node's own services are provided
 * automatically, so a handler's Effect can call its own group. If a phase sets
 * `scheme = THRESHOLD`, also provide `Bls.layer` from `quorate/bls`.
 *
 * The layer fails with `ReplicaError` if the node cannot start, for example because a protocol
 * definition is invalid, the address is in use or the log is corrupt.
 *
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
 * const Server = Replica.layer(Bracha).pipe(Layer.provide(NodeGroup.layerMember("group.json", 1)))
 * Layer.launch(Server).pipe(runMain)
 * ```
 */
export const layer = <const P extends ReadonlyArray<Protocol<any, any>>>(
  ...protocols: P
): Layer.Layer<never, ReplicaError, ExternalRequirements<P[number]> | Group | Member | Transport> =>
  Layer.effectDiscard(start(protocols)) as Layer.Layer<never, ReplicaError, any>

/**
 * Returns a protocol in which `merge` computes the response to a standard client's call of a
 * `QUORUM` or `MULTIPARTY` method. The node waits for a full quorum, and passes its replies sorted
 * by node ID. Without such a function, the replies must be identical. If `merge` throws, the node
 * logs the exception, and the call fails with `internal`.
 *
 * @throws RangeError if `method` is not a unary `QUORUM` or `MULTIPARTY` method of the protocol
 * @example
 * ```ts
 * import type { Protocol } from "quorate"
 * import { Replica } from "quorate/runtime"
 * import { Storage } from "./gen/storage/v1/storage_pb.ts"
 *
 * declare const StorageNode: Protocol<unknown, never>
 *
 * export const node = Replica.combine(StorageNode, Storage.method.read, (replies) =>
 *   replies.map(({ message }) => message).reduce((a, b) => (b.value > a.value ? b : a))
 * )
 * ```
 */
export const combine = <Self, R, O extends DescMessage>(
  protocol: Protocol<Self, R>,
  method: DescMethodUnary<DescMessage, O>,
  merge: (replies: ReadonlyArray<Vote<MessageShape<O>>>) => MessageInitShape<O>
): Protocol<Self, R> => {
  const { spec } = protocol
  const name = `${method.parent.typeName}/${method.name}`
  const target = spec.methods.find(({ fullName }) => fullName === name)
  const hasManyReplies = target?.call === "quorum" || target?.call === "multiparty"
  if (!hasManyReplies || target.streamHandler !== undefined)
    throw new RangeError(`${name} is not a unary QUORUM or MULTIPARTY method of ${spec.name}`)
  const methods = spec.methods.map((it) => (it === target ? { ...it, combine: merge } : it))
  return { ...protocol, spec: { ...spec, methods } }
}

const start = Effect.fnUntraced(function* (protocols: ReadonlyArray<Protocol<any, any>>) {
  const [configuredGroup, member, transport] = [yield* Group, yield* Member, yield* Transport]
  const group = withMemberView(configuredGroup, member.id)
  const context = yield* Effect.context<never>()
  const print = makeLogPrinter(context, { group: group.name, node: member.id })
  const thresholdScheme = Option.getOrUndefined(yield* Effect.serviceOption(ThresholdCrypto))
  const setup = { protocols, member, transport, thresholdScheme }
  yield* checkProtocols(setup, group)
  const invalid = validateMember(setup, group)
  if (invalid !== undefined) return yield* invalid
  yield* checkKeyShares(setup)
  const store = yield* openStore(member, group)
  const sharedHost = yield* acquireHost(setup, getListenGroup(group, store), print)
  const deps: ReplicaDeps = {
    ...setup,
    context,
    observers: yield* currentObservers,
    sharedHost: yield* attachMounts(sharedHost, setup, group),
    print
  }
  const epochs = new GroupNode(deps, group, store)
  yield* Effect.addFinalizer(() => stop(deps, epochs))
  yield* openEpochs(epochs, deps, group)
  yield* epochs.start
  if (member.serveOperator !== undefined)
    yield* member.serveOperator(new CallOperator(epochs.runtimes, print), print)
  if (group.watch !== undefined)
    yield* Effect.forkScoped(group.watch((it) => epochs.followFile(it)))
  // Call `onStart` before logging the start message. A script may wait for that message and then
  // immediately send an operator command, which needs the handle that `onStart` receives.
  member.onStart?.(epochs)
  const runtime = [...epochs.runtimes.values()].at(-1) ?? {
    group,
    log: undefined,
    disk: member.disk
  }
  print("Info", formatStartMessage(runtime, deps), { reason: "listening" })
  const notice = getPlaintextWarning(group, member.listen)
  if (notice !== undefined) {
    const isLocal = isLocalGroup(group.addresses.values(), member.listen)
    const reason = isLocal ? "plaintext_local" : "plaintext"
    print("Info", `node ${member.id}: ${notice}`, { reason })
  }
  const persistingProtocol = protocols.find(({ spec }) => spec.stateful?.record !== undefined)
  if (!group.durable && persistingProtocol !== undefined) {
    const { name } = persistingProtocol.spec
    const reason = `group is not durable: ${name} will lose its persisted state on restart`
    const hint = 'set "durable": true in the group file'
    print("Warn", `node ${member.id}: ${reason}; ${hint}`, { reason: "not_durable" })
  }
})

const openStore = (
  member: Member["Service"],
  group: Group["Service"]
): Effect.Effect<EpochStore | undefined, ReplicaError> =>
  Effect.suspend(() => {
    if (member.disk === undefined || !group.durable) return Effect.undefined
    const store = EpochStore.open(member.disk, group.name, (one) => withMemberView(one, member.id))
    return "reason" in store ? new ReplicaError(store) : Effect.succeed(store)
  })

/**
 * Returns the configuration from which to take the listen address. This is normally the group file.
 * If the file describes an epoch that has since ended, it is the newest epoch in the store instead.
 */
const getListenGroup = (
  group: Group["Service"],
  store: EpochStore | undefined
): Group["Service"] => {
  const newest = store?.manifest.live.at(-1)?.group
  return newest === undefined || group.epoch >= newest.epoch ? group : newest
}

/** Replays the WALs in time slices, so that the process can answer health probes in between. */
const openEpochs = (
  epochs: GroupNode,
  { observers: { metrics }, member }: ReplicaDeps,
  { name, addresses }: Group["Service"]
): Effect.Effect<void, ReplicaError> => {
  const steps = epochs.openAll()
  let progress = 0
  const replaySlice = Effect.suspend(() => {
    try {
      for (const untilMs = getPreciseMs() + STEP_MS; getPreciseMs() < untilMs;) {
        const { done, value } = steps.next()
        if (done === true) return Effect.succeed(true)
        progress = value
      }
      return Effect.succeed(false)
    } catch (error) {
      if (!(error instanceof ReplicaError)) throw error
      return error
    }
  })
  const registerStatus = Effect.sync(() =>
    metrics?.add(() => [], {
      name: `node ${member.id} of group ${name}`,
      isReady: () => false,
      startupStatus: () => `is replaying its write-ahead log: ${Math.floor(100 * progress)}%`,
      config: { nodes: Object.fromEntries(addresses) }
    })
  )
  const replay = Effect.gen(function* () {
    while (!(yield* replaySlice)) yield* sleepRealTime(0)
  })
  return Effect.acquireUseRelease(
    registerStatus,
    () => replay,
    (unregister) => Effect.sync(() => unregister?.())
  )
}

/** The duration of one time slice of WAL replay. */
const STEP_MS = 50

/** Forces the lazy compilation of each protocol, and fails with the first definition error. */
const checkProtocols = (
  { protocols, member }: ReplicaSetup,
  group: Group["Service"]
): Effect.Effect<void, ReplicaError> =>
  Effect.suspend(() => {
    try {
      for (const protocol of protocols) void protocol.spec
      return Effect.void
    } catch (error) {
      return toReplicaError(error, `node ${member.id} of group "${group.name}"`)
    }
  })

/** Returns the `SharedHost` from the context, or creates a dedicated host for this node. */
const acquireHost = Effect.fnUntraced(function* (
  { member, transport }: ReplicaSetup,
  group: Group["Service"],
  print: LogPrinter
) {
  const shared = yield* Effect.serviceOption(SharedHost)
  // A shared host may serve other groups, so only its own scope may stop it.
  if (Option.isSome(shared)) return { ...shared.value, stopAccepting: () => {} }
  const address = member.listen ?? group.addresses.get(member.id)!
  const { id, signer, explainsPeers } = member
  const name = `node ${id}`
  return yield* makeSharedHost({ transport, signer, explainsPeers, address, name, print })
})

const formatStartMessage = (
  { group, log, disk }: Pick<EpochRuntime, "group" | "log" | "disk">,
  deps: ReplicaDeps
): string => {
  const { id } = deps.member
  const { address } = deps.sharedHost
  const createdSuffix = log?.wasCreated === true ? " (created)" : ""
  const store = !group.durable ? "none" : `${disk?.path}${createdSuffix}`
  const name = group.epoch === 1 ? group.name : `${group.name}, epoch ${group.epoch}`
  return `node ${id}: group ${name}, address ${address}, store ${store}`
}

const POLL_MS = 5

/** Sleeps in real time. `Effect.sleep` would hang if the context had a test clock. */
const sleepRealTime = (ms: number): Effect.Effect<void> =>
  Effect.callback((resume) => {
    const timer = setTimeout(() => resume(Effect.void), ms)
    return Effect.sync(() => clearTimeout(timer))
  })

/** Waits while `isBusy` returns true, but no longer than `timeoutMs`. */
const waitWhile = Effect.fnUntraced(function* (isBusy: () => boolean, timeoutMs: number) {
  const untilMs = getPreciseMs() + timeoutMs
  while (isBusy() && getPreciseMs() < untilMs) yield* sleepRealTime(POLL_MS)
})

const stop = Effect.fnUntraced(function* (deps: ReplicaDeps, epochs: GroupNode) {
  deps.sharedHost.stopAccepting()
  // Unlike Quorate clients, standard clients cannot safely retry a call, so let their calls finish.
  const gateways = [...epochs.runtimes.values()].map((run) => run.gateway)
  for (const gateway of gateways) gateway.startDraining()
  yield* waitWhile(() => gateways.some((it) => it.hasAnonymousCalls), epochs.limits.shutdownMs)
  epochs.stopAccepting()
  const runtimes = [...epochs.runtimes.values()]
  yield* Effect.all([...runtimes.map((run) => run.stopHandlers), epochs.services.streams.stop])
  yield* waitWhile(() => runtimes.some((run) => run.hasPendingWrites), LIMITS.shutdownMs / 2)
  // Messages are held until their WAL records are durable. Yield to the event loop once more, so
  // that the node can send the messages that were waiting for the last write.
  yield* sleepRealTime(0)
  epochs.stop()
})
