/** Writes a backup file without a running group. */
import { AtomicFileWriter, encodeHeader } from "../../../src/platform-node/Backup.ts"
import type { FaultModel } from "../../../src/quorum/FaultModel.ts"
import { ReplyCache } from "../../../src/server/engine/replication/replyCache.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"

/** When the backup claims to have been taken. */
export const BACKUP_TIME = new Date(Date.now() - 60_000).toISOString()

interface Origin {
  /** The name of the protocol's service. */
  readonly service?: string
  /** The name of the group. */
  readonly name?: string
  readonly faults?: FaultModel
}

/** Writes a backup of a state at index 7. */
export const writeBackup = (
  file: string,
  state: unknown = {},
  { service = "a.v1.B", name = "g", faults = "crash" }: Origin = {}
): void => {
  const writer = new AtomicFileWriter(file)
  const group = { name, faults, stateBytesMax: 2 ** 28 }
  const timeMs = Date.parse(BACKUP_TIME)
  writer.write(encodeHeader({ id: "a", timeMs, service, lane: "slots", index: 7, group }))
  writer.write(encodeState([0, new ReplyCache().data, state]))
  writer.appendChecksum()
  writer.commit()
}
