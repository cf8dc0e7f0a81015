import { LIMITS } from "../../src/base/limits.ts"
import { FileDisk, openFileDisk } from "../../src/platform-node/files/fileDisk.ts"
import { decodeRecord } from "../../src/replica/wal/recordCodec.ts"
import { LogCore } from "../../src/replica/wal/wal.ts"

/**
 * The indexes of the states that a stopped node has fetched from others, by its log.
 * @param owner of the log, for example `node 3 of group "demo"`
 */
export const installedStates = (folder: string, owner: string): ReadonlyArray<number> => {
  const disk = openFileDisk({ folder, init: false })
  if (!(disk instanceof FileDisk)) throw new Error(disk.what)
  const log = LogCore.open({
    disk,
    limits: LIMITS,
    init: false,
    storeId: new Uint8Array(16),
    owner
  })
  if (!(log instanceof LogCore)) throw new Error(log.what)
  const indexes: Array<number> = []
  log.replay((bytes) => {
    for (const entry of decodeRecord(bytes)?.entries ?? []) {
      if (entry.kind === "installed") indexes.push(entry.index)
    }
  })
  disk.close()
  return indexes
}
