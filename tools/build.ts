/** Compiles the library into dist. `npm pack` runs this script, and then bundles the commands. */
import { execFileSync } from "node:child_process"
import { cpSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { resolve } from "node:path"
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
cpSync("packages/chart", "dist/chart", { recursive: true })
// Editors read doc comments from the declarations, so the JavaScript does not repeat them.
tsc("-p", "tsconfig.build.json", "--emitDeclarationOnly")
tsc("-p", "tsconfig.build.json", "--declaration", "false", "--removeComments", "--noCheck")

// Users can import only the entry points, so delete the declarations that no entry point needs.
const entryPoints = Object.values(manifest.exports).flatMap((target) =>
  typeof target === "object" && "types" in target ? [target.types] : []
)
const listing = tsc("--ignoreConfig", "--listFilesOnly", "--module", "nodenext", ...entryPoints)
const reachable = new Set(listing.split(/\r?\n/).map((path) => resolve(path)))

for (const path of globSync("dist/**/*.d.ts")) {
  if (!reachable.has(resolve(path))) rmSync(path)
  else {
    // The compiler indents by four spaces, and the sources by two, which makes the package smaller.
    const text = readFileSync(path, "utf8").replaceAll(/^( {4})+/gm, (it) =>
      it.slice(it.length / 2)
    )
    // The compiler spells out this default type argument, which TypeScript 5.6 rejects.
    writeFileSync(path, text.replaceAll("Uint8Array<ArrayBufferLike>", "Uint8Array"))
  }
}
