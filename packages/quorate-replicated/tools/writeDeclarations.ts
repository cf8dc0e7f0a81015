/** Writes the package's self-contained type declarations, for its build and for the website. */
import { execFileSync } from "node:child_process"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, posix } from "node:path"
import quorate from "../../../package.json" with { type: "json" }
import { pruneDeclarations } from "./declarations.ts"

export const PACKAGE = join(import.meta.dirname, "..")
export const ENTRY_POINTS = ["index", "testing"]

/** The compiler's output mirrors the repository, in which the package's sources are here. */
const SOURCES = "packages/quorate-replicated/src"

/** Replaces each import of `quorate` by a relative path, because the package embeds those types. */
const embedQuorate = (path: string, text: string): string =>
  text.replace(/(?<=^(?:im|ex)port .* from |import\()"quorate(\/[^"]+)?"/gm, (_, subpath = "") => {
    const source = quorate.exports[`.${subpath}` as "."]["quorate-source"]
    return `"${posix.relative(posix.dirname(path), source)}"`
  })

const compile = (): ReadonlyMap<string, string> => {
  const emitted = mkdtempSync(join(tmpdir(), "quorate-declarations-"))
  try {
    const tsc = join(PACKAGE, "../../node_modules/typescript/bin/tsc")
    const args = [tsc, "-p", join(PACKAGE, "tsconfig.build.json"), "--outDir", emitted]
    execFileSync(process.execPath, args, { stdio: "inherit" })
    return pruneDeclarations(
      ENTRY_POINTS.map((name) => `${SOURCES}/${name}.d.ts`),
      (path) => embedQuorate(path, readFileSync(join(emitted, path), "utf8"))
    )
  } finally {
    rmSync(emitted, { recursive: true })
  }
}

export const writeDeclarations = (dist: string): void => {
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(dist, path)), { recursive: true })
    writeFileSync(join(dist, path), text)
  }
  for (const [path, text] of compile()) {
    const commonJs = text
      .replace(/((?:from |import\()"\.[^"]+)\.[jt]s"/g, '$1.cjs"')
      // The examples in doc comments must import from the package that the reader has installed.
      .replaceAll('from "quorate"', 'from "quorate-replicated"')
      // The compiler spells out this default type argument, which TypeScript 5.6 rejects.
      .replaceAll("Uint8Array<ArrayBufferLike>", "Uint8Array")
    write(join("types", path.replace(/ts$/, "cts")), commonJs)
  }
  for (const name of ENTRY_POINTS)
    write(`${name}.d.cts`, `export * from "./types/${SOURCES}/${name}.cjs";\n`)
}
