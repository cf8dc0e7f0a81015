import { availableParallelism, tmpdir } from "node:os"
import { join } from "node:path"
import { defineConfig } from "vitest/config"
import { BaseSequencer, type TestSpecification } from "vitest/node"

// CONTRIBUTING.md describes the suites.
const API_REPORT = "test/repository/apiReport.test.ts"
const QUICK = [
  "{apps,bench,cli,src,tools}/**/*.test.ts",
  "packages/*/{,src/**/}*.test.ts",
  "test/smoke/**/*.test.ts",
  API_REPORT
]
const SLOW = "{apps,bench,cli,packages,src,tools}/**/*.slow.test.ts"
/** The tests of a project template, whose file names cannot follow this repository's rules. */
const TEMPLATE = "apps/reliable-broadcast/*.test.ts"
const INTEGRATION = ["{examples,test}/**/*.test.ts", SLOW, TEMPLATE]
const SIMULATION = "test/{bugs,simulation}/**/*.test.ts"
const SYSTEM = "test/system/**/*.test.ts"
const KUBERNETES = "test/system/kubernetes/*.test.ts"
const RUN_DIRECTORY = "test/support/processes/runDirectory.setup.ts"
const NOT_SOURCES = ["**/node_modules/**", "packages/*/dist/**"]

/**
 * The order in which files start. The files that run for minutes come first, so that shorter files
 * fill the gaps at the end. Within a group, Vitest starts the largest file first.
 */
const START_ORDER = [
  /\b(site|release)\.test\.ts$/,
  /\b(nemesis|experiments|targets)\.test\.ts$/,
  /\/test\/system\//,
  /\/test\/bugs\//,
  /\/test\/simulation\//,
  /./
]

class StartOrderSequencer extends BaseSequencer {
  override async sort(files: Array<TestSpecification>): Promise<Array<TestSpecification>> {
    const rank = ({ moduleId }: TestSpecification) =>
      START_ORDER.findIndex((pattern) => pattern.test(moduleId))
    return (await super.sort(files)).sort((a, b) => rank(a) - rank(b))
  }
}

export default defineConfig({
  test: {
    pool: "forks",
    // Use three workers even on two cores, because tests wait for timers, sockets and disks.
    maxWorkers: Math.max(3, availableParallelism()),
    sequence: { sequencer: StartOrderSequencer },
    silent: "passed-only",
    // `it.effect` logs the error of a failed test, and Vitest then prints the same report again.
    onConsoleLog: (log) => !/^\S+ ERROR .*\b(Simulation|Counterexample)Error\b/.test(log),
    // Node.js runs the sources itself. Vite's module runner would turn each use of an import into
    // a getter call, which slows simulations down.
    experimental: { viteModuleRunner: false, nodeLoader: false },
    // With this condition, `import "quorate"` resolves to src/.
    execArgv: ["--conditions=quorate-source"],
    // Hundreds of processes load the same modules, and the cache halves their startup time.
    env: { NODE_COMPILE_CACHE: join(tmpdir(), "quorate-compiled") },
    // Tests wait for conditions, so these timeouts only end a test that hangs.
    testTimeout: 600_000,
    hookTimeout: 600_000,
    // Without isolation, a worker loads each module once rather than once per test file.
    isolate: false,
    projects: [
      {
        extends: true,
        test: {
          name: "quick",
          include: QUICK,
          exclude: [SLOW, TEMPLATE, ...NOT_SOURCES]
        }
      },
      {
        extends: true,
        test: {
          name: "integration",
          include: INTEGRATION,
          exclude: ["test/smoke/**", API_REPORT, SIMULATION, SYSTEM, ...NOT_SOURCES]
        }
      },
      {
        extends: true,
        test: {
          name: "integration-simulation",
          include: [SIMULATION],
          // Pauses do not matter in virtual time, so trade them and memory for less CPU time.
          execArgv: [
            "--min-semi-space-size=64",
            "--max-semi-space-size=64",
            "--initial-old-space-size=512",
            "--single-threaded-gc"
          ]
        }
      },
      {
        extends: true,
        test: {
          name: "system",
          include: [SYSTEM],
          exclude: [KUBERNETES, ...NOT_SOURCES],
          globalSetup: RUN_DIRECTORY
        }
      },
      {
        extends: true,
        test: {
          name: "system-kubernetes",
          include: [KUBERNETES],
          globalSetup: RUN_DIRECTORY,
          // The pods occupy two cores, so these tests run alone, after all others.
          sequence: { groupOrder: 1 }
        }
      }
    ]
  }
})
