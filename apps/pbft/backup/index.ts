/**
 * Online backups of a group that runs `quorate/pbft`. This entry point requires Node.js.
 *
 * The client orders a backup request, after which every replica takes a checkpoint. A quorum must
 * agree on the snapshot's digest, so a Byzantine replica cannot alter the download.
 *
 * @packageDocumentation
 */
import type * as Cause from "effect/Cause"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { type CallError, Group, type NodeId, Quorum, type QuorumSystem } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { Backup, formatSystemError, getSystemErrorHint } from "#internal/platform-node"
import { SnapshotAssembler } from "#internal/runtime"
import { Pbft, type Snapshot } from "../../../gen/pbft/v1/pbft_quorate.ts"

/** The error for a backup that cannot be written. Downloading it again would not help. */
class BackupWriteError extends Data.TaggedError("BackupWriteError")<{ readonly message: string }> {}

/** The error for a downloaded snapshot that does not match the digest that a quorum agreed on. */
class DigestMismatchError extends Data.TaggedError("DigestMismatchError")<{
  readonly message: string
}> {}

/**
 * The two errors above, as callers see them. Callers distinguish them by `_tag`.
 * @inline
 */
type BackupError =
  | (Error & { readonly _tag: "BackupWriteError" })
  | (Error & { readonly _tag: "DigestMismatchError" })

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
  while: (error: object) =>
    !(error instanceof BackupWriteError) && !("code" in error && error.code === "invalid_argument")
}

/**
 * Streams a consistent snapshot from a running PBFT group to a file, which `quorate recover
 * --backup` can restore. The snapshot includes every operation that completed before the backup
 * began. A quorum must agree on its digest, so a Byzantine node cannot alter it. The file is
 * readable only by its owner, and replaces an existing file only once it is complete and durable.
 *
 * The Effect requires the `Group` and `Pbft` services. It fails with `CallError` if no quorum
 * responds or the client is not authorized, with `BackupWriteError` if the file cannot be written,
 * and with the last error if the download still fails after 100 retries.
 *
 * @param file the destination path, or `"-"` for standard output
 * @returns the snapshot's last slot (`index`) and its size in `bytes`. `isFile` is false if the
 * destination is standard output, a pipe or a device.
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { Pbft } from "quorate/pbft"
 * import { pbftBackup } from "quorate/pbft/backup"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 *
 * pbftBackup("ledger.backup").pipe(
 *   Effect.provide(Pbft.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json", { key: "operator.pem" })),
 *   runMain
 * )
 * ```
 */
export const pbftBackup: (
  file: string
) => Effect.Effect<
  { index: number; bytes: number; isFile: boolean },
  CallError | Cause.TimeoutError | BackupError,
  Group | Pbft
> = Effect.fnUntraced(function* (file: string) {
  const pbft = yield* Pbft
  yield* pbft.submit({ isBackup: true }, { policy: EXECUTED })
  return yield* pbft.getSnapshot({}, { policy: OFFERED }).pipe(
    Effect.flatMap((snapshot) => save(file, snapshot)),
    Effect.retry(RETRY_POLICY)
  )
})

const save = Effect.fnUntraced(function* (file: string, snapshot: Snapshot) {
  const { members } = (yield* Group).system
  const { slot: index, length: bytes } = snapshot
  const toWriteError = (error: unknown) =>
    new BackupWriteError({
      message: `${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`
    })
  // Open the file at the first verified chunk, so that earlier retries write nothing to a pipe.
  let writer: Backup.AtomicFileWriter | undefined
  let writeError: BackupWriteError | undefined
  yield* Effect.addFinalizer(() => Effect.sync(() => writer?.abort()))
  const assembler = new SnapshotAssembler(snapshot, (chunk) => {
    try {
      if (writer === undefined) {
        writer = new Backup.AtomicFileWriter(file)
        writer.write(
          Backup.encodeHeader({ service: Pbft.descriptor.typeName, lane: "slots", index })
        )
      }
      writer.write(chunk)
    } catch (error) {
      writeError ??= toWriteError(error)
    }
  })
  // Download from all replicas concurrently. If the client tried one at a time, the correct
  // replicas could replace their snapshots while it was waiting for an unresponsive replica.
  const isOver = () => assembler.isComplete || writeError !== undefined
  yield* Effect.raceAll(
    members.map((node) => download(node, snapshot, assembler.addSource(), isOver))
  ).pipe(
    // A pipe cannot be rewound, so the download cannot start over.
    Effect.mapError((error) =>
      writer !== undefined && writer.target === undefined
        ? new BackupWriteError({ message: `backup is incomplete: ${error.message}; try again` })
        : error
    )
  )
  if (writeError !== undefined) return yield* writeError
  const commit = (): boolean => {
    writer!.appendChecksum()
    return writer!.commit()
  }
  return { index, bytes, isFile: yield* Effect.try({ try: commit, catch: toWriteError }) }
}, Effect.scoped)

/** Downloads have a timeout, because a Byzantine replica could stall a client indefinitely. */
const TIMEOUT_SECONDS_MIN = 30
const BYTES_PER_SECOND_MIN = 100_000

const download = Effect.fnUntraced(function* (
  node: NodeId,
  snapshot: Snapshot,
  accept: (part: Uint8Array) => boolean,
  isOver: () => boolean
) {
  const pbft = yield* Pbft
  const seconds = TIMEOUT_SECONDS_MIN + Math.ceil(snapshot.length / BYTES_PER_SECOND_MIN)
  yield* pbft.download(node, snapshot).pipe(
    Stream.takeWhile(({ content }) => accept(content) && !isOver()),
    Stream.runDrain,
    Effect.timeout(`${seconds} seconds`)
  )
  if (!isOver())
    yield* new DigestMismatchError({
      message: `snapshot digest mismatch: node ${node} sent data that the quorum did not offer`
    })
})
