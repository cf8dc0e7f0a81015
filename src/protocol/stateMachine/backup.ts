/**
 * The replicas' side of a backup. It uses only reads and one ordered call, so it works with every
 * protocol, and the client's usual quorum verifies each chunk. See platform-node/saveBackup.ts.
 *
 * Invariant: a capture is not part of the replicated state, and no ordered result depends on it.
 */
import { Code, ConnectError } from "@connectrpc/connect"
import type { BackupChunkId, BackupId } from "../../../gen/quorate/v1/backup_pb.ts"
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import { crc32 } from "../../base/crc32.ts"
import { ReplyCache } from "../../server/engine/replication/replyCache.ts"
import type { ApplyContext } from "../../server/engine/types/protocol.ts"
import { captureState, encodeCaptured } from "../../state/stateCodec.ts"
import { Table } from "../../state/Table.ts"
import type { Caller, Query } from "./definition.ts"
import { toSnapshot } from "./state.ts"

const CHUNK_BYTES_MAX = 262_144
/** The number of chunks that a lagging replica encodes for one request, in a few milliseconds. */
const SKIPPED_CHUNKS_MAX = 16
/** A capture retains old versions of the state's pages, so it is dropped if nobody fetches it. */
const IDLE_MS_MAX = 300_000

/** The backup in progress at one replica. A newer backup replaces it. */
interface PreparedBackup {
  readonly id: string
  readonly clientKey: Uint8Array
  /** The agreed time since which nobody has fetched, or `undefined` until the next ordered call. */
  idleSinceMs: number | undefined
  /** Holds the capture under `id`. It is a table, so that a tentative `Mark` can be rolled back. */
  readonly captures: Table<Capture>
}
/** By the replica's state, so that a replica which installs a snapshot drops its backup. */
const backups = new WeakMap<object, PreparedBackup>()

export const prepareBackup = (state: object, { id }: BackupId, query: Query | undefined) => {
  const { clientKey } = authorize(query)
  if (backups.get(state)?.id !== id)
    backups.set(state, { id, clientKey, idleSinceMs: undefined, captures: new Table() })
  return { id }
}

export const markBackup = (
  state: object,
  { id }: BackupId,
  { clientKey }: Caller,
  { lane, index, bodyBytesMax }: ApplyContext<unknown>
) => {
  const backup = backups.get(state)
  // On a plaintext link, a read has no key, although a signed call does.
  const isOwner =
    backup?.clientKey.length === 0 || bytesEqual(backup?.clientKey ?? NO_BYTES, clientKey)
  if (backup?.id === id && isOwner && !backup.captures.has(id))
    backup.captures.set(id, new Capture(state, Math.min(CHUNK_BYTES_MAX, bodyBytesMax >> 1)))
  return { lane, index }
}

/** A replica that cannot serve the chunk stays silent, so that the others' replies decide. */
export const fetchBackup = (
  state: object,
  { id, number }: BackupChunkId,
  query: Query | undefined
) => {
  authorize(query)
  const backup = backups.get(state)
  if (backup?.id !== id) return undefined
  backup.idleSinceMs = undefined
  return backup.captures.get(id)?.getChunk(number)
}

export const dropIdleBackup = (state: object, timeMs: number): void => {
  const backup = backups.get(state)
  if (backup === undefined) return
  backup.idleSinceMs ??= timeMs
  if (timeMs > backup.idleSinceMs + IDLE_MS_MAX) backups.delete(state)
}

/** @param query `undefined` for an ordered call, whose result must not depend on the replica */
const authorize = (query: Query | undefined): Query => {
  if (query?.mayBackUp === true) return query
  const hint = 'use the secret of the cluster, or a key from "operators" in the group file'
  throw new ConnectError(`only operators may back up the state; ${hint}`, Code.PermissionDenied)
}

/**
 * A snapshot that is encoded as it is fetched. Chunks are cut at fixed offsets, because the pieces
 * of an encoding depend on the shape of each replica's tables.
 */
class Capture {
  private readonly pieces: Iterator<Uint8Array, void>
  private readonly chunkBytes: number
  private rest: Uint8Array = NO_BYTES
  private number = 0
  private chunk: { readonly content: Uint8Array; readonly checksum: number } | undefined

  constructor(state: object, chunkBytes: number) {
    // A restored group is a new group, in which no call of this one can be repeated.
    this.pieces = encodeCaptured(captureState([0, new ReplyCache().data, toSnapshot(state)]))
    this.chunkBytes = chunkBytes
  }

  getChunk(number: number) {
    for (let left = SKIPPED_CHUNKS_MAX; left > 0 && this.number < number; left--) {
      const content = this.read()
      this.chunk = { content, checksum: crc32(content, 0, content.length, this.chunk?.checksum) }
      this.number++
    }
    return this.number === number ? this.chunk : undefined
  }

  private read(): Uint8Array {
    const content = new Uint8Array(this.chunkBytes)
    let length = 0
    while (length < content.length) {
      const piece = this.rest.length > 0 ? this.rest : this.pieces.next().value
      if (piece === undefined) break
      const taken = piece.subarray(0, content.length - length)
      content.set(taken, length)
      length += taken.length
      this.rest = piece.subarray(taken.length)
    }
    return content.subarray(0, length)
  }
}
