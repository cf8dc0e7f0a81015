/** Lists the names that the entry points export, by following their `export` statements. */
import { posix } from "node:path"
import { parseSync } from "rolldown/utils"
import type { Source } from "./sources.ts"

type Statement = ReturnType<typeof parseSync>["program"]["body"][number]
type ModuleName = { readonly name: string } | { readonly value: string }

/** An exported name, such as `Quorum.first`. A value and a type can share a name. */
export interface Export {
  readonly name: string
  readonly kind: string
  /** The doc comment of the declaration, or of the `export * as` statement for a namespace. */
  readonly doc: string | undefined
}

const KINDS: { readonly [nodeType: string]: string } = {
  ClassDeclaration: "class",
  FunctionDeclaration: "function",
  TSDeclareFunction: "function",
  TSInterfaceDeclaration: "interface",
  TSTypeAliasDeclaration: "type"
}

const getText = (node: ModuleName): string => ("name" in node ? node.name : node.value)

/** A type-only export of a class or constant has no value. */
const toType = (it: Export): Export => (it.kind === "interface" ? it : { ...it, kind: "type" })

const listDeclarations = (statement: Statement, doc: string | undefined): ReadonlyArray<Export> => {
  if (statement.type === "VariableDeclaration")
    return statement.declarations.map(({ id, init }) => {
      if (id.type !== "Identifier") throw new Error("unsupported export: destructuring")
      return { name: id.name, kind: init?.type.includes("Function") ? "function" : "const", doc }
    })
  const kind = KINDS[statement.type]
  if (kind === undefined || !("id" in statement) || statement.id?.type !== "Identifier")
    throw new Error(`unsupported export: ${statement.type}`)
  return [{ name: statement.id.name, kind, doc }]
}

/** Returns the exports of each entry point. An overloaded function appears once per signature. */
export const listPublicExports = (
  entryPoints: ReadonlyMap<string, string>,
  read: (path: string) => Source
): ReadonlyMap<string, ReadonlyArray<Export>> => {
  const modules = new Map<string, ReadonlyArray<Export>>()

  const listExports = (path: string): ReadonlyArray<Export> => {
    const known = modules.get(path)
    if (known !== undefined) return known
    const { text } = read(path)
    const { program, comments } = parseSync(path, text)
    const { body } = program
    const getDoc = ({ start }: Statement): string | undefined => {
      const doc = comments.findLast(({ value, end }) => end <= start && value.startsWith("*"))
      // Line comments, such as lint suppressions, may separate a doc comment from its statement.
      const isAttached = doc !== undefined && /^(\s|\/\/.*\n)*$/.test(text.slice(doc.end, start))
      return isAttached ? doc.value : undefined
    }
    const listExportsOf = (specifier: string) =>
      listExports(entryPoints.get(specifier) ?? posix.join(posix.dirname(path), specifier))

    /** Resolves `export { name }`, where this module imports or declares the name. */
    const resolveLocal = (name: string): ReadonlyArray<Export> =>
      body.flatMap((statement) => {
        if (statement.type === "ImportDeclaration")
          return statement.specifiers.flatMap((it) =>
            it.type === "ImportSpecifier" && it.local.name === name
              ? select(listExportsOf(statement.source.value), getText(it.imported), name)
              : []
          )
        const isDeclaration = statement.type in KINDS || statement.type === "VariableDeclaration"
        if (!isDeclaration) return []
        return select(listDeclarations(statement, getDoc(statement)), name, name)
      })

    /** The module's own exports, which hide those of the same name from `export *`. */
    const declared = new Set(
      body.flatMap((it) =>
        it.type === "ExportNamedDeclaration" && it.declaration !== null
          ? listDeclarations(it.declaration, undefined).map(({ name }) => name)
          : []
      )
    )
    const exports = body.flatMap((statement): ReadonlyArray<Export> => {
      const doc = getDoc(statement)
      if (statement.type === "ExportAllDeclaration") {
        const all = listExportsOf(statement.source.value)
        const members = statement.exportKind === "type" ? all.map(toType) : all
        if (statement.exported === null) return members.filter(({ name }) => !declared.has(name))
        const name = getText(statement.exported)
        const qualified = members.map((it) => ({ ...it, name: `${name}.${it.name}` }))
        return [{ name, kind: "namespace", doc }, ...qualified]
      }
      if (statement.type === "ExportDefaultDeclaration")
        return [{ name: "default", kind: "const", doc }]
      if (statement.type !== "ExportNamedDeclaration") return []
      if (statement.declaration !== null) return listDeclarations(statement.declaration, doc)
      return statement.specifiers.flatMap(({ local, exported, exportKind }) => {
        const { source } = statement
        const all = source === null ? resolveLocal(getText(local)) : listExportsOf(source.value)
        const found = select(all, getText(local), getText(exported))
        if (found.length === 0) throw new Error(`${path}: cannot resolve ${getText(local)}`)
        if (statement.exportKind !== "type" && exportKind !== "type") return found
        return found.map(toType)
      })
    })
    modules.set(path, exports)
    return exports
  }

  return new Map([...entryPoints].map(([entry, path]) => [entry, listExports(path)]))
}

/** Returns one line per export of each entry point: the entry point, the name and its kind. */
export const formatApiReport = (
  entryPoints: ReadonlyMap<string, string>,
  read: (path: string) => Source
): string => {
  const sections = [...listPublicExports(entryPoints, read)].map(([entry, exports]) => {
    const lines = exports.map(({ name, kind }) => `${entry} ${name} ${kind}\n`)
    return [...new Set(lines)].toSorted().join("")
  })
  return sections.join("\n")
}

/** Returns the exports called `name`, including the members of a namespace, renamed to `alias`. */
const select = (all: ReadonlyArray<Export>, name: string, alias: string): ReadonlyArray<Export> =>
  all
    .filter((it) => it.name.split(".")[0] === name)
    .map((it) => ({ ...it, name: alias + it.name.slice(name.length) }))
