/**
 * Creates the data directory of a member that starts a new epoch from a recovered or restored
 * state. The files are staged first, so that a failed command leaves no partial WAL in place.
 */

import { appendFileSync, existsSync, readdirSync, renameSync, rmdirSync, rmSync } from "node:fs"
import { join } from "node:path"
import { concatAll } from "../src/base/bytes.ts"
import { mark } from "../src/base/coverageMark.ts"
import { LIMITS } from "../src/base/limits.ts"
import type { NodeId } from "../src/base/NodeId.ts"
import type { Disk } from "../src/base/ports.ts"
import { GroupConfigError, StorageError } from "../src/group/errors.ts"
import { type GroupConfig, parseGroup } from "../src/group/Group.ts"
import { type GroupPlan, toEpochPlan } from "../src/group/groupPlan.ts"
import {
  createDirectory,
  openDirectory,
  openFileDisk,
  syncDirectory
} from "../src/platform-node/files/fileDisk.ts"
import { formatSystemError, getSystemErrorHint } from "../src/platform-node/files/systemError.ts"
import type { LockedDisk } from "../src/platform-node/hostPorts.ts"
import { formatOwner } from "../src/runtime/host/epochRuntime.ts"
import { EpochStore, MANIFEST_FILE } from "../src/runtime/host/epochStore.ts"
import { randomBytes } from "../src/runtime/transport/clocks.ts"
import type { RecoveredEntry, WalRecord } from "../src/server/engine/types/walRecord.ts"
import { EMPTY_MANIFEST, type Manifest } from "../src/server/membership/membership.ts"
import { encodeRecord } from "../src/server/wal/recordCodec.ts"
import { OTHER_FILES } from "../src/server/wal/scan.ts"
import { type StorageProblem as Problem, Wal } from "../src/server/wal/wal.ts"
import { STORE_ID_BYTES } from "../src/wire/channelHello.ts"
import { CommandError } from "./shared/errors.ts"

/** Holds the files of {@link createDataDirectory} until they are complete. */
const STAGING = ".quorate-staging"

/**
 * Creates a data directory with the files that `fill` writes. The directory may already exist if it
 * is empty, like a freshly mounted volume, or has come from `quorate keygen`. A mount point cannot
 * be replaced by a rename, so the files are staged inside it. If `fill` throws, the directory
 * is left as it was.
 * @throws CommandError if the directory is not empty, or if `fill` throws
 */
