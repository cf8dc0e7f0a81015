/** Converts system call errors into messages and hints for the operator. */
import { isError } from "../../base/realm.ts"

/** Formats a Node.js system error, for example as `no space left on device (ENOSPC)`. */
export const formatSystemError = (thrown: unknown): string => {
  if (!isError(thrown)) return String(thrown)
  const parts = /^(E[A-Z0-9]+): (.*?)(, \w+.*)?$/.exec(thrown.message)
  return parts === null ? thrown.message : `${parts[2]} (${parts[1]})`
}

/** Returns the error code of a failed system call, or "" for any other error. */
export const getSystemErrorCode = (thrown: unknown): string =>
  isError(thrown) && "code" in thrown ? String(thrown.code) : ""

/** Suggests a fix for a file system error. Returns `wrongPathHint` if the path is at fault. */
export const getSystemErrorHint = (thrown: unknown, wrongPathHint = "check the path"): string => {
  const code = getSystemErrorCode(thrown)
  return PATH_ERROR_CODES.includes(code)
    ? wrongPathHint
    : (HINTS[code] ?? "fix the underlying error and try again")
}

const PATH_ERROR_CODES = ["ENOENT", "ENOTDIR", "EISDIR", "EEXIST", "ENAMETOOLONG", "ELOOP"]

const PERMISSION_HINT = "grant this user read and write permission"
const HINTS: { readonly [code: string]: string } = {
  ENOSPC: "free disk space, but do not delete files in a data directory",
  EDQUOT: "free disk space or raise this user's quota, but do not delete files in a data directory",
  EROFS: "remount the file system as read-write",
  EACCES: PERMISSION_HINT,
  EPERM: PERMISSION_HINT,
  EMFILE: "raise the process's open file limit (ulimit -n)",
  ENFILE: "raise the system-wide open file limit",
  EIO: "check the disk for hardware failure",
  ENODEV: "check that the disk is mounted",
  ENXIO: "check that the disk is mounted",
  ESTALE: "remount the file system"
}

/** Suggests a fix for a failed `listen`. `addressHint` explains how to choose another address. */
export const getListenHint = (thrown: unknown, addressHint: string): string => {
  switch (getSystemErrorCode(thrown)) {
    case "EADDRINUSE":
      return `stop the process that is using the address, or ${addressHint}`
    case "EADDRNOTAVAIL":
      return `run this process on the machine that has this address, or ${addressHint}`
    case "EACCES":
      return `allow this user to bind ports below 1024, or ${addressHint}`
    case "ENOTFOUND":
    case "EAI_AGAIN":
      return `check the host name and the DNS configuration, or ${addressHint}`
    default:
      return getSystemErrorHint(thrown, addressHint)
  }
}
