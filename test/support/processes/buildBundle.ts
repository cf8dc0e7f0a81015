/** Bundles the program in the first argument into the second, unless that file exists. */
import { existsSync, renameSync } from "node:fs"
import { join } from "node:path"
import { bundle } from "../../../tools/lib/bundle.ts"

/** This module is not bundled, so that tests can override the limits that a program uses. */
const LIMITS = join(import.meta.dirname, "../../../src/base/limits.ts")
/** This module is loaded on demand, and needs packages that cannot be bundled. */
const BENCHMARK = join(import.meta.dirname, "../../../bench/harness/run.ts")

const [program, file] = process.argv.slice(2) as [string, string]
if (!existsSync(file)) {
  // Other processes start the bundle as soon as it exists, so it must appear at once.
  await bundle(program, `${file}.partial`, { external: [LIMITS, BENCHMARK] })
  renameSync(`${file}.partial`, file)
}
