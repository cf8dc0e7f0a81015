/** Runs the TypeScript compiler as `npm run typecheck` does, and returns its errors. */
import { execFile } from "node:child_process"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { promisify } from "node:util"
import { ROOT } from "./sources.ts"

const run = promisify(execFile)

/** Returns one line per error, with paths relative to the repository root. */
export const compile = async (
  project: string,
  ...flags: ReadonlyArray<string>
): Promise<ReadonlyArray<string>> => {
  const tsc = join(ROOT, "node_modules/typescript/bin/tsc")
  try {
    await run(process.execPath, [tsc, "-p", project, "--pretty", "false", ...flags], { cwd: ROOT })
    return []
  } catch (failure) {
    const { stdout } = failure as { readonly stdout?: string }
    if (typeof stdout !== "string" || stdout === "") throw failure
    return stdout.trimEnd().split("\n")
  }
}

/** Compiles only `files`, which maps file names to their contents, with the options in `config`. */
export const compileFiles = async (
  config: string,
  files: ReadonlyMap<string, string>,
  compilerOptions: object = {}
): Promise<ReadonlyArray<string>> => {
  // The directory is inside the repository, so that packages and entry points resolve as usual.
  const folder = mkdtempSync(join(ROOT, "node_modules/.quorate-"))
  try {
    const project = join(folder, "tsconfig.json")
    for (const [name, text] of files) writeFileSync(join(folder, name), text)
    const include = [...files.keys()]
    writeFileSync(
      project,
      JSON.stringify({ extends: join(ROOT, config), compilerOptions, include, exclude: [] })
    )
    return await compile(project)
  } finally {
    rmSync(folder, { recursive: true })
  }
}

/** Compiles `text` as a single file, with the options in `config`. */
export const compileText = (config: string, text: string): Promise<ReadonlyArray<string>> =>
  compileFiles(config, new Map([["planted.ts", text]]))
