/** Compiles the library into dist. `npm pack` runs this script, and then bundles the commands. */
import { execFileSync } from "node:child_process"
import { cpSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { resolve } from "node:path"
import { parseSync, Visitor } from "rolldown/utils"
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

/** Replaces the compiler's four spaces with tabs, except where they are part of a string. */
const indentWithTabs = (path: string, text: string): string => {
  const strings: Array<{ readonly start: number; readonly end: number }> = []
  const addString = (node: (typeof strings)[number]) => void strings.push(node)
  const { program } = parseSync(path, text)
  new Visitor({ TemplateElement: addString, Literal: addString }).visit(program)
  return text.replaceAll(/^(?: {4})+/gm, (spaces, at: number) =>
    strings.some(({ start, end }) => start <= at && at < end)
      ? spaces
      : "\t".repeat(spaces.length / 4)
  )
}

rmSync("dist", { recursive: true, force: true })
cpSync("packages/chart", "dist/chart", { recursive: true })
// Editors read doc comments from the declarations, so the JavaScript does not repeat them.
tsc("-p", "tsconfig.build.json", "--emitDeclarationOnly")
tsc("-p", "tsconfig.build.json", "--declaration", "false", "--removeComments", "--noCheck")
// Indentation is 15% of the compiler's output. Tabs keep the code readable in a quarter of that.
for (const path of globSync("dist/**/*.js"))
  writeFileSync(path, indentWithTabs(path, readFileSync(path, "utf8")))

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
