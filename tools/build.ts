/** Bundles the library into dist. `npm pack` runs this script, and then bundles the commands. */
import { execFileSync } from "node:child_process"
import { cpSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { relative, resolve } from "node:path"
import { build } from "rolldown"
import manifest from "../package.json" with { type: "json" }

const tsc = (...args: ReadonlyArray<string>): string => {
  try {
    return execFileSync("tsc", args, { encoding: "utf8" })
  } catch (error) {
    // The compiler writes its diagnostics to standard output.
    process.stderr.write((error as { readonly stdout?: string }).stdout ?? `${error}\n`)
    return process.exit(1)
  }
}

rmSync("dist", { recursive: true, force: true })
cpSync("deploy/chart", "dist/chart", { recursive: true })
// `npm run typecheck` checks this configuration.
tsc("-p", "tsconfig.build.json", "--emitDeclarationOnly", "--noCheck")

const published = Object.values(manifest.exports).filter((it) => typeof it === "object")
const indexes = published.map((target) => resolve(target["quorate-source"]))
/** Each namespace stays a module. Bundled, it would be an object that cannot be tree-shaken. */
const namespaces = indexes.flatMap((index) =>
  Array.from(readFileSync(index, "utf8").matchAll(/^export \* as \w+ from "(.+)"/gm), ([, path]) =>
    resolve(index, "..", path!)
  )
)
/** A worker thread or `quorate bench` loads these modules by their paths. */
const programs = [
  "src/bls/worker.ts",
  "bench/harness/host/main.ts",
  "bench/harness/host/simulate.ts"
]
const modules = [...indexes, ...namespaces, ...programs]

// Node.js takes longer to find and link hundreds of modules than to run them.
await build({
  input: Object.fromEntries(modules.map((path) => [relative(".", path).slice(0, -3), path])),
  platform: "neutral",
  resolve: { conditionNames: ["quorate-source"] },
  plugins: [
    {
      name: "externals",
      resolveId: (id, importer) => {
        if (importer === undefined) return undefined
        if (!id.startsWith(".")) return false
        const isNamespace =
          indexes.includes(importer) && namespaces.includes(resolve(importer, "..", id))
        return isNamespace ? { id: id.replace(/ts$/, "js"), external: true } : undefined
      }
    }
  ],
  makeAbsoluteExternalsRelative: false,
  // These comments would name source files, which the package does not contain.
  experimental: { attachDebugInfo: "none" },
  // Editors read doc comments from the declarations, so the JavaScript does not repeat them.
  output: { dir: "dist", chunkFileNames: "chunks/[name].js", comments: { jsdoc: false } }
})

// Users can import only the entry points, so delete the declarations that no entry point needs.
const entryPoints = published.map(({ types }) => types)
const listing = tsc("--ignoreConfig", "--listFilesOnly", "--module", "nodenext", ...entryPoints)
const reachable = new Set(listing.split(/\r?\n/).map((path) => resolve(path)))

const CLASS = /^(?:export )?declare (?:abstract )?class .*?^}/gms
const PRIVATE_MEMBER =
  /^(?: *\/\*\*(?:(?!\*\/).)*\*\/\n)? *private (?!static|constructor)[^\n]*\n/gms

/** Matches the `@generated` lines of protoc-gen-es, which only enlarge the package. */
const GENERATED_TAG = /^(?: *\*\n)? *\* @generated .*\n/gm

/** Matches a module's own comment. Editors show it only for a module that users can import. */
const MODULE_COMMENT = /^\/\*\*(?:(?!\*\/).)*\*\/\n(?=import )/s
/** Matches a reference that exposes all of a module's exports. */
const WHOLE_MODULE = /(?:\*(?: as \w+)? from |typeof import\()"(\..+?)\.ts"/g

/** Users cannot access private members. One suffices to keep a class from matching other types. */
const omitPrivateMembers = (declaration: string): string => {
  let count = 0
  return declaration.replaceAll(PRIVATE_MEMBER, (member) =>
    count++ === 0 ? member.slice(member.search(/^ *private /m)) : ""
  )
}

/** Matches the declaration of a constant or a function, with its comment. */
const CONSTANT =
  /^(?:\/\*\*(?:(?!\*\/).)*\*\/\n)?export declare const (\w+)[^\n]*\n(?:[ })\]][^\n]*\n)*/gms

for (const path of globSync("dist/**/*.d.ts")) if (!reachable.has(resolve(path))) rmSync(path)
const declarations = globSync("dist/**/*.d.ts").map((path) => ({
  path,
  text: readFileSync(path, "utf8")
}))
const importable = new Set([
  ...entryPoints.map((path) => resolve(path)),
  ...declarations.flatMap(({ path, text }) =>
    Array.from(text.matchAll(WHOLE_MODULE), ([, module]) => resolve(path, "..", `${module}.d.ts`))
  )
])
const words = declarations.flatMap(({ text }) => text.match(/\w+/g) ?? [])
const mentions = Map.groupBy(words, (word) => word)

/** Users can reach an internal module's constant only if another declaration mentions it. */
const omitInternals = (text: string): string =>
  text
    .replace(MODULE_COMMENT, "")
    .replaceAll(CONSTANT, (all, name) => (mentions.get(name)!.length > 1 ? all : ""))

const INTERNAL_LAYERS = /^dist.src.(?:server|link)\b/
const MEMBER_COMMENT = /^ *\/\*\*(?:(?!\*\/).)*\*\/\n/gms
const publicWords = new Set(
  declarations.flatMap(({ path, text }) =>
    importable.has(resolve(path)) ? (text.match(/\w+/g) ?? []) : []
  )
)

/** Users never hold an object of the server or the links, so no editor shows its comments. */
const omitMemberComments = (declaration: string): string =>
  publicWords.has(/class (\w+)/.exec(declaration)![1]!)
    ? declaration
    : declaration.replaceAll(MEMBER_COMMENT, "")

for (const { path, text: compiled } of declarations) {
  // The compiler indents by four spaces, and the sources by two, which makes the package smaller.
  const text = (importable.has(resolve(path)) ? compiled : omitInternals(compiled))
    .replaceAll(/^( {4})+/gm, (it) => it.slice(it.length / 2))
    .replaceAll(CLASS, omitPrivateMembers)
    .replaceAll(CLASS, (it) => (INTERNAL_LAYERS.test(path) ? omitMemberComments(it) : it))
    .replaceAll(GENERATED_TAG, "")
  // The compiler spells out this default type argument, which TypeScript 5.6 rejects.
  writeFileSync(path, text.replaceAll("Uint8Array<ArrayBufferLike>", "Uint8Array"))
}
