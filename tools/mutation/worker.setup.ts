/** Runs in the test process, where it substitutes modules and records what each test executes. */
import { readFileSync, writeFileSync } from "node:fs"
import { registerHooks } from "node:module"
import { afterEach, beforeEach, inject } from "vitest"

/** Istanbul's counters for one file: `s` for each statement, and `b` for each arm of a branch. */
interface Counters {
  readonly s: { [id: string]: number }
  readonly b: { readonly [id: string]: Array<number> }
}

declare module "vitest" {
  interface ProvidedContext {
    mutationFiles: {
      /** Maps module URLs to substitute JavaScript. */
      readonly modules: string
      /** Receives the process ID and the ID of the running test. */
      readonly status: string
    }
  }
  interface TaskMeta {
    /** The statements ("7") and branch arms ("7.1") that the test executed, by source file. */
    executed?: { [file: string]: Array<string> }
  }
}

const files = inject("mutationFiles")
const shared = globalThis as { __coverage__?: { [file: string]: Counters }; hasLoadHook?: true }

// Vitest evaluates this module again before it loads each test file.
writeFileSync(files.status, String(process.pid))
if (!shared.hasLoadHook) {
  shared.hasLoadHook = true
  const modules = JSON.parse(readFileSync(files.modules, "utf8"))
  registerHooks({
    load: (url, context, nextLoad) =>
      url in modules
        ? { format: "module", source: modules[url], shortCircuit: true }
        : nextLoad(url, context)
  })
}

// Vitest reports progress asynchronously, so it cannot tell which test is stuck in a loop.
beforeEach(({ task }) => writeFileSync(files.status, `${process.pid} ${task.id}`))

afterEach(({ task }) => {
  task.meta.executed = {}
  for (const [file, { s, b }] of Object.entries(shared.__coverage__ ?? {})) {
    const executed: Array<string> = []
    for (const id in s) {
      if (s[id]! > 0) executed.push(id)
      s[id] = 0
    }
    for (const id in b) {
      for (const [arm, count] of b[id]!.entries()) if (count > 0) executed.push(`${id}.${arm}`)
      b[id]!.fill(0)
    }
    if (executed.length > 0) task.meta.executed[file] = executed
  }
})
