/**
 * Builds the package `quorate-replicated`, which bundles its whole runtime. `npm pack` runs this
 * script. With a directory as its argument, the script writes a complete copy of the package there.
 * See docs/decisions/0078-self-contained-package.md.
 */
import { execFileSync } from "node:child_process"
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { isBuiltin } from "node:module"
import { tmpdir } from "node:os"
import { dirname, join, resolve } from "node:path"
import { build, type Plugin } from "rolldown"
import { makeCliOptions, makePublishOptions } from "../../../tools/lib/bundle.ts"
import { pruneDeclarations } from "./declarations.ts"

const ROOT = join(import.meta.dirname, "../../..")
const SOURCE = join(ROOT, "packages/quorate-replicated")
const ENTRY_POINTS = ["index", "testing"]

const target = resolve(process.argv[2] ?? SOURCE)
const dist = join(target, "dist")

/**
 * Keeps the bundle independent of its location and its module format, so that an application can
 * bundle it again. An ES module has no `require`, with which to load Node.js's own modules.
 */
const PORTABLE: Plugin = {
  name: "portable",
  renderChunk: (code, { fileName }) => {
    const portable = code.replace(/\brequire\("([^"]+)"\)/g, (call, name) =>
      isBuiltin(name) ? `process.getBuiltinModule("${name}")` : call
    )
    const found = /.*(\brequire\((?!"\.\/)|\bimport\(|\b__(file|dir)name\b).*/.exec(portable)
    if (found !== null) throw new Error(`${fileName} cannot be bundled again: ${found[0]}`)
    return portable
  }
}

const bundleLibrary = () => {
  const input = ENTRY_POINTS.map((name) => [name, join(SOURCE, `src/${name}.ts`)])
  const options = makePublishOptions(Object.fromEntries(input), dist)
  return build({ ...options, cwd: ROOT, plugins: [PORTABLE, ...options.plugins] })
}

const write = (path: string, text: string): void => {
  mkdirSync(dirname(join(dist, path)), { recursive: true })
  writeFileSync(join(dist, path), text)
}

const writeDeclarations = (emitted: string): void => {
  const tsc = join(ROOT, "node_modules/typescript/bin/tsc")
  const args = [tsc, "-p", join(SOURCE, "tsconfig.build.json"), "--outDir", emitted]
  execFileSync(process.execPath, args, { stdio: "inherit" })
  const entryPoints = ENTRY_POINTS.map((name) => `packages/quorate-replicated/src/${name}.d.ts`)
  const files = pruneDeclarations(entryPoints, (path) => readFileSync(join(emitted, path), "utf8"))
  for (const [path, text] of files) {
    const commonJs = text
      .replace(/((?:from |import\()"\.[^"]+)\.[jt]s"/g, '$1.cjs"')
      // The examples in doc comments must import from the package that the reader has installed.
      .replaceAll('from "quorate/replicated', 'from "quorate-replicated')
      // The compiler spells out this default type argument, which TypeScript 5.6 rejects.
      .replaceAll("Uint8Array<ArrayBufferLike>", "Uint8Array")
    write(join("types", path.replace(/ts$/, "cts")), commonJs)
  }
  for (const name of ENTRY_POINTS)
    write(`${name}.d.cts`, `export * from "./types/packages/quorate-replicated/src/${name}.cjs";\n`)
}

rmSync(dist, { recursive: true, force: true })
if (target !== SOURCE)
  for (const name of ["package.json", "README.md", "LICENSE"])
    cpSync(join(SOURCE, name), join(target, name))
await bundleLibrary()
await build(
  makeCliOptions({ "quorate-replicated": join(SOURCE, "src/cli/main.ts") }, join(dist, "bin"))
)
const emitted = mkdtempSync(join(tmpdir(), "quorate-declarations-"))
try {
  writeDeclarations(emitted)
} finally {
  rmSync(emitted, { recursive: true })
}
