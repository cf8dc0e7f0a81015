/** Runs tests in a new process in which some modules are substituted. No source file is changed. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join, relative, resolve } from "node:path"
import { pathToFileURL } from "node:url"
import { createVitest, type TestCase } from "vitest/node"
import type {} from "./worker.setup.ts"

export const OUTPUT_DIR = "tmp/mutation"

export interface Run {
  /** The substitute JavaScript, by source file. */
  readonly modules: ReadonlyMap<string, string>
  /** The test files in order, each with the IDs of the tests to run, or `undefined` for all. */
  readonly tests: ReadonlyMap<string, Array<string> | undefined>
  /** If set, the run ends at its first failure, and a test that takes longer fails. */
  readonly getTimeoutMs?: (testId: string) => number
  readonly onPassed?: (test: TestCase) => void
}

export interface TestRunner extends AsyncDisposable {
  /** Returns a description of each failure. */
  readonly run: (run: Run) => Promise<Array<string>>
}

export const getTestFile = (test: TestCase): string => relative(".", test.module.moduleId)

export const startTestRunner = async (): Promise<TestRunner> => {
  const directory = resolve(OUTPUT_DIR, String(process.pid))
  mkdirSync(directory, { recursive: true })
  const files = { modules: join(directory, "modules.json"), status: join(directory, "status") }
  let onResult = (_test: TestCase): void => {}
  const vitest = await createVitest({
    config: false,
    watch: false,
    pool: "forks",
    maxWorkers: 1,
    isolate: false,
    silent: true,
    experimental: { viteModuleRunner: false, nodeLoader: false },
    // A mutant may allocate without bound.
    execArgv: ["--conditions=quorate-source", "--max-old-space-size=2048"],
    env: { NODE_COMPILE_CACHE: resolve(OUTPUT_DIR, "compiled") },
    testTimeout: 600_000,
    hookTimeout: 600_000,
    setupFiles: [join(import.meta.dirname, "worker.setup.ts")],
    provide: { mutationFiles: files },
    reporters: [{ onTestCaseResult: (test) => onResult(test) }]
  })
  vitest.config.sequence.sequencer = class {
    shard = async <T>(specifications: T) => specifications
    sort = this.shard
  }
  await vitest.standalone()

  const run: TestRunner["run"] = async ({ modules, tests, getTimeoutMs, onPassed }) => {
    const byUrl = [...modules].map(([file, source]) => [pathToFileURL(file).href, source])
    writeFileSync(files.modules, JSON.stringify(Object.fromEntries(byUrl)))
    writeFileSync(files.status, "")
    const failures: Array<string> = []
    const readStatus = () => readFileSync(files.status, "utf8").split(" ")
    // Vitest cannot interrupt a synchronous loop, so the process is killed instead.
    const abort = (): void => {
      const pid = Number(readStatus()[0])
      try {
        if (pid > 0) process.kill(pid, "SIGKILL")
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error
      }
    }
    let current = { id: "", sinceMs: performance.now() }
    const watchdog = setInterval(() => {
      const [, id = ""] = readStatus()
      if (id !== current.id) current = { id, sinceMs: performance.now() }
      if (performance.now() - current.sinceMs < (getTimeoutMs?.(id) ?? Infinity)) return
      failures.push(`timeout in test ${id}`)
      abort()
    }, 250)
    onResult = (test) => {
      if (test.result().state === "passed") onPassed?.(test)
      if (test.result().state !== "failed") return
      failures.push(`${getTestFile(test)} > ${test.fullName}`)
      if (getTimeoutMs !== undefined) abort()
    }
    const project = vitest.getRootProject()
    // Clear the results of the previous run, which Vitest would otherwise report again.
    vitest.state.filesMap.clear()
    const { testModules, unhandledErrors } = await vitest.runTestSpecifications(
      [...tests].map(([file, testIds]) =>
        project.createSpecification(resolve(file), testIds && { testIds })
      )
    )
    clearInterval(watchdog)
    const errors = [...testModules.flatMap((module) => module.errors()), ...unhandledErrors]
    const failedModules = testModules.filter((module) => module.state() === "failed")
    if (failures.length > 0) return failures
    return [
      ...errors.map((error) => `error: ${(error as Error).message.split("\n")[0]}`),
      ...failedModules.map(({ moduleId }) => relative(".", moduleId))
    ]
  }

  return {
    run,
    async [Symbol.asyncDispose]() {
      await vitest.close()
      rmSync(directory, { recursive: true })
    }
  }
}
