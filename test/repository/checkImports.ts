/** Checks imports against the table, and looks for cycles and for files nobody reaches. */
import { posix } from "node:path"
import { IMPORT_RULES, type ImportRule } from "./importTable.ts"
import type { Source, Violation } from "./sources.ts"
import { type Import, parseSyntax } from "./syntax.ts"

/**
 * The files a check is about, by path, and the entry points: `quorate/server` to its source file.
 */
export interface Tree {
  readonly sources: ReadonlyMap<string, Source>
  readonly entryPoints: ReadonlyMap<string, string>
}

export const makeTree = (
  sources: ReadonlyArray<Source>,
  entryPoints: ReadonlyMap<string, string> = new Map()
): Tree => ({ sources: new Map(sources.map((source) => [source.path, source])), entryPoints })

/** Every import that the table does not allow, and every one of a file that is not there. */
export const checkImports = (
  tree: Tree,
  table: ReadonlyArray<ImportRule> = IMPORT_RULES
): ReadonlyArray<Violation> =>
  [...tree.sources.values()].flatMap((source) => {
    const found = rowOf(source.path, table)
    if (found === undefined) {
      return [{ path: source.path, line: 1, what: "no row of the import table holds this file" }]
    }
    return parseSyntax(source).imports.flatMap(({ specifier, line }) => {
      const what = refusal({ tree, from: source.path, specifier, ...found })
      return what === undefined ? [] : [{ path: source.path, line, what }]
    })
  })

interface Asked {
  readonly tree: Tree
  readonly from: string
  readonly specifier: string
  readonly row: ImportRule
  readonly names: Names
}

const refusal = ({ tree, from, specifier, row, names }: Asked): string | undefined => {
  if (!specifier.startsWith(".")) {
    return allowsPackage(row, specifier)
      ? undefined
      : `${row.name} may not import the package or entry point ${specifier}`
  }
  // These are data, and import nothing.
  if (/\.(json|css)$|\?raw$/.test(specifier)) return undefined
  const path = posix.join(posix.dirname(from), specifier)
  if (!tree.sources.has(path)) return `${path} does not exist`
  return allowsPath(row, path, names) ? undefined : `${row.name} may not import ${path}`
}

const allowsPackage = (row: ImportRule, specifier: string): boolean =>
  row.packages.some((name) =>
    /[/:]$/.test(name) ? specifier.startsWith(name) : specifier === name
  )

const allowsPath = (row: ImportRule, path: string, names: Names): boolean => {
  const matches = (pattern: string): boolean => matchPath(pattern, path, names) !== undefined
  const taken = row.imports.filter((pattern) => pattern.startsWith("!"))
  return (
    row.imports.some((pattern) => !pattern.startsWith("!") && matches(pattern)) &&
    !taken.some((pattern) => matches(pattern.slice(1)))
  )
}

/** What each `:name` of a pattern stood for. */
type Names = { readonly [name: string]: string }

const rowOf = (
  path: string,
  table: ReadonlyArray<ImportRule>
): { readonly row: ImportRule; readonly names: Names } | undefined => {
  for (const row of table) {
    for (const pattern of row.files) {
      const names = matchPath(pattern, path, {})
      if (names !== undefined) return { row, names }
    }
  }
  return undefined
}

const matchPath = (pattern: string, path: string, known: Names): Names | undefined => {
  const source = pattern
    .replace(/[.+?^${}()|[\]\\]/g, "\\$&")
    .replace(/\*\*\/|\*\*|\*|:(\w+)/g, (token, name?: string) => {
      if (token === "**/") return "(?:.*/)?"
      if (token === "**") return ".*"
      if (name === undefined) return "[^/]*"
      return known[name] ?? `(?<${name}>[^/]+)`
    })
  const match = new RegExp(`^${source}$`).exec(path)
  return match === null ? undefined : { ...match.groups }
}

/** The file an import leads to: a relative one, or the source file of an entry point. */
const targetOf = (tree: Tree, from: string, specifier: string): string | undefined => {
  if (specifier.startsWith(".")) return posix.join(posix.dirname(from), specifier)
  for (const [entry, target] of tree.entryPoints) {
    if (entry === specifier) return target
    const [before, after] = entry.split("*")
    if (after === undefined || !specifier.startsWith(before!) || !specifier.endsWith(after))
      continue
    return target.replace("*", specifier.slice(before!.length, specifier.length - after.length))
  }
  return undefined
}

const edges = (
  tree: Tree,
  source: Source,
  wanted: (found: Import) => boolean
): ReadonlyArray<string> =>
  parseSyntax(source)
    .imports.filter(wanted)
    .flatMap(({ specifier }) => {
      const target = targetOf(tree, source.path, specifier)
      return target !== undefined && tree.sources.has(target) ? [target] : []
    })

/** Each cycle of files, once. Imports of types do not count: they are stripped. */
export const findCycles = (tree: Tree): ReadonlyArray<ReadonlyArray<string>> =>
  cyclesOf([...tree.sources.keys()], (path) =>
    edges(tree, tree.sources.get(path)!, ({ typeOnly }) => !typeOnly)
  )

/** Each cycle of folders, as the import table names them, once. Imports of types count. */
export const findFolderCycles = (
  tree: Tree,
  table: ReadonlyArray<ImportRule> = IMPORT_RULES
): ReadonlyArray<ReadonlyArray<string>> => {
  const imported = new Map<string, Set<string>>()
  const folderOf = (path: string): string => rowOf(path, table)?.row.name ?? path
  for (const source of tree.sources.values()) {
    const folder = folderOf(source.path)
    const others = imported.get(folder) ?? new Set()
    imported.set(folder, others)
    for (const path of edges(tree, source, () => true)) others.add(folderOf(path))
    others.delete(folder)
  }
  return cyclesOf([...imported.keys()], (folder) => [...(imported.get(folder) ?? [])])
}

const cyclesOf = (
  all: ReadonlyArray<string>,
  next: (from: string) => ReadonlyArray<string>
): ReadonlyArray<ReadonlyArray<string>> => {
  const cycles: Array<ReadonlyArray<string>> = []
  const done = new Set<string>()
  const way: Array<string> = []
  const enter = (path: string): void => {
    if (way.includes(path)) {
      cycles.push([...way.slice(way.indexOf(path)), path])
      return
    }
    if (done.has(path)) return
    way.push(path)
    for (const other of next(path)) enter(other)
    way.pop()
    done.add(path)
  }
  for (const path of all) enter(path)
  return cycles
}

/** Files that nothing imports or starts on any way from `roots`. */
export const findUnusedFiles = (
  tree: Tree,
  roots: ReadonlyArray<string>
): ReadonlyArray<string> => {
  const reached = new Set<string>()
  const open = [...roots]
  for (let path = open.pop(); path !== undefined; path = open.pop()) {
    const source = tree.sources.get(path)
    if (source === undefined || reached.has(path)) continue
    reached.add(path)
    open.push(...edges(tree, source, () => true))
    open.push(...parseSyntax(source).started.map((file) => posix.join(posix.dirname(path), file)))
  }
  return [...tree.sources.keys()].filter((path) => !reached.has(path))
}
