/** Lists and reads the repository's files for the repository checks. */
import { readdirSync, readFileSync } from "node:fs"
import { posix } from "node:path"
import { fileURLToPath } from "node:url"

/** A real or synthetic file. Its path is relative to the repository root and uses `/`. */
export interface Source {
  readonly path: string
  readonly text: string
}

/** The location and description of a failed check. */
export interface Violation {
  readonly path: string
  readonly line: number
  readonly message: string
}

export const ROOT = fileURLToPath(new URL("../../", import.meta.url))

/** VitePress fills `.temp` while it builds the site, which a test may be doing at any time. */
const SKIPPED = new Set(["node_modules", ".git", "dist", "tmp", ".temp"])

/** Third-party code, which does not follow this repository's conventions. */
const VENDORED = "examples/browser/vendor/buf"

const walk = (folder: string): ReadonlyArray<string> =>
  readdirSync(ROOT + folder, { withFileTypes: true }).flatMap((entry) => {
    const path = folder + entry.name
    if (SKIPPED.has(entry.name) || path === VENDORED) return []
    return entry.isDirectory() ? walk(`${path}/`) : [path]
  })

/** The sorted paths of all files, excluding installed packages and build output. */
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

/** Returns the paths of all hand-written TypeScript and JavaScript files. */
export const listCodePaths = (): ReadonlyArray<string> =>
  PATHS.filter((path) => CODE.test(path) && !GENERATED.test(path))

/** Formats each violation as one line, for a test's failure message. */
export const formatViolations = (violations: ReadonlyArray<Violation>): ReadonlyArray<string> =>
  violations.map(({ path, line, message }) => `${path}:${line}: ${message}`)

interface PackageJson {
  readonly name: string
  readonly exports: {
    readonly [entry: string]: string | { readonly "quorate-source": string }
  }
}

const { name, exports }: PackageJson = JSON.parse(readSource("package.json").text)

/** Maps the published entry points, such as `quorate/runtime`, to their source files. */
export const ENTRY_POINTS: ReadonlyMap<string, string> = new Map(
  Object.entries(exports).flatMap(([entry, target]) =>
    typeof target === "string"
      ? []
      : [[posix.join(name, entry), posix.normalize(target["quorate-source"])] as const]
  )
)
