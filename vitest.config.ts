import { availableParallelism, tmpdir } from "node:os"
import { join } from "node:path"
import { defineConfig } from "vitest/config"

// With `quorate-source`, `import "quorate"` means src/: in vitest and in what Node runs for it.
const conditions = ["quorate-source", "node"]
const SYSTEM = "test/system/**/*.test.ts"

export default defineConfig({
  resolve: { conditions },
  ssr: { resolve: { conditions } },
  test: {
    pool: "forks",
    // Three also where there are two cores, because tests wait for timers, sockets and disks.
    maxWorkers: Math.max(3, availableParallelism()),
    silent: "passed-only",
    // Hundreds of processes load the same modules. With this they start in half the time.
    env: { NODE_COMPILE_CACHE: join(tmpdir(), "quorate-compiled") },
    // Ends what hangs, and nothing else: tests wait for conditions, on a slow machine too.
    testTimeout: 600_000,
    hookTimeout: 600_000,
    projects: [
      {
        extends: true,
        test: {
          name: "quick",
          include: ["{apps,bench,examples,packages,src,test}/**/*.test.ts"],
          exclude: [SYSTEM, "**/node_modules/**", "packages/*/dist/**"],
          // A process loads the modules once, and not for each of 200 files.
          isolate: false
        }
      },
      {
        extends: true,
        test: {
          name: "system",
          include: [SYSTEM],
          globalSetup: "test/support/programs.setup.ts"
        }
      }
    ]
  }
})
