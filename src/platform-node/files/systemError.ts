/** Explains errors of system calls: the cause, and what an operator can do about it. */

/** Text of an error that Node.js threw, such as `no space left on device (ENOSPC)`. */
export const systemErrorText = (thrown: unknown): string => {
  if (!(thrown instanceof Error)) return String(thrown)
  const parts = /^(E[A-Z0-9]+): (.*?)(, \w+.*)?$/.exec(thrown.message)
  return parts === null ? thrown.message : `${parts[2]} (${parts[1]})`
}

/** The code of a failed system call, or "". */
export const systemErrorCode = (thrown: unknown): string =>
  thrown instanceof Error && "code" in thrown ? String(thrown.code) : ""

/** Returns the remedy for an error of a file or folder. `wrongPath`: where the path is at fault. */
export const systemErrorRemedy = (thrown: unknown, wrongPath = "check the path"): string => {
  const code = systemErrorCode(thrown)
  return WRONG_PATH.includes(code) ? wrongPath : (REMEDIES[code] ?? "remove the cause")
}

const WRONG_PATH = ["ENOENT", "ENOTDIR", "EISDIR", "EEXIST", "ENAMETOOLONG", "ELOOP"]

const RIGHTS = "give this user the right to read and write there"
const REMEDIES: { readonly [code: string]: string } = {
  ENOSPC: "make room on that disk, but delete nothing in a data folder",
  EDQUOT: "make room, or raise the quota of this user; delete nothing in a data folder",
  EROFS: "mount that disk for writing",
  EACCES: RIGHTS,
  EPERM: RIGHTS,
  EMFILE: "allow this process more open files (ulimit -n)",
  ENFILE: "allow the system more open files",
  EIO: "check the disk: it may be broken",
  ENODEV: "check that the disk is mounted",
  ENXIO: "check that the disk is mounted",
  ESTALE: "mount the disk again"
}

/** Returns the remedy for a server that cannot listen. `change`: how to choose another address. */
export const listenRemedy = (thrown: unknown, change: string): string => {
  switch (systemErrorCode(thrown)) {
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
      return systemErrorRemedy(thrown, change)
  }
}
