/** Errors of the system name their own cause and their own remedy. */
import { readFileSync } from "node:fs"
import { describe, expect, it } from "vitest"
import {
  formatSystemError,
  getListenHint,
  getSystemErrorHint
} from "../../../src/platform-node/files/systemError.ts"

const failure = (code: string): Error =>
  Object.assign(new Error(`${code}: it went wrong, open '/data'`), { code })

describe("a failed system call", () => {
  it("has a text with its code and without its arguments", () => {
    expect(formatSystemError(failure("ENOSPC"))).toBe("it went wrong (ENOSPC)")
    let thrown: unknown
    try {
      readFileSync("/")
    } catch (error) {
      thrown = error
    }
    expect(formatSystemError(thrown)).toBe("illegal operation on a directory (EISDIR)")
  })

  it.each([
    ["ENOSPC", "make room on that disk, but delete nothing in a data folder"],
    ["EDQUOT", "make room, or raise the quota of this user; delete nothing in a data folder"],
    ["EROFS", "mount that disk for writing"],
    ["EACCES", "give this user the right to read and write there"],
    ["EMFILE", "allow this process more open files (ulimit -n)"],
    ["EIO", "check the disk: it may be broken"],
    ["ENOENT", "name the group's file"],
    ["EISDIR", "name the group's file"],
    ["EODD", "remove the cause"]
  ])("%s has a remedy of its own", (code, hint) => {
    expect(getSystemErrorHint(failure(code), "name the group's file")).toBe(hint)
  })

  it.each([
    ["EADDRINUSE", "stop what uses the address, or give another port"],
    [
      "EADDRNOTAVAIL",
      "start this program on the machine that has the address, or give another port"
    ],
    ["EACCES", "give this user the right to use ports below 1024, or give another port"],
    ["EMFILE", "allow this process more open files (ulimit -n)"]
  ])("%s of a server that cannot listen, too", (code, hint) => {
    expect(getListenHint(failure(code), "give another port")).toBe(hint)
  })
})
