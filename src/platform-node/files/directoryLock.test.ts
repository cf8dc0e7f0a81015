/** Tests the data directory lock. fileDisk.slow.test.ts tests it with real processes. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it, onTestFinished, vi } from "vitest"
import { lockDirectory } from "../../../src/platform-node/files/directoryLock.ts"

it("lockDirectory suggests another Node.js build when node:sqlite is unavailable", () => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-lock-"))
  const modules = vi.spyOn(process, "getBuiltinModule").mockReturnValue(undefined as never)
  onTestFinished(() => {
    modules.mockRestore()
    rmSync(folder, { recursive: true })
  })
  expect(lockDirectory(folder)).toMatchObject({ hint: "use an official build of Node.js" })
})
