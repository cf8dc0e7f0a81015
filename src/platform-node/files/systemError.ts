/** Explains errors of system calls: the cause, and what an operator can do about it. */

/** Text of an error that Node.js threw, such as `no space left on device (ENOSPC)`. */
export const formatSystemError = (thrown: unknown): string => {
  if (!(thrown instanceof Error)) return String(thrown)
  const parts = /^(E[A-Z0-9]+): (.*?)(, \w+.*)?$/.exec(thrown.message)
  return parts === null ? thrown.message : `${parts[2]} (${parts[1]})`
}

/** The code of a failed system call, or "". */
export const getSystemErrorCode = (thrown: unknown): string =>
  thrown instanceof Error && "code" in thrown ? String(thrown.code) : ""

/** Returns the remedy for an error of a file or folder. `wrongPath`: where the path is at fault. */
export const getSystemErrorHint = (thrown: unknown, wrongPath = "check the path"): string => {
  const code = getSystemErrorCode(thrown)
  return PATH_ERROR_CODES.includes(code) ? wrongPath : (HINTS[code] ?? "remove the cause")
}

const PATH_ERROR_CODES = ["ENOENT", "ENOTDIR", "EISDIR", "EEXIST", "ENAMETOOLONG", "ELOOP"]

const PERMISSION_HINT = "give this user the right to read and write there"
const HINTS: { readonly [code: string]: string } = {
  ENOSPC: "make room on that disk, but delete nothing in a data folder",
  EDQUOT: "make room, or raise the quota of this user; delete nothing in a data folder",
  EROFS: "mount that disk for writing",
  EACCES: PERMISSION_HINT,
  EPERM: PERMISSION_HINT,
  EMFILE: "allow this process more open files (ulimit -n)",
  ENFILE: "allow the system more open files",
  EIO: "check the disk: it may be broken",
  ENODEV: "check that the disk is mounted",
  ENXIO: "check that the disk is mounted",
  ESTALE: "mount the disk again"
}

/** Returns the remedy for a server that cannot listen. `change`: how to choose another address. */
export const getListenHint = (thrown: unknown, change: string): string => {
  switch (getSystemErrorCode(thrown)) {
    case "EADDRINUSE":
      return `stop what uses the address, or ${change}`
    case "EADDRNOTAVAIL":
      return `start this program on the machine that has the address, or ${change}`
    case "EACCES":
      return `give this user the right to use ports below 1024, or ${change}`
    case "ENOTFOUND":
    case "EAI_AGAIN":
      return `check the host name and the name service, or ${change}`
    default:
      return getSystemErrorHint(thrown, change)
  }
}
