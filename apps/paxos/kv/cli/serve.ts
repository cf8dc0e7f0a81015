/** `quorate-kv serve`, which runs one node as a process. */
import * as ConfigProvider from "effect/ConfigProvider"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group } from "quorate"
import { Cluster } from "quorate/platform-node"
import { Member, Replica } from "quorate/runtime"
import { layerGroup } from "../../../../cli/shared/connect.ts"
import { booleanFlag } from "../../../../cli/shared/flags.ts"
import {
  CLUSTER_SERVE_FLAGS,
  layerMember,
  resolveServeFlags,
  runNode,
  withServeHelp
} from "../../../../cli/shared/serve.ts"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { findMemberKey } from "../../../../src/platform-node/dataDirectory.ts"
import { replicate } from "../replicatedStore.ts"
import { observeTtlKeys, runTtlTicker } from "../ttlTicker.ts"
import { layerTraceToParent } from "./trace.ts"
import { stepDown } from "./transferLeadership.ts"

const TRACE = booleanFlag("trace-to-parent", "Send message events to the demo's shell").pipe(
  Flag.withHidden
)

const { store, hasTtl } = observeTtlKeys()

/** Runs the TTL ticker beside a node, and transfers the node's leadership before it stops. */
const layerBackground = Layer.effectDiscard(
  Effect.gen(function* () {
    const { id } = yield* Member
    // The demo, which runs nodes as child processes, stops them all at once: none could take over.
    const stopping = process.connected
      ? Effect.void
      : stepDown(id).pipe(
          Effect.catch(({ message }) =>
            Effect.logWarning(`leadership transfer failed during shutdown: ${message}`)
          )
        )
    // The transfer reuses the node's own store client, so it need not connect during shutdown.
    yield* Effect.addFinalizer(() => stopping)
    yield* Effect.forkScoped(runTtlTicker(hasTtl))
  })
).pipe(Layer.provide(Paxos.layer))

/** A member's ID differs from its position in the cluster once its disk has been replaced. */
const layerStore = Layer.mergeAll(
  Replica.layer(replicate(store)),
  Layer.effect(Member, Member),
  Layer.effect(Group, Group)
)

/** The node's client asks only that node, because another address may hold another cluster. */
const layerOwnAddress = Layer.unwrap(
  Effect.gen(function* () {
    const variables = { QUORATE_NODES: (yield* Group).addresses.get((yield* Member).id) }
    return ConfigProvider.layerAdd(ConfigProvider.fromUnknown(variables), { asPrimary: true })
  })
)

const serveInCluster = layerBackground.pipe(
  Layer.provide(Layer.provide(Cluster.layerClient(), layerOwnAddress)),
  Layer.provide(Cluster.layer(layerStore, { name: "kv", faults: "crash", durable: true })),
  Layer.launch
)

export const SERVE = Command.make(
  "serve",
  { ...CLUSTER_SERVE_FLAGS, trace: TRACE },
  Effect.fnUntraced(function* ({ trace, ...options }) {
    const flags = yield* resolveServeFlags(options)
    if (flags === undefined) return yield* serveInCluster
    const server = layerStore.pipe(
      Layer.provide(layerMember(flags)),
      Layer.provide(trace ? layerTraceToParent : Layer.empty)
    )
    const client = layerGroup({ key: findMemberKey(flags.dataDir) })
    return yield* runNode(flags, layerBackground.pipe(Layer.provide(client), Layer.provide(server)))
  })
).pipe(withServeHelp("quorate-kv", { hasCluster: true }))
