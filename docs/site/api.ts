/** Writes the reference of all exports from their comments. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { Application, OptionDefaults, type TypeDocOptions } from "typedoc"
import type { PluginOptions } from "typedoc-plugin-markdown"
import manifest from "../../package.json" with { type: "json" }
import { PACKAGE, PAGES } from "./folders.ts"

/** Lets the page of an entry point have the name by which programs import it. */
const addModuleName = (entry: string, types: string): string => {
  const path = join(PACKAGE, types)
  const name = `quorate${entry.slice(1)}`.replace(/\.js$/, "")
  writeFileSync(path, `/** @module ${name} */\n${readFileSync(path, "utf8")}`)
  return path
}

export const writeApi = async (): Promise<void> => {
  const entryPoints = Object.entries(manifest.exports).flatMap(([entry, target]) =>
    typeof target === "string" ? [] : [addModuleName(entry, target.types)]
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
    // Otherwise each error has all members of Error and of Effect.
    excludeExternals: true,
    groupOrder: ["Namespaces", "Functions", "Variables", "Classes", "*"],
    hidePageHeader: true,
    // TypeDoc and VitePress number equal headings in different ways.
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
