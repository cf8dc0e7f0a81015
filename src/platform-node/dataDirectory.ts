/**
 * Creates and opens the data directory of a member of a group with a group file.
 *
 * Invariant: a node creates a log only in a directory that was created together with its key. A
 * node that has lost its disk has forgotten its votes, so it must never vote as that member again.
 */
import { existsSync, readdirSync } from "node:fs"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import { LIMITS } from "../base/limits.ts"
import { StorageError } from "../group/errors.ts"
import type { ParsedGroup } from "../group/Group.ts"
import {
  EpochStore,
  MANIFEST_FILE,
  parseManifest,
  readEpochsFile
} from "../runtime/host/epochStore.ts"
import { describeDiskError, describeForeignFile, KEY_FILE } from "../server/wal/scan.ts"
import { openDirectory } from "./files/fileDisk.ts"
import { HostPorts } from "./hostPorts.ts"
import { generateKey } from "./keys/nodeKeys.ts"

/**
 * Creates the data directory of a new member of a durable group, as `quorate keygen --data-dir`
 * does. The member's private key is generated in the directory, as `key.pem`. If the directory is
 * ever lost, replace the member, because it has forgotten its votes.
 *
 * @returns the public key for the group file, as 64 hexadecimal digits
 * @throws StorageError if the directory exists and is not empty, or cannot be written
 * @example
 * ```ts
 * import { NodeGroup } from "quorate/platform-node"
 *
 * const node = { id: 1, address: "10.0.0.1:7001", key: NodeGroup.createDataDir("data-1") }
 * ```
 */
export const createDataDir = (path: string): string => {
  const { privateKey, publicKey } = generateKey()
  writeDataDir(path, privateKey)
  return publicKey
}

/** @throws as {@link createDataDir} does */
export const writeDataDir = (path: string, privateKey: string): void => {
  let other: string | undefined
  try {
    const disk = openDirectory(path)
    other = readdirSync(path).find((name) => name !== "lost+found")
    if (other === undefined) {
      disk.create(KEY_FILE, new TextEncoder().encode(privateKey))
      return EpochStore.format(disk)
    }
  } catch (thrown) {
    throw new StorageError(describeDiskError(path, thrown))
  }
  throw new StorageError(describeForeignFile(path, other))
}

/** Returns the path of the private key in a data directory, if it has one. */
export const findMemberKey = (dataDir: string): string | undefined =>
  existsSync(join(dataDir, KEY_FILE)) ? join(dataDir, KEY_FILE) : undefined

/** Returns true if the directory belongs to a durable node. */
export const hasStore = (directory: string): boolean => existsSync(join(directory, MANIFEST_FILE))

/** Returns the last epoch that has run in the directory, unless its manifest is unreadable. */
export const readOwnEpoch = (directory: string, group: string): ParsedGroup | undefined => {
  if (!hasStore(directory)) return undefined
  const file = readEpochsFile(openDirectory(directory))
  const stored = "value" in file ? file.value : undefined
  const { live = [], chain = [], root, opened } = (stored && parseManifest(stored, group)) ?? {}
  const plans = [...live, ...chain.map(({ plan }) => plan), root]
  return plans.find((plan) => plan?.number === opened)?.group
}

/** Opens and locks the directory until the scope closes. */
export const openDisk = (directory: string) =>
  Effect.acquireRelease(
    Effect.flatMap(HostPorts, (ports) => {
      const disk = ports.openDisk({ directory, init: false })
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
