/** `quorate-kv serve` and `quorate-kv rejoin`, which run one node as a process. */
import { readFileSync } from "node:fs"
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group, type GroupConfig, type Protocol } from "quorate"
import { Cluster } from "quorate/platform-node"
import { Member, Replica, ReplicaError } from "quorate/server"
import { parseSigner, quarantine } from "#internal/platform-node"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { accessOptions, GroupLayer } from "../../../cli/shared/connect.ts"
import { CommandError } from "../../../cli/shared/errors.ts"
import { booleanFlag, parseSeconds } from "../../../cli/shared/flags.ts"
import { withHelp } from "../../../cli/shared/help.ts"
import {
  currentMembersAsOperator,
  MembersClient,
  makeNotMemberError,
  reconfigure,
  TIMEOUT
} from "../../../cli/shared/members.ts"
import {
  CLUSTER_SERVE_FLAGS,
  layerMember,
  NODE_FLAGS,
  resolveServeFlags,
  runNode,
  type ServeFlags,
  withServeHelp
} from "../../../cli/shared/serve.ts"
import { makeMembership } from "../../../membership.ts"
import { ReplicatedStore } from "../replicatedStore.ts"
import { runTtlTicker } from "../ttlTicker.ts"
import { layerTraceToParent } from "./trace.ts"
import { stepDown } from "./transferLeadership.ts"

const TRACE = booleanFlag("trace-to-parent", "Send message events to the demo's shell").pipe(
  Flag.withHidden
)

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
    yield* Effect.forkScoped(runTtlTicker)
  })
).pipe(Layer.provide(Layer.provideMerge(Paxos.layer, GroupLayer)))

/** A member's ID differs from its position in the cluster once its disk has been replaced. */
const layerStore = (...others: ReadonlyArray<Protocol<any, never>>) =>
  Layer.merge(Replica.layer(ReplicatedStore, ...others), Layer.effect(Member, Member))

/** Runs a node with a group file until the process receives a signal. */
const serve = (flags: ServeFlags & { readonly trace?: boolean }, group?: GroupConfig) => {
  const { changes, onStart } = makeMembership()
  const server = layerStore(changes).pipe(
    Layer.provide(layerMember(flags, { group, onStart })),
    Layer.provide(flags.trace ? layerTraceToParent : Layer.empty)
  )
  return runNode(flags, Layer.provide(layerBackground, server))
}

const serveInCluster = Layer.launch(
  Layer.provide(
    layerBackground,
    Cluster.layer(layerStore(), { name: "kv", faults: "crash", durable: true })
  )
)

/** Adds the command that resolves a data loss to the error's hint. */
const withRejoinHint = (failure: ReplicaError): ReplicaError => {
  const { location, reason, hint, dataLoss = false } = failure
  if (!dataLoss) return failure
  const rejoin = 'to rejoin the group, run this command with "rejoin" instead of "serve"'
  return new ReplicaError({ location, reason, hint: `${hint}; ${rejoin}`, dataLoss })
}

export const SERVE = Command.make(
  "serve",
  { ...CLUSTER_SERVE_FLAGS, trace: TRACE },
  Effect.fnUntraced(function* ({ trace, ...options }) {
    const flags = yield* resolveServeFlags(options)
    if (flags === undefined) return yield* serveInCluster
    return yield* Effect.catchTag(serve({ ...flags, trace }), "ReplicaError", (failure) =>
      Effect.fail(withRejoinHint(failure))
    )
  })
).pipe(withServeHelp("quorate-kv", { hasCluster: true }))

/** Fails if the group lists a key for the member, and `--key` is not its private key. */
const checkOwnKey = Effect.fnUntraced(function* (member: GroupConfig["nodes"][number]) {
  if (member.key === undefined || (yield* Group).security === "plaintext") return
  const { key } = yield* accessOptions
  const signer = key === undefined ? undefined : parseSigner(readFileSync(key, "utf8"))
  if (signer !== undefined && Buffer.from(member.key, "hex").equals(signer.publicKey)) return
  yield* new CommandError(`wrong private key for node ${member.id}; pass that node's key to --key`)
})

/**
 * Replaces a node that has lost data with an empty node at the same address. An empty node could
 * contradict the votes that it has forgotten, so it joins through a membership change. That change
 * starts a new epoch, in which the old votes do not count.
 */
export const REJOIN = Command.make(
  "rejoin",
  { ...NODE_FLAGS, wait: TIMEOUT },
  Effect.fnUntraced(function* ({ wait, ...flags }) {
    const { id, dataDir } = flags
    const start = yield* Deferred.make<GroupConfig>()
    const replace = Effect.gen(function* () {
      // All checks come first, so that a failure leaves the data in place for `quorate recover`.
      yield* parseSeconds(wait)
      const { known, newest } = yield* currentMembersAsOperator
      const member = newest.group.nodes.find((node) => node.id === id)
      if (member === undefined) return yield* makeNotMemberError(id, newest)
      yield* checkOwnKey(member)
      const moved = yield* quarantine(dataDir)
      if (moved !== undefined) yield* Console.error(`node data quarantined: ${moved}`)
      yield* reconfigure(known, newest.group, { id, start, wait })
      yield* Console.log(`node ${id} rejoined the group; from now on, start it with "serve"`)
    })
    const run = Effect.flatMap(Deferred.await(start), (group) =>
      serve({ ...flags, init: true }, group)
    )
    yield* Effect.all([Effect.provide(replace, MembersClient), run], { concurrency: 2 })
  })
).pipe(
  withHelp({
    summary: "Quarantine a node's corrupt or stale data, rejoin the group, and keep serving.",
    examples: ["quorate-kv rejoin --group group.json --id 2 --data-dir data/2"]
  })
)
