/**
 * Injects a bug by importing an edited copy of the sources next to the correct ones. A query in the
 * URL makes Node.js evaluate a module again. Modules that cannot depend on an edited file are
 * shared, which saves most of the time to load and optimize them.
 */
import assert from "node:assert"
import { registerHooks } from "node:module"
import type { Edits } from "./bug.ts"

const ROOT = new URL("../../", import.meta.url).href
/** The framework, which imports no protocols and no tests. */
const FRAMEWORK = /^(src|gen)\//
let copies = 0

const applyEdits = (file: string, source: string, edits: Edits): string =>
  edits[file]!.reduce((edited, [correct, buggy]) => {
    const parts = edited.split(correct)
    assert(parts.length === 2, `${file} has ${parts.length - 1} occurrences of: ${correct}`)
    return parts.join(buggy)
  }, source)

/** Imports a copy of `module`, and fails unless every edit applies to a file that it imports. */
export const importWithEdits = async (module: URL, edits: Edits) => {
  const query = `?copy=${++copies}`
  const unloaded = new Set(Object.keys(edits))
  const editsFramework = Object.keys(edits).some((file) => FRAMEWORK.test(file))
  const isShared = (url: string): boolean => {
    const file = url.slice(ROOT.length)
    if (!url.startsWith(ROOT) || file.includes("node_modules/")) return true
    return FRAMEWORK.test(file) && !editsFramework
  }
  const hooks = registerHooks({
    resolve: (specifier, context, nextResolve) => {
      const resolved = nextResolve(specifier, context)
      if (!context.parentURL?.endsWith(query) || isShared(resolved.url)) return resolved
      return { ...resolved, url: resolved.url + query }
    },
    load: (url, context, nextLoad) => {
      const loaded = nextLoad(url, context)
      const file = url.slice(ROOT.length, -query.length)
      if (!url.endsWith(query) || !unloaded.delete(file)) return loaded
      return { ...loaded, source: applyEdits(file, String(loaded.source), edits) }
    }
  })
  try {
    const exports = await import(module.href + query)
    assert(unloaded.size === 0, `${module} does not import ${[...unloaded].join(", ")}`)
    return exports
  } finally {
    hooks.deregister()
  }
}
