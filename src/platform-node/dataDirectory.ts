/** Opens a node's data directory as a scoped resource. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import { LIMITS } from "../base/limits.ts"
import { StorageError } from "../runtime/group/errors.ts"
import { MANIFEST_FILE } from "../runtime/host/epochStore.ts"
import { describeDiskError, isStoreFile, QUARANTINE } from "../server/wal/scan.ts"
import { HostPorts } from "./hostPorts.ts"

/** Returns true if a durable node has run in the directory. */
export const hasStore = (directory: string): boolean => existsSync(join(directory, MANIFEST_FILE))

/** Opens and locks the directory until the scope closes. */
export const openDisk = (directory: string, init: boolean) =>
  Effect.acquireRelease(
    Effect.flatMap(HostPorts, (ports) => {
      const disk = ports.openDisk({ directory, init })
      return "reason" in disk ? Effect.fail(new StorageError(disk)) : Effect.succeed(disk)
    }),
    (disk) =>
      Effect.callback<void>((resume) => {
        // Closing waits for the write in flight, which never completes if the disk hangs.
        const timer = setTimeout(() => resume(Effect.void), LIMITS.shutdownMs)
        disk.close(() => {
          clearTimeout(timer)
          resume(Effect.void)
        })
      })
  )

/**
 * Moves the contents of a data directory into its subdirectory `quarantine`, which no node reads.
 * Use it before a node with corrupt or stale data joins the group's next membership (epoch) with
 * `init: true`. The node must never start with `init` in an epoch in which it has run, because it
 * could vote twice.
 *
 * Fails with `StorageError` if a node is using the directory, or if the disk rejects the move.
 * @returns the path of the subdirectory, or `undefined` if there was nothing to move
 */
export const quarantine = (dataDir: string): Effect.Effect<string | undefined, StorageError> =>
  Effect.scoped(
    Effect.flatMap(openDisk(dataDir, true), (disk) =>
      Effect.try({
        try: () => {
          const names = disk.list().filter((name) => isStoreFile(name) && name !== QUARANTINE)
          if (names.length === 0) return undefined
          const { path } = disk.openDirectory!(QUARANTINE)
          disk.moveInto!(QUARANTINE, names)
          return path
        },
        catch: (thrown) => new StorageError(describeDiskError(disk.path, thrown))
      })
    )
  )
