/** The files of this repository as the house-keeping tests see them. */
import { readdirSync, readFileSync } from "node:fs"
import { fileURLToPath } from "node:url"

/** Path from the repository's root with `/`, and the text: a real file, or one a test made up. */
export interface Source {
  readonly path: string
  readonly text: string
}

/** A broken rule: where, what, and what to do instead. */
export interface Violation {
  readonly path: string
  readonly line: number
  readonly what: string
}

export const ROOT = fileURLToPath(new URL("../../", import.meta.url))

const SKIPPED = new Set(["node_modules", ".git", "dist", "tmp"])

const walk = (folder: string): ReadonlyArray<string> =>
  readdirSync(ROOT + folder, { withFileTypes: true }).flatMap((entry) => {
    const path = folder + entry.name
    if (SKIPPED.has(entry.name)) return []
    return entry.isDirectory() ? walk(`${path}/`) : [path]
  })

/** Every file, sorted; without what is installed or built. */
export const PATHS: ReadonlyArray<string> = walk("").toSorted()

const read = new Map<string, Source>()

/** Reads a file, and caches its text. */
export const readSource = (path: string): Source => {
  const source = read.get(path) ?? { path, text: readFileSync(ROOT + path, "utf8") }
  read.set(path, source)
  return source
}

const CODE = /\.[cm]?[jt]s$/
const GENERATED = /(^|\/)(gen|golden)\//

/** Written by hand, in TypeScript or JavaScript. */
export const listCodePaths = (): ReadonlyArray<string> =>
  PATHS.filter((path) => CODE.test(path) && !GENERATED.test(path))

/** One line each, for a failing test. */
export const formatViolations = (violations: ReadonlyArray<Violation>): ReadonlyArray<string> =>
  violations.map(({ path, line, what }) => `${path}:${line}: ${what}`)

interface PackageJson {
  readonly exports: { readonly [entry: string]: string | { readonly "quorate-source": string } }
}

/**
 * The entry points of the package: `quorate`, `quorate/server` … to the source file behind each.
 */
export const ENTRY_POINTS: ReadonlyMap<string, string> = new Map(
  Object.entries((JSON.parse(readSource("package.json").text) as PackageJson).exports).flatMap(
    ([entry, target]) =>
      typeof target === "string"
        ? []
        : [[`quorate${entry.slice(1)}`, target["quorate-source"].slice(2)] as const]
  )
)
