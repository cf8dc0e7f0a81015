/**
 * Locks a data directory against other processes, until this process unlocks it or exits.
 *
 * The kernel must hold the lock. A PID file would be unreliable, because process IDs and host names
 * are neither stable nor unique across containers. Node.js has no file locking API, but its bundled
 * SQLite locks its database. The `lock` file is therefore an empty database on which this process
 * holds an exclusive transaction.
 *
 * The file is never deleted. If it were, one process could hold a lock on the deleted file while
 * another process created and locked a new file of the same name.
 */
import * as fs from "node:fs"
import { join } from "node:path"
import type { DatabaseSync } from "node:sqlite"
import type { StorageProblem } from "../../server/wal/wal.ts"
import { formatSystemError, getSystemErrorCode } from "./systemError.ts"

const LOCK_FILE = "lock"
/** The file that tells an operator how to reach the process that holds the lock. */
export const OPERATOR_FILE = "operator.json"
/** Returns true if the file belongs to a process, and not to the node's data. */
export const isProcessFile = (name: string): boolean => name === LOCK_FILE || name === OPERATOR_FILE

/** The wait for the lock. Two processes that start together can briefly block each other. */
const LOCK_TIMEOUT_MS = 200
/** SQLite's result codes for a locked database and for a file that is not a database. */
const SQLITE_BUSY = 5
const SQLITE_NOTADB = 26

/**
 * Locks `folder`. Returns a function that releases the lock, or the reason why locking failed.
 * @throws the system error if the lock file cannot be created or written
 */
export const lockDirectory = (folder: string): (() => void) | StorageProblem => {
  const path = join(folder, LOCK_FILE)
  // Only SQLite may open an existing lock file, because closing any descriptor for the file
  // releases this process's POSIX lock. The "wx" flag fails without opening it.
  try {
    fs.writeFileSync(path, "", { flag: "wx", mode: 0o600 })
  } catch (thrown) {
    if (getSystemErrorCode(thrown) !== "EEXIST") throw thrown
  }
  const module = process.getBuiltinModule("node:sqlite")
  if (module === undefined) {
    const reason =
      "failed to lock the data directory: this Node.js build does not include node:sqlite"
    return { location: folder, reason, hint: "use an official build of Node.js" }
  }
  let database: DatabaseSync | undefined
  try {
    database = new module.DatabaseSync(path, { timeout: LOCK_TIMEOUT_MS })
    database.exec("PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE")
    const locked = database
    return () => locked.close()
  } catch (thrown) {
    database?.close()
    const { errcode } = thrown as { errcode?: number }
    if (errcode === SQLITE_BUSY) return makeInUseError(folder, path)
    if (errcode === SQLITE_NOTADB) {
      const hint = "stop every process that uses this directory, then delete only this file"
      return { location: path, reason: "invalid lock file: expected an empty file", hint }
    }
    // SQLite does not report why it cannot write, so provoke the underlying system error.
    fs.accessSync(folder, fs.constants.W_OK)
    return {
      location: folder,
      reason: `failed to lock the data directory: ${formatSystemError(thrown)}`,
      hint: "use a file system that supports locks, such as a local disk"
    }
  }
}

const makeInUseError = (folder: string, path: string): StorageProblem => {
  const owner = findLockOwner(path)
  const elsewhere =
    "data directory is locked by another process, possibly in another container or on another host"
  return {
    location: folder,
    reason:
      owner === undefined
        ? elsewhere
        : "data directory is locked by " +
          `${owner === process.pid ? "this process" : `process ${owner}`}`,
    hint: "stop that process first, or give each node its own data directory"
  }
}

/** Finds the PID that holds the lock. This works only on Linux, and only within one container. */
const findLockOwner = (path: string): number | undefined => {
  try {
    const { ino } = fs.statSync(path)
    const locks = fs.readFileSync("/proc/locks", "utf8").split("\n")
    const lock = locks.find((line) => line.includes(`:${ino} `))
    return lock === undefined ? undefined : Number(lock.trim().split(/\s+/)[4])
  } catch {
    return undefined
  }
}
