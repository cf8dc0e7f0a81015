/** The packed packages, which all test files of a run share. */
import { globSync } from "node:fs"
import { join } from "node:path"
import { sh } from "../../../tools/release/shell.ts"
import { ROOT } from "../../repository/sources.ts"

/**
 * Returns the paths of the archives. The first caller of a run packs them while the other callers
 * wait, because packing is slow and rewrites the `dist` directories of the checkout.
 */
export const getArchives = async (): Promise<ReadonlyArray<string>> => {
  const cwd = process.env["QUORATE_TEST_RUN_DIR"]!
  await sh(
    `exec 3>archives.lock && flock 3
    if [ ! -d archives ]; then
      '${process.execPath}' '${ROOT}tools/release/pack.ts' packing
      mv packing archives
    fi`,
    { cwd, env: process.env }
  )
  return globSync(join(cwd, "archives/*.tgz"))
}
