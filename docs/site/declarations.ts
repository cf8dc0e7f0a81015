/** Collects the type declarations for the playground's editor. */
import { readFileSync } from "node:fs"
import { join, relative } from "node:path"
import ts from "typescript"
import { PACKAGE, ROOT } from "./folders.ts"
import type { Declarations } from "./playground/editor.ts"

const ENTRY_POINTS = [
  "quorate",
  "quorate/blocks",
  "quorate/consensus",
  "quorate/testing",
  "quorate/gen/quorate/v1/application_pb.js",
  "quorate/gen/quorate/v1/call_pb.js",
  "quorate/gen/quorate/v1/options_pb.js",
  "quorate/gen/quorate/v1/proof_pb.js",
  "@bufbuild/protobuf/codegenv2",
  "@bufbuild/protobuf/wkt"
]
/** The playground replaces these packages with small shims. */
const SHIMS = { effect: "effect.ts", "@effect/vitest": "vitest.ts" }

const RESOLUTION = {
  module: ts.ModuleKind.ESNext,
  moduleResolution: ts.ModuleResolutionKind.Bundler
}
const toEditorUri = (path: string): string => `file:///types/${relative(ROOT, path)}`

export const collectDeclarations = (): Declarations => {
  const files: Record<string, string> = {}
  const paths: Record<string, Array<string>> = {}

  const add = (path: string): void => {
    if (toEditorUri(path) in files) return
    const text = readFileSync(path, "utf8")
    // Comments make up about 90% of Effect's declaration files.
    files[toEditorUri(path)] = path.includes("node_modules") ? stripComments(text) : text
    for (const name of listImports(files[toEditorUri(path)]!)) follow(name, path)
  }
  const follow = (name: string, importer: string): void => {
    const { resolvedModule } = ts.resolveModuleName(name, importer, RESOLUTION, ts.sys)
    if (resolvedModule === undefined) throw new Error(`${importer}: ${name} has no types`)
    if (!name.startsWith(".")) paths[name] = [toEditorUri(resolvedModule.resolvedFileName)]
    add(resolvedModule.resolvedFileName)
  }

  for (const name of ENTRY_POINTS) follow(name, join(PACKAGE, "index.ts"))
  for (const [name, file] of Object.entries(SHIMS)) {
    const path = join(ROOT, "docs/site/playground/worker", file)
    paths[name] = [toEditorUri(path)]
    add(path)
  }
  return { files, paths }
}

/** `preProcessFile` overlooks `export * as X from`, which would leave `X` typed as `any`. */
const listImports = (text: string): ReadonlyArray<string> =>
  ts
    .preProcessFile(text.replace(/\* as \w+ from/g, "{} from"))
    .importedFiles.map(({ fileName }) => fileName)

const stripComments = (text: string): string =>
  ts
    .createPrinter({ removeComments: true })
    .printFile(ts.createSourceFile("any.d.ts", text, ts.ScriptTarget.Latest))
