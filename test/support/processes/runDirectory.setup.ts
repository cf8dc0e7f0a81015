/**
 * Creates the directory in which the test files of one run share bundles and packages. Its path is
 * in the environment, so that programs such as the nemesis find it too.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"

export default (): (() => void) => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-run-"))
  process.env["QUORATE_TEST_RUN_DIR"] = folder
  return () => rmSync(folder, { recursive: true })
}
