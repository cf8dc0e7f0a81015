/** `quorate-kv serve`, which runs one node as a process. */
import type * as Context from "effect/Context"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Cluster } from "quorate/platform-node"
import { Member, type Reconfigurator, Replica } from "quorate/runtime"
import { booleanFlag } from "../../../../cli/shared/flags.ts"
import {
  CLUSTER_SERVE_FLAGS,
  layerMember,
  resolveServeFlags,
  runNode,
  withServeHelp
} from "../../../../cli/shared/serve.ts"
import type { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { replicate } from "../replicatedStore.ts"
import { observeTtlKeys, runTtlTicker } from "../ttlTicker.ts"
import { layerTraceToParent } from "./trace.ts"
import { stepDown } from "./transferLeadership.ts"

const TRACE = booleanFlag("trace-to-parent", "Send message events to the demo's shell").pipe(
  Flag.withHidden
)

const { store, hasTtl } = observeTtlKeys()

/**
 * Runs the store's node with the TTL ticker, and transfers its leadership before it stops. Both use
 * the node's own client, which needs no connection to the node's listed address.
 */
const layerStore = Effect.gen(function* () {
  const member = yield* Member
  let node: Reconfigurator | undefined
  const onStart = (started: Reconfigurator): void => {
    node = started
    member.onStart?.(started)
  }
  const withClient = <E>(effect: Effect.Effect<void, E, Paxos>) =>
    Effect.suspend(() => {
      const clients = node?.clients() as Context.Context<Paxos> | undefined
      return clients === undefined ? Effect.void : Effect.provideContext(effect, clients)
    })
  const background = Effect.gen(function* () {
    // The demo, which runs nodes as child processes, stops them all at once: none could take over.
    const stopping = process.connected
      ? Effect.void
      : withClient(stepDown(member.id)).pipe(
          Effect.catch(({ message }) =>
            Effect.logWarning(`leadership transfer failed during shutdown: ${message}`)
          )
        )
    yield* Effect.addFinalizer(() => stopping)
    yield* Effect.forkScoped(runTtlTicker(hasTtl, withClient))
  })
  return Layer.effectDiscard(background).pipe(
    Layer.provide(Replica.layer(replicate(store))),
    Layer.provide(Layer.succeed(Member, { ...member, onStart }))
  )
}).pipe(Layer.unwrap)

const serveInCluster = Layer.launch(
  Cluster.layer(layerStore, { name: "kv", faults: "crash", durable: true })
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
    return yield* runNode(flags, server)
  })
).pipe(withServeHelp("quorate-kv", { hasCluster: true }))
