/**
 * Online backups. The client orders a backup request, after which every replica takes a checkpoint.
 * A quorum must agree on the snapshot's digest, so a Byzantine replica cannot alter the download.
 */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { Group, type NodeId, Quorum, type QuorumSystem } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { Backup } from "#internal/platform-node"
import { Pbft, type Snapshot } from "../../gen/pbft/v1/pbft_quorate.ts"

/** The error for a downloaded snapshot that does not match the digest that a quorum agreed on. */
class DigestMismatchError extends Data.TaggedError("DigestMismatchError")<{
  readonly message: string
}> {}

/**
 * Both `submit` and `getSnapshot` wait for a full quorum, rather than for f + 1 replies. The two
 * quorums share a correct replica, which has executed the backup request and taken a checkpoint.
 * The snapshot on which the second quorum agrees is therefore at least as recent as that request.
 */
const quorum = (system: QuorumSystem) => system.quorum
const EXECUTED = Quorum.matching(({ content }: Result) => content, { quorum })
const OFFERED = Quorum.matching(({ slot, digest }: Snapshot) => [slot, digest], { quorum })

/**
 * Retries a failed download, starting over with the replicas' latest snapshot. A busy replica
 * replaces its snapshot and then fails `download` for the old one, so this policy deliberately
 * retries errors from the handler too. That is safe because both calls are read-only.
 */
const RETRY_POLICY = {
  times: 100,
  schedule: Schedule.spaced("100 millis"),
  // `invalid_argument` means that this client may not download the state, so do not retry.
  while: (error: object) => !("code" in error && error.code === "invalid_argument")
}

/**
 * Downloads a consistent snapshot from a running PBFT group, without interrupting its clients. The
 * snapshot includes every operation that completed before the backup began. A quorum must agree on
 * its digest, so a Byzantine node cannot alter it.
 *
 * The Effect requires the `Group` and `Pbft` services. It fails with `CallError` if no quorum
 * responds or the client is not authorized, and with the last error if the download still fails
 * after 100 retries.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { Pbft, pbftBackup } from "quorate/consensus"
 * import { NodeGroup, runMain, writeBackup } from "quorate/platform-node"
 *
 * pbftBackup.pipe(
 *   Effect.map((backup) => writeBackup("ledger.backup", backup)),
 *   Effect.provide(Pbft.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json", { key: "operator.pem" })),
 *   runMain
 * )
 * ```
 */
export const backup = Effect.gen(function* () {
  const { members } = (yield* Group).system
  const pbft = yield* Pbft
  yield* pbft.submit({ isBackup: true }, { policy: EXECUTED })
  return yield* pbft.getSnapshot({}, { policy: OFFERED }).pipe(
    Effect.flatMap((snapshot) =>
      // Download from all replicas concurrently. If the client tried one at a time, the correct
      // replicas could replace their snapshots while it was waiting for an unresponsive replica.
      Effect.raceAll(members.map((node) => download(node, snapshot)))
    ),
    Effect.retry(RETRY_POLICY)
  )
})

/** Downloads have a timeout, because a Byzantine replica could stall a client indefinitely. */
const TIMEOUT_SECONDS_MIN = 30
const BYTES_PER_SECOND_MIN = 100_000

const download = Effect.fnUntraced(function* (node: NodeId, snapshot: Snapshot) {
  const { slot: index, digest, length } = snapshot
  const pbft = yield* Pbft
  let bytes = 0
  const parts = yield* pbft.download(node, snapshot).pipe(
    Stream.map(({ content }) => content),
    Stream.takeUntil((part) => (bytes += part.length) >= length),
    Stream.runCollect,
    Effect.timeout(`${TIMEOUT_SECONDS_MIN + Math.ceil(length / BYTES_PER_SECOND_MIN)} seconds`)
  )
  const state: Uint8Array = new Uint8Array(Buffer.concat(parts))
  if (Buffer.compare(Backup.computeStateDigest(state), digest) !== 0)
    return yield* new DigestMismatchError({
      message: `snapshot digest mismatch: node ${node} sent data that the quorum did not offer`
    })
  return { service: Pbft.descriptor.typeName, lane: "slots", index, state }
})
