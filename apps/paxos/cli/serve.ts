/** `quorate-kv serve`: one node as a process. */
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { CommandLine, Metrics, NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { countSeconds } from "../countSeconds.ts"
import { changingMembers } from "../members.ts"
import { ReplicatedStore } from "../replicatedStore.ts"
import { access, GroupFile, StoreClient } from "./connect.ts"
import { handOver } from "./lead.ts"

export const SERVE = Command.make(
  "serve",
  {
    id: Flag.Int("id").pipe(Flag.withDescription("which member of the group this process is")),
    data: Flag.String("data").pipe(Flag.withDescription("folder of this member's log")),
    init: Flag.Boolean("init").pipe(
      Flag.withDefault(false),
      Flag.withDescription("makes the folder, for a member that has never run")
    ),
    listen: Flag.String("listen").pipe(
      Flag.optional,
      Flag.withDescription("HOST:PORT, if others reach this process at another address")
    ),
    clientCa: Flag.String("client-ca").pipe(
      Flag.optional,
      Flag.withDescription("TLS: clients and members must show a certificate of these authorities")
    ),
    metrics: Flag.String("metrics").pipe(
      Flag.optional,
      Flag.withDescription(
        "port of this machine, or HOST:PORT, with /metrics, /healthz and /readyz"
      )
    )
  },
  Effect.fnUntraced(function* ({ id, data, init, metrics, clientCa, listen }) {
    const [group, { key, ...files }] = [yield* GroupFile, yield* access]
    const tls = CommandLine.tlsOptions({ ...files, clientCa: Option.getOrUndefined(clientCa) })
    // With a parent that started it over a channel, a node does not outlive the parent.
    process.on("disconnect", () => process.kill(process.pid, "SIGTERM"))
    const { changes, operator } = changingMembers()
    const options = { init, key, operator, listen: Option.getOrUndefined(listen), ...tls }
    const server = Replica.layer(ReplicatedStore, changes).pipe(
      Layer.provide(NodeGroup.layerMember(group, id, { dataFolder: data, ...options }))
    )
    // The node hands over before it stops. The nodes of one parent all stop at once.
    const stopping = process.connected
      ? Effect.void
      : handOver(id).pipe(
          Effect.catch(({ message }) =>
            Effect.logWarning(`stopped without a successor: ${message}`)
          )
        )
    const scraped = Option.match(metrics, {
      onNone: () => Layer.empty,
      onSome: (at) => Metrics.layerPrometheus({ listen: at })
    })
    const beside = Effect.gen(function* () {
      // The client has its connections already, so this takes a moment.
      yield* Effect.addFinalizer(() => stopping)
      yield* Effect.forkScoped(countSeconds)
    })
    yield* Layer.effectDiscard(beside).pipe(
      Layer.provide(StoreClient),
      Layer.provide(server),
      Layer.provide(scraped),
      Layer.launch
    )
  })
).pipe(
  Command.withDescription(
    "Runs one node until it is told to stop. With QUORATE_LOG=json it prints JSON."
  )
)
