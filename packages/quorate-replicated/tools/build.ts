/**
 * Builds the package, which bundles its whole runtime. `npm pack` runs this script.
 * See docs/decisions/0078-self-contained-package.md.
 */
import { cpSync, rmSync } from "node:fs"
import { isBuiltin } from "node:module"
import { join } from "node:path"
import { build, type Plugin } from "rolldown"
import { makeCliOptions, makePublishOptions } from "../../../tools/lib/bundle.ts"
import { ENTRY_POINTS, PACKAGE, writeDeclarations } from "./writeDeclarations.ts"

const DIST = join(PACKAGE, "dist")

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

const COMMON_OPTIONS = {
  cwd: join(PACKAGE, "../.."),
  // `quorate` has no side effects, so its entry points contribute only the modules that are used.
  treeshake: { moduleSideEffects: (id: string) => id.startsWith(PACKAGE) }
}

rmSync(DIST, { recursive: true, force: true })
cpSync(join(PACKAGE, "../../deploy/chart"), join(DIST, "chart"), { recursive: true })
const input = ENTRY_POINTS.map((name) => [name, join(PACKAGE, `src/${name}.ts`)])
const library = makePublishOptions(Object.fromEntries(input), DIST)
await build({ ...library, ...COMMON_OPTIONS, plugins: [PORTABLE, ...library.plugins] })
const program = { "quorate-replicated": join(PACKAGE, "src/cli/main.ts") }
await build({ ...makeCliOptions(program, join(DIST, "bin")), ...COMMON_OPTIONS })
writeDeclarations(DIST)
