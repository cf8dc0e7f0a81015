/**
 * A helper program for WAL crash tests. `appender.ts DIRECTORY` opens or creates a WAL, and appends
 * numbered records until it is killed, with up to five in flight. Numbering continues from the last
 * record in the WAL. After each fsync, the program prints the highest durable number.
 */
import { writeSync } from "node:fs"
import { LIMITS } from "../../../src/base/limits.ts"
import { openFileDisk } from "../../../src/platform-node/files/fileDisk.ts"
import { Wal } from "../../../src/server/wal/wal.ts"
import { OWNER } from "../storage/wal.ts"

const fail = (invalid: { location: string; reason: string; hint: string }): never => {
  writeSync(2, `${invalid.location}: ${invalid.reason}; ${invalid.hint}\n`)
  return process.exit(1)
}

const disk = openFileDisk({ directory: process.argv[2]!, init: true })
if ("reason" in disk) fail(disk)
else {
  const limits = { ...LIMITS, logSegmentBytes: 50_000 }
  const storeId = new Uint8Array(16).fill(7)
  const log = Wal.open({ disk, init: true, storeId, owner: OWNER, limits })
  if (!(log instanceof Wal)) fail(log)
  else {
    let last = 0
    log.replay((record) => (last = new DataView(record.buffer, record.byteOffset).getUint32(0)))
    const found = last
    const append = (): void => {
      const record = new Uint8Array(4 + ((last * 37) % 400))
      new DataView(record.buffer).setUint32(0, ++last)
      log.append(record.fill(last, 4))
    }
    log.listen({
      onDurable: () => {
        writeSync(1, `${found + log.durable}\n`)
        while (log.appended - log.durable < 5) append()
      },
      onFailure: (failure) => fail({ location: "", reason: failure, hint: "" })
    })
    append()
  }
}
