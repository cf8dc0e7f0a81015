/** Downloads a snapshot from nodes that may be Byzantine, and writes it to a backup file. */
import type * as Cause from "effect/Cause"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { NodeId } from "../base/NodeId.ts"
import { Group } from "../group/Group.ts"
import { SnapshotAssembler } from "../state/blobStream.ts"
import { AtomicFileWriter, encodeHeader } from "./Backup.ts"
import { formatSystemError, getSystemErrorHint } from "./files/systemError.ts"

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

/** @inline */
interface SnapshotToSave {
  /** The full Protobuf name of the protocol's service. */
  readonly service: string
  /** The state machine's lane. */
  readonly lane: string
  /** The last index that the snapshot includes. */
  readonly index: number
  /** The snapshot's digest, for which a correct node must have vouched. */
  readonly digest: Uint8Array
  /** The snapshot's size in bytes. */
  readonly length: number
}

/** Downloads have a timeout, because a Byzantine replica could stall a client indefinitely. */
const TIMEOUT_SECONDS_MIN = 30
const BYTES_PER_SECOND_MIN = 100_000

/**
 * Downloads a protocol's snapshot to a file, which `quorate recover --backup` can restore. Every
 * chunk is verified against the snapshot's digest and taken from the first node that delivers it,
 * so a Byzantine node can neither alter nor delay the backup. The file is readable only by its
 * owner, and replaces an existing file only once it is complete and durable.
 *
 * The Effect fails with `BackupWriteError` if the file cannot be written. If the download fails at
 * every node, it fails with the error of a stream, `DigestMismatchError` or `TimeoutError`, and
 * may be retried with a newer snapshot.
 *
 * @param file the destination path, or `"-"` for standard output
 * @param snapshot identifies the snapshot
 * @param download streams the result of `Replication.toDownloadParts` from one node
 * @returns the snapshot's `index` and its size in `bytes`. `isFile` is false if the destination is
 * standard output, a pipe or a device.
 */
export const saveBackup = <E extends Error, R>(
  file: string,
  snapshot: SnapshotToSave,
  download: (node: NodeId) => Stream.Stream<Uint8Array, E, R>
): Effect.Effect<
  { index: number; bytes: number; isFile: boolean },
  E | Cause.TimeoutError | BackupError,
  R | Group
> =>
  Effect.gen(function* () {
    const { members } = (yield* Group).system
    const { service, lane, index, length: bytes } = snapshot
    const toWriteError = (error: unknown) =>
      new BackupWriteError({
        message: `${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`
      })
    // Open the file at the first verified chunk, so that earlier retries write nothing to a pipe.
    let writer: AtomicFileWriter | undefined
    let writeError: BackupWriteError | undefined
    yield* Effect.addFinalizer(() => Effect.sync(() => writer?.abort()))
    const assembler = new SnapshotAssembler(snapshot, (chunk) => {
      try {
        if (writer === undefined) {
          writer = new AtomicFileWriter(file)
          writer.write(encodeHeader({ service, lane, index }))
        }
        writer.write(chunk)
      } catch (error) {
        writeError ??= toWriteError(error)
      }
    })
    const isOver = () => assembler.isComplete || writeError !== undefined
    const seconds = TIMEOUT_SECONDS_MIN + Math.ceil(bytes / BYTES_PER_SECOND_MIN)
    const downloadFrom = Effect.fnUntraced(function* (node: NodeId) {
      const accept = assembler.addSource()
      yield* download(node).pipe(
        Stream.takeWhile((part) => accept(part) && !isOver()),
        Stream.runDrain,
        Effect.timeout(`${seconds} seconds`)
      )
      if (!isOver())
        yield* new DigestMismatchError({
          message: `snapshot digest mismatch: node ${node} sent data that the quorum did not offer`
        })
    })
    // Download from all replicas concurrently. If the client tried one at a time, the correct
    // replicas could replace their snapshots while it was waiting for an unresponsive replica.
    yield* Effect.raceAll(members.map((node) => downloadFrom(node))).pipe(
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
  }).pipe(Effect.scoped)
