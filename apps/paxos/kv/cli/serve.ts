/** `quorate-kv serve` and `quorate-kv rejoin`, which run one node as a process. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import type { GroupConfig } from "quorate"
import { Metrics, NodeGroup } from "quorate/platform-node"
import { Replica, ReplicaError } from "quorate/server"
import { CommandLine } from "#internal/platform-node"
import { makeMembership } from "../../members.ts"
import { ReplicatedStore } from "../replicatedStore.ts"
import { runTtlTicker } from "../ttlTicker.ts"
import { credentials, discovery, GroupFile, StoreClient } from "./connect.ts"
import { currentMembers, MembersClient, notMemberError, reconfigure, WAIT } from "./members.ts"
import { stepDown } from "./transferLeadership.ts"

const SERVER_FLAGS = {
  id: Flag.Int("id").pipe(Flag.withDescription("which member of the group this process is")),
  data: Flag.String("data-dir").pipe(Flag.withDescription("folder of this member's log")),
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
    Flag.withDescription("port of this machine, or HOST:PORT, with /metrics, /healthz and /readyz")
  )
}

/** Runs a node until the process is told to stop. */
const serve = Effect.fnUntraced(function* (
  group: string | GroupConfig,
  init: boolean,
  { id, data, metrics, clientCa, listen }: Command.Command.Config.Infer<typeof SERVER_FLAGS>
) {
  const { key, ...files } = yield* credentials
  const tls = CommandLine.toTlsOptions({ ...files, clientCa: Option.getOrUndefined(clientCa) })
  // With a parent that started it over a channel, a node does not outlive the parent.
  process.on("disconnect", () => process.kill(process.pid, "SIGTERM"))
  const network = { listen: Option.getOrUndefined(listen), discovery: yield* discovery, ...tls }
  const { changes, onStart } = makeMembership()
  const options = { init, key, onStart, ...network }
  const server = Replica.layer(ReplicatedStore, changes).pipe(
    Layer.provide(NodeGroup.layerMember(group, id, { dataDir: data, ...options }))
  )
  // The node hands over before it stops. The nodes of one parent all stop at once.
  const stopping = process.connected
    ? Effect.void
    : stepDown(id).pipe(
        Effect.catch(({ message }) => Effect.logWarning(`stopped without a successor: ${message}`))
      )
  const scraped = Option.match(metrics, {
    onNone: () => Layer.empty,
    onSome: (at) => Metrics.layerPrometheus({ listen: at })
  })
  const beside = Effect.gen(function* () {
    // The client has its connections already, so this takes a moment.
    yield* Effect.addFinalizer(() => stopping)
    yield* Effect.forkScoped(runTtlTicker)
  })
  yield* Layer.effectDiscard(beside).pipe(
    Layer.provide(StoreClient),
    Layer.provide(server),
    Layer.provide(scraped),
    Layer.launch
  )
})

/** Adds the command that resolves a data loss to the error's hint. */
const withRejoinHint = (failure: ReplicaError): ReplicaError => {
  const { location, reason, hint, dataLoss = false } = failure
  if (!dataLoss) return failure
  const rejoin = 'to rejoin the group, run this command with "rejoin" instead of "serve"'
  return new ReplicaError({ location, reason, hint: `${hint}; ${rejoin}`, dataLoss })
}

export const SERVE = Command.make(
  "serve",
  {
    ...SERVER_FLAGS,
    init: Flag.Boolean("init").pipe(
      Flag.withDefault(false),
      Flag.withDescription("makes the folder, for a member that has never run")
    )
  },
  ({ init, ...flags }) =>
    Effect.flatMap(GroupFile, (group) => serve(group, init, flags)).pipe(
      Effect.catchTag("ReplicaError", (failure) => Effect.fail(withRejoinHint(failure)))
    )
).pipe(
  Command.withDescription(
    "Runs one node until it is told to stop. With QUORATE_LOG=json it prints JSON."
  )
)

/**
 * Replaces a node that has lost data with an empty node at the same address. The new node starts in
 * a new epoch, whose votes are unrelated to the votes that the old node has forgotten.
 */
export const REJOIN = Command.make(
  "rejoin",
  { ...SERVER_FLAGS, wait: WAIT },
  Effect.fnUntraced(function* ({ wait, ...flags }) {
    const { id, data } = flags
    const start = yield* Deferred.make<GroupConfig>()
    const replace = Effect.gen(function* () {
      // Without a majority this fails first, and leaves the data in place for `quorate recover`.
      const { known, newest } = yield* currentMembers
      if (!newest.group.nodes.some((node) => node.id === id))
        return yield* notMemberError(id, newest)
      const moved = yield* NodeGroup.quarantine(data)
      if (moved !== undefined) yield* Console.error(`node data quarantined: ${moved}`)
      yield* reconfigure(known, newest.group, { id, start, wait })
      yield* Console.log(`node ${id} has rejoined; from now on, start it with "serve"`)
    })
    const run = Effect.flatMap(Deferred.await(start), (group) => serve(group, true, flags))
    yield* Effect.all([Effect.provide(replace, MembersClient), run], { concurrency: 2 })
  })
).pipe(
  Command.withDescription(
    "Quarantines a node's corrupt or stale data, rejoins the group, and keeps serving."
  )
)