export const createDataDirectory = <A>(path: string, fill: (staging: string) => A): A => {
  try {
    return createStaged(path, fill)
  } catch (error) {
    if (error instanceof CommandError) throw error
    if (error instanceof GroupConfigError || error instanceof StorageError)
      throw new CommandError(error.message)
    throw new CommandError(`${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
  }
}

const isUnused = (path: string): boolean => {
  const store = EpochStore.open(withoutRepairs(openDirectory(path)), "")
  return store instanceof EpochStore && store.isNew
}

const createStaged = <A>(path: string, fill: (staging: string) => A): A => {
  const existed = existsSync(path)
  const names = existed ? readdirSync(path) : []
  const isNew = names.includes(MANIFEST_FILE) && isUnused(path)
  const allowed = [STAGING, "lost+found", ...(isNew ? [MANIFEST_FILE, ...OTHER_FILES] : [])]
  const other = names.find((name) => !allowed.includes(name))
  if (other !== undefined)
    throw new CommandError(
      `${path} is not empty (it contains ${other}): use a new or empty directory`
    )
  const staging = join(path, STAGING)
  // An interrupted attempt may have left its files behind.
  rmSync(staging, { recursive: true, force: true })
  createDirectory(staging)
  let result: A
  try {
    result = fill(staging)
  } catch (error) {
    rmSync(staging, { recursive: true })
    if (!existed) rmdirSync(path)
    throw error
  }
  // Metadata files move last, so that they never refer to a log directory that is missing.
  const entries = readdirSync(staging, { withFileTypes: true })
  for (const { name } of entries.sort((a, b) => Number(a.isFile()) - Number(b.isFile()))) {
    renameSync(join(staging, name), join(path, name))
    syncDirectory(path)
  }
  rmdirSync(staging)
  return result
}

/** @throws GroupConfigError */
export const parsePlan = (config: GroupConfig): GroupPlan => {
  const group = parseGroup(config, "group configuration")
  if (group instanceof GroupConfigError) throw group
  return toEpochPlan(group)
}

export const RECOVERY_NAME_BYTES = 6

export interface RecoveredEpoch {
  readonly id: NodeId
  readonly plan: GroupPlan
  /** Must be the same at every member. */
  readonly recovery: Omit<RecoveredEntry, "kind">
}

/**
 * Writes the WAL and the metadata of a recovered epoch.
 *
 * @param disk an empty directory, whose appends are synchronous. This function closes it.
 * @param copy appends the WAL records, and returns the chain that leads to the epoch
 */
export const writeEpoch = (
  disk: LockedDisk,
  { id, plan, recovery }: RecoveredEpoch,
  copy: (append: (record: WalRecord) => void) => Pick<Manifest<GroupPlan>, "root" | "chain">
): void => {
  try {
    mark("event: recovery")
    const store = unwrapStorage(EpochStore.open(disk, plan.group.name))
    const log = openWal(store.getDisk(plan.number), id, plan.group.name, true)
    let bytes = 0
    const append = (record: WalRecord): void => {
      const encoded = encodeRecord(record)
      log.queue(encoded)
      bytes += encoded.length
      if (bytes < WRITE_BYTES) return
      bytes = 0
      log.flush()
    }
    const { root, chain } = copy(append)
    append({ entries: [{ kind: "recovered", ...recovery }] })
    log.flush()
    store.save({ ...EMPTY_MANIFEST, root, chain, opened: plan.number, live: [plan] })
  } finally {
    disk.close()
  }
}
/** The number of queued bytes at which the WAL is flushed. */
const WRITE_BYTES = 1_048_576

/** The file system as a command uses it. The cluster simulator provides its own. */
export interface Files {
  /** Opens a directory without locking it, and creates it if it is missing. */
  readonly openDirectory: (path: string) => Disk
  /**
   * Opens a data directory, which stays locked until it is closed. Its appends are synchronous.
   * @throws StorageError
   */
  readonly openDisk: (directory: string, init?: boolean) => LockedDisk
}

export const FILES: Files = {
  openDirectory,
  openDisk: (directory, init = false) =>
    withSyncWrites(unwrapStorage(openFileDisk({ directory, init })))
}

/** @throws StorageError */
export const openWal = (disk: Disk, id: NodeId, group: string, init = false): Wal => {
  const storeId = randomBytes(STORE_ID_BYTES)
  return unwrapStorage(
    Wal.open({ disk, init, limits: LIMITS, storeId, owner: formatOwner(id, group) })
  )
}

export const unwrapStorage = <A extends object>(result: A | Problem): A => {
  if ("reason" in result) throw new StorageError(result)
  return result
}

/** Disables the repairs and cleanup that opening a WAL performs, to preserve the original. */
export const withoutRepairs = (disk: Disk): Disk =>
  Object.assign(Object.create(disk), {
    sync: () => {},
    truncate: () => {},
    remove: () => {},
    removeDirectory: () => {},
    moveInto: () => {}
  })

/** Makes appends synchronous. Blocking is harmless here, because no node is running. */
const withSyncWrites = <D extends Disk>(disk: D): D =>
  Object.assign(Object.create(disk), {
    openDirectory: (name: string) => withSyncWrites(disk.openDirectory!(name)),
    close: disk.close.bind(disk),
    append: (name: string, chunks: ReadonlyArray<Uint8Array>, done: () => void): void => {
      appendFileSync(join(disk.path, name), concatAll(chunks), { flush: true, mode: 0o600 })
      done()
    }
  })
