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
const importable = new Set(
  [...indexes, ...namespaces].map((path) => resolve("dist", relative(".", path).slice(0, -3)))
)

/** Users cannot access private members. One suffices to keep a class from matching other types. */
const omitPrivateMembers = (declaration: string): string => {
  let count = 0
  return declaration.replaceAll(PRIVATE_MEMBER, (member) =>
    count++ === 0 ? member.slice(member.search(/^ *private /m)) : ""
  )
}

for (const path of globSync("dist/**/*.d.ts")) {
  if (!reachable.has(resolve(path))) rmSync(path)
  else {
    // The compiler indents by four spaces, and the sources by two, which makes the package smaller.
    const isImportable = importable.has(resolve(path.slice(0, -".d.ts".length)))
    const text = readFileSync(path, "utf8")
      .replace(MODULE_COMMENT, (comment) => (isImportable ? comment : ""))
      .replaceAll(/^( {4})+/gm, (it) => it.slice(it.length / 2))
      .replaceAll(CLASS, omitPrivateMembers)
      .replaceAll(GENERATED_TAG, "")
    // The compiler spells out this default type argument, which TypeScript 5.6 rejects.
    writeFileSync(path, text.replaceAll("Uint8Array<ArrayBufferLike>", "Uint8Array"))
  }
}
