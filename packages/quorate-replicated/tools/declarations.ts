/**
 * Reduces the compiler's declaration files to the declarations that some entry points reach.
 *
 * A public type often shares its file with internal functions whose types mention Effect, so
 * keeping whole files would make the published types depend on Effect.
 */
import { posix } from "node:path"
import { parseSync } from "rolldown/utils"

type Statement = ReturnType<typeof parseSync>["program"]["body"][number]

/** A statement, or one specifier of an import or export statement. */
interface Item {
  /** The name by which other items in the same file refer to this item. */
  readonly local?: string | undefined
  /** The name by which other files refer to this item, or `*` for `export *`. */
  readonly exported?: string | undefined
  readonly text: string
  readonly references: ReadonlyArray<Reference>
}
/** A name in the same file or, with `from`, an export of another module. `*` means all exports. */
interface Reference {
  readonly name: string
  readonly from?: string | undefined
}

/** The properties of syntax nodes in which an identifier refers to a declaration. */
const REFERRING_KEYS = ["typeName", "exprName", "superClass", "expression"]

const getRootName = (node: any): string | undefined =>
  node && (node.name ?? getRootName(node.left ?? node.object))

const listReferences = (node: any): ReadonlyArray<Reference> => {
  if (typeof node !== "object" || node === null) return []
  const nested = Object.values(node).flatMap(listReferences)
  if (node.type === "TSImportType")
    return [{ name: getRootName(node.qualifier) ?? "*", from: node.source.value }, ...nested]
  const keys = node.computed ? [...REFERRING_KEYS, "key"] : REFERRING_KEYS
  return [
    ...keys.flatMap((key) => getRootName(node[key]) ?? []).map((name) => ({ name })),
    ...nested
  ]
}

/** @param text the statement's source text, including its doc comment */
const listItems = (statement: Statement, text: string): ReadonlyArray<Item> => {
  const { declaration, specifiers, source, importKind, exportKind } = statement as any
  const from: string | undefined = source?.value
  if (statement.type === "ExportAllDeclaration") {
    const exported = getRootName(statement.exported) ?? "*"
    return [{ exported, text, references: [{ name: "*", from }] }]
  }
  if (specifiers === undefined || declaration) {
    const declared = declaration ?? statement
    const local = getRootName((declared.declarations?.[0] ?? declared).id)
    const exported = declaration ? local : undefined
    return [{ local, exported, text, references: listReferences(declared) }]
  }
  const suffix = from === undefined ? ";" : ` from "${from}";`
  return specifiers.map((it: any): Item => {
    const type = [importKind, exportKind, it.importKind, it.exportKind].includes("type")
    const name: string = it.exported ? it.local.name : (it.imported?.name ?? "*")
    const alias: string = (it.exported ?? it.local).name
    const clause = name === "*" ? `* as ${alias}` : `{ ${name} as ${alias} }`
    return {
      [it.exported ? "exported" : "local"]: alias,
      text: `${it.exported ? "export" : "import"} ${type ? "type " : ""}${clause}${suffix}`,
      references: [{ name, from }]
    }
  })
}

const parseItems = (path: string, text: string): ReadonlyArray<Item> => {
  const { body } = parseSync(path, text).program
  return body.flatMap((statement, i) =>
    listItems(statement, text.slice(body[i - 1]?.end ?? 0, statement.end).trim())
  )
}

/**
 * Returns the reduced text of every declaration file that is still needed, by its path.
 * @throws Error if a reachable declaration refers to a package
 */
export const pruneDeclarations = (
  entryPoints: ReadonlyArray<string>,
  read: (path: string) => string
): ReadonlyMap<string, string> => {
  const files = new Map<string, ReadonlyArray<Item>>()
  const kept = new Set<Item>()

  const keep = (path: string, { name, from }: Reference, trail: ReadonlyArray<string>): void => {
    if (from?.startsWith("node:")) return
    if (from?.startsWith(".") === false)
      throw new Error(`a public type depends on the package "${from}": ${trail.join(" -> ")}`)
    if (from !== undefined) path = posix.join(path, "..", from).replace(/(\.d)?\.[jt]s$/, ".d.ts")
    if (!files.has(path)) files.set(path, parseItems(path, read(path)))
    for (const item of files.get(path)!) {
      const { local, exported, references } = item
      const isNeeded =
        from === undefined
          ? local === name
          : exported !== undefined && (name === "*" || exported === "*" || exported === name)
      if (!isNeeded || kept.has(item)) continue
      kept.add(item)
      for (const next of references) keep(path, next, [...new Set([...trail, local ?? path])])
    }
  }
  for (const path of entryPoints) keep("root", { name: "*", from: `./${path}` }, [])

  return new Map(
    Array.from(files, ([path, items]) => {
      const texts = items.filter((item) => kept.has(item)).map(({ text }) => text)
      // Without an export list, a declaration file exports all of its declarations.
      return [path, [...texts, "export {};\n"].join("\n")]
    })
  )
}
