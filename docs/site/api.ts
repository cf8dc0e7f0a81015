/** Generates the API reference from the doc comments in the packages' type declarations. */
import { globSync, readFileSync, writeFileSync } from "node:fs"
import { basename, join } from "node:path"
import { Application, OptionDefaults, type TypeDocOptions } from "typedoc"
import type { PluginOptions } from "typedoc-plugin-markdown"
import ts from "typescript"
import manifest from "../../package.json" with { type: "json" }
import service from "../../packages/quorate-replicated/package.json" with { type: "json" }
import { writeDeclarations } from "../../packages/quorate-replicated/tools/writeDeclarations.ts"
import { PACKAGE, PAGES, readRepoFile } from "./folders.ts"

const SERVICE = "packages/quorate-replicated"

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

/**
 * Rewrites each `const f: (a: A) => R` in a declaration file as `function f(a: A): R`, because
 * TypeDoc would list the constant as a variable.
 */
const declareFunctions = (path: string): void => {
  const file = ts.createSourceFile(path, readFileSync(path, "utf8"), ts.ScriptTarget.Latest, true)
  let { text } = file
  // Edit from the end of the file, so that earlier offsets stay valid.
  for (const { declarationList } of file.statements.filter(ts.isVariableStatement).toReversed()) {
    const [{ name, type } = {}, ...others] = declarationList.declarations
    if (type === undefined || !ts.isFunctionTypeNode(type) || others.length > 0) continue
    const parameters = text.slice(type.getStart(), type.type.pos).replace(/\s*=>$/, "")
    const head = `function ${name!.getText()}${parameters}:`
    text = text.slice(0, declarationList.getStart()) + head + text.slice(type.type.pos)
  }
  writeFileSync(path, text)
}

export const writeApi = async (): Promise<void> => {
  writeDeclarations(join(PACKAGE, SERVICE, "dist"))
  for (const path of globSync(join(PACKAGE, "**/*.d.{ts,cts}"))) declareFunctions(path)
  const entryPoints = Object.entries({ ".": manifest, [SERVICE]: service }).flatMap(
    ([folder, { name, exports }]) =>
      Object.entries(exports).flatMap(([entry, target]) => {
        if (typeof target === "string" || !("types" in target)) return []
        const source = join(folder, target["quorate-source"])
        return [addModuleComment(name + entry.slice(1), join(folder, target.types), source)]
      })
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
  await application.generateOutputs(project)
}
