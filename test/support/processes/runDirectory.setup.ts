/**
 * Bundles the programs that tests start hundreds of times. A program then starts in a quarter of
 * the time, because it loads one file and not 600.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { TestProject } from "vitest/node"
import { bundle } from "../../../tools/lib/bundle.ts"
import { ROOT } from "../../repository/sources.ts"

const PROGRAMS = [
  "apps/paxos/kv/cli/main.ts",
  "apps/pbft/cli/main.ts",
  "examples/queue/server.ts",
  "apps/reliable-broadcast/client.ts",
  "apps/reliable-broadcast/server.ts",
  "apps/reliable-broadcast/cluster.ts",
  "bench/workloads/largeStore.ts",
  "cli/main.ts",
  "packages/quorate-replicated/src/cli/main.ts",
  "test/sim/crashes.ts",
  "test/linearizability/main.ts",
  "test/sim/main.ts"
]
/** This module is not bundled, so that tests can override the limits that a program uses. */
const LIMITS = join(ROOT, "src/base/limits.ts")
/** This module is loaded on demand, and needs packages that cannot be bundled. */
const BENCHMARK = join(ROOT, "bench/harness/run.ts")

declare module "vitest" {
  interface ProvidedContext {
    /** The path of each bundle, keyed by the program's source file. */
    readonly bundles: { readonly [file: string]: string }
    /** A directory that the test files share, and that is deleted after the run. */
    readonly runFolder: string
  }
}

export default async ({ vitest }: TestProject): Promise<(() => void) | undefined> => {
  // Both system projects run this setup, and inherit what the root project provides.
  const root = vitest.getRootProject()
  if ("runFolder" in root.getProvidedContext()) return undefined
  const folder = mkdtempSync(join(tmpdir(), "quorate-bundles-"))
  const bundles = await Promise.all(
    PROGRAMS.map(async (file): Promise<readonly [string, string]> => {
      const path = join(folder, file.replaceAll("/", "-").replace(/ts$/, "mjs"))
      await bundle(join(ROOT, file), path, { external: [LIMITS, BENCHMARK] })
      return [file, path]
    })
  )
  root.provide("bundles", Object.fromEntries(bundles))
  root.provide("runFolder", folder)
  return () => rmSync(folder, { recursive: true })
}
