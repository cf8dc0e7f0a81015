/**
 * Bundles the programs that tests start many times. A program then starts in a third of the time,
 * because it loads one file and not 600. Each bundle is built when a run first needs it, so a
 * single test file pays only for its own programs.
 */
import { execFileSync } from "node:child_process"
import { existsSync } from "node:fs"
import { join } from "node:path"

const ROOT = join(import.meta.dirname, "../../..")
const BUILDER = join(import.meta.dirname, "buildBundle.ts")

/** Building a bundle costs as much as four starts from the sources, so other programs have none. */
const PROGRAMS = [
  "apps/hetpaxos/main.ts",
  "apps/paxos/kv/cli/main.ts",
  "apps/pbft/cli/main.ts",
  "apps/reliable-broadcast/client.ts",
  "apps/reliable-broadcast/server.ts",
  "apps/reliable-broadcast/cluster.ts",
  "bench/workloads/largeStore.ts",
  "cli/main.ts",
  "test/sim/crashes.ts",
  "test/linearizability/main.ts",
  "test/nemesis/exhaustion/worker.ts",
  "test/nemesis/soak/worker.ts",
  "test/sim/main.ts",
  "test/support/programs/keyedNode.ts"
]

/** The arguments that run a program from its sources, never from a bundle. */
export const getSourceArgs = (file: string): ReadonlyArray<string> => [
  "--conditions=quorate-source",
  join(ROOT, file)
]

/** Returns the Node.js arguments that run a program. Only test runs use bundles. */
export const getProgramArgs = (file: string): ReadonlyArray<string> => {
  const folder = process.env["QUORATE_TEST_RUN_DIR"]
  if (folder === undefined || !PROGRAMS.includes(file)) return getSourceArgs(file)
  const bundle = join(folder, file.replaceAll("/", "-").replace(/ts$/, "mjs"))
  // The lock makes other test files wait for the first one's build.
  if (!existsSync(bundle))
    execFileSync("flock", [`${bundle}.lock`, process.execPath, BUILDER, join(ROOT, file), bundle])
  return [bundle]
}
