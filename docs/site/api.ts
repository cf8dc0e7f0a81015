/** Generates the API reference from the doc comments in the package's type declarations. */
import { globSync, readFileSync, writeFileSync } from "node:fs"
import { basename, join } from "node:path"
import { Application, OptionDefaults, PageEvent, type TypeDocOptions } from "typedoc"
import type { PluginOptions } from "typedoc-plugin-markdown"
import ts from "typescript"
import manifest from "../../package.json" with { type: "json" }
import { PACKAGE, PAGES, readRepoFile } from "./folders.ts"

/**
 * Names an entry point's page after its import path, and gives it the introduction from the top of
 * its source file. Returns the path of the declaration file.
 */
const addModuleComment = (specifier: string, types: string, source: string): string => {
  const path = join(PACKAGE, types)
  const name = specifier.replace(/\.js$/, "")
  const introduction =
    /^\/\*\*([\s\S]*?)@packageDocumentation/.exec(readRepoFile(source))?.[1] ??
    `\n * The generated Protobuf types of \`${basename(name, "_pb")}.proto\`.\n * `
  writeFileSync(path, `/**${introduction}@module ${name}\n */\n${readFileSync(path, "utf8")}`)
  return path
}

/** Returns the signatures of a function type, or of an object type that only has overloads. */
const listSignatures = (type: ts.TypeNode | undefined): ReadonlyArray<ts.SignatureDeclaration> => {
  if (type === undefined) return []
  if (ts.isFunctionTypeNode(type)) return [type]
  if (!ts.isTypeLiteralNode(type)) return []
  return type.members.every(ts.isCallSignatureDeclaration) ? type.members : []
}

/**
 * Rewrites each `const f: (a: A) => R` in a declaration file as `function f(a: A): R`, once per
 * overload, because TypeDoc would list the constant as a variable.
 */
const declareFunctions = (path: string): void => {
  const file = ts.createSourceFile(path, readFileSync(path, "utf8"), ts.ScriptTarget.Latest, true)
  let { text } = file
  // Edit from the end of the file, so that earlier offsets stay valid.
  for (const statement of file.statements.filter(ts.isVariableStatement).toReversed()) {
    const [{ name, type } = {}, ...others] = statement.declarationList.declarations
    const modifiers = text.slice(statement.getStart(), statement.declarationList.getStart())
    const overloads = listSignatures(type).map((signature) => {
      const head = text.slice(signature.getStart(), signature.type!.pos).replace(/\s*=>$/, ":")
      return `${modifiers}function ${name!.getText()}${head}${signature.type!.getFullText()};`
    })
    if (overloads.length === 0 || others.length > 0) continue
    text = text.slice(0, statement.getStart()) + overloads.join("\n") + text.slice(statement.end)
  }
  writeFileSync(path, text)
}

/** A section whose table only repeats the type parameter names from the signature above it. */
const EMPTY_TABLE =
  /^#+ Type Parameters\n\n\| Type Parameter \|\n\| -+ \|\n(\| [^`\n]*`\w+` \|\n)+$\n?/gm

export const writeApi = async (): Promise<void> => {
  for (const path of globSync(join(PACKAGE, "**/*.d.ts"))) declareFunctions(path)
  const entryPoints = Object.entries(manifest.exports).flatMap(([entry, target]) =>
    typeof target === "string"
      ? []
      : [addModuleComment(manifest.name + entry.slice(1), target.types, target["quorate-source"])]
  )
  const tsconfig = join(PACKAGE, "tsconfig.json")
  const compilerOptions = { module: "nodenext", strict: true, skipLibCheck: true, types: ["node"] }
  writeFileSync(tsconfig, JSON.stringify({ compilerOptions, files: entryPoints }))
  const options: TypeDocOptions & PluginOptions = {
    name: "API",
    entryPoints,
    tsconfig,
    plugin: ["typedoc-plugin-markdown"],
    out: join(PAGES, "reference/api"),
    router: "module",
    entryFileName: "index.md",
    readme: "none",
    logLevel: "Error",
    blockTags: [...OptionDefaults.blockTags, "@source", "@generated"],
    excludeTags: ["@generated"],
    skipErrorChecking: true,
    disableSources: true,
    excludePrivate: true,
    // Otherwise each error class lists every member that it inherits from Error and from Effect.
    excludeExternals: true,
    groupOrder: ["Namespaces", "Functions", "Variables", "Classes", "*"],
    hidePageHeader: true,
    // TypeDoc and VitePress disambiguate duplicate headings differently.
    useHTMLAnchors: true,
    anchorPrefix: "api-",
    useCodeBlocks: true,
    useHTMLEncodedBrackets: true,
    sanitizeComments: true,
    parametersFormat: "table",
    propertiesFormat: "table",
    enumMembersFormat: "table",
    typeDeclarationFormat: "table"
  }
  const application = await Application.bootstrapWithPlugins(options)
  const project = await application.convert()
  if (project === undefined) throw new Error("TypeDoc could not read the declarations")
  application.renderer.on(PageEvent.END, (page) => {
    page.contents = page.contents?.replace(EMPTY_TABLE, "") ?? ""
  })
  await application.generateOutputs(project)
}
