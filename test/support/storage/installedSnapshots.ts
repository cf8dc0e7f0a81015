import { LIMITS } from "../../../src/base/limits.ts"
import { FileDisk, openFileDisk } from "../../../src/platform-node/files/fileDisk.ts"
import { decodeRecord } from "../../../src/server/wal/recordCodec.ts"
import { Wal } from "../../../src/server/wal/wal.ts"

/**
 * Reads a stopped node's WAL, and returns the indexes of the snapshots that it installed.
 * @param owner The WAL's owner, such as `node 3 of group "demo"`.
 */
export const readInstalledSnapshots = (directory: string, owner: string): ReadonlyArray<number> => {
  const disk = openFileDisk({ directory, init: false })
  if (!(disk instanceof FileDisk)) throw new Error(disk.reason)
  const log = Wal.open({
    disk,
    limits: LIMITS,
    init: false,
    storeId: new Uint8Array(16),
    owner
  })
  if (!(log instanceof Wal)) throw new Error(log.reason)
  const indexes: Array<number> = []
  log.replay((bytes) => {
    for (const entry of decodeRecord(bytes)?.entries ?? []) {
      if (entry.kind === "installed") indexes.push(entry.index)
    }
  })
  disk.close()
  return indexes
}
