/**
 * Turns the documentation's recipes into projects outside the repository. A recipe consists of the
 * code blocks that are marked `<!-- recipe: NAME/PATH -->`. The projects share one installation
 * of the packed `quorate-replicated` and of the packages that this directory's lock file pins.
 */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { delimiter, dirname, join, relative } from "node:path"
import { onTestFinished } from "vitest"
import { parseCodeBlocks } from "../../../../../test/docs/pages.ts"
import { PATHS, ROOT, readSource } from "../../../../../test/repository/sources.ts"
import { getArchives } from "../../../../../test/support/processes/archives.ts"
import { getSystemPath, Program } from "../../../../../test/support/processes/program.ts"
import { sh } from "../../../../../tools/release/shell.ts"

/** Every file of every recipe. */
export const RECIPE_FILES = PATHS.filter((path) => path.endsWith(".md"))
  .flatMap((path) => parseCodeBlocks(readSource(path).text))
  .flatMap(({ recipe, code }) => {
    const [name, ...path] = recipe?.split("/") ?? []
    return name === undefined ? [] : [{ name, path: path.join("/"), code }]
  })

/** Contains node_modules and every project, like the root of a monorepo. */
const WORKSPACE = mkdtempSync(join(tmpdir(), "quorate-recipes-"))

/** Installs the packages for all projects. Returns a function that deletes them. */
export const installPackages = async (): Promise<() => void> => {
  const { env } = process
  await sh(`node tools/install.js ${relative(ROOT, import.meta.dirname)}`, { cwd: ROOT, env })
  const archive = (await getArchives()).find((path) => /quorate-replicated-[^/]+$/.test(path))
  // Bundlers reject symbolic links that leave the workspace, so use hard links or else a copy.
  const pinned = `'${import.meta.dirname}/node_modules/.' node_modules`
  await sh(
    `echo {} >package.json
    npm install --no-audit --no-fund '${archive}'
    cp -alf ${pinned} 2>/dev/null || cp -af ${pinned}`,
    { cwd: WORKSPACE, env }
  )
  return () => rmSync(WORKSPACE, { recursive: true })
}

const COMPILER_OPTIONS = {
  target: "es2023",
  module: "nodenext",
  strict: true,
  skipLibCheck: true,
  types: ["node"],
  rewriteRelativeImportExtensions: true,
  noEmit: true
}

/** A user's project. */
export class Project {
  readonly cwd = mkdtempSync(join(WORKSPACE, "project-"))
  private readonly env = {
    PATH: [join(WORKSPACE, "node_modules/.bin"), dirname(process.execPath), getSystemPath()].join(
      delimiter
    ),
    // Vitest sets NODE_ENV to "test", which changes the behavior of frameworks.
    NODE_ENV: "",
    NEXT_TELEMETRY_DISABLED: "1"
  }

  read(path: string): string {
    return readFileSync(join(this.cwd, path), "utf8")
  }

  write(path: string, text: string): void {
    mkdirSync(dirname(join(this.cwd, path)), { recursive: true })
    writeFileSync(join(this.cwd, path), text)
  }

  /** Runs a Bash script, and returns its output. Rejects if the script fails. */
  run(script: string): Promise<string> {
    return sh(script, { cwd: this.cwd, env: { ...process.env, ...this.env } })
  }

  /** Starts a command in its own process group, which is killed when the test finishes. */
  start(command: string, env: { readonly [name: string]: string } = {}): Program {
    const options = { cwd: this.cwd, env: { ...this.env, ...env }, within: ["setsid"] }
    const program = new Program("bash", ["-c", command], options)
    onTestFinished(async () => {
      try {
        process.kill(-program.pid, "SIGKILL")
      } catch {
        // The whole process group has already exited.
      }
      await program.ended
    })
    return program
  }

  /** Compiles the project in strict mode. Pass `noEmit: false` to write the output. */
  typeCheck(options: object = {}): Promise<string> {
    const compilerOptions = { ...COMPILER_OPTIONS, ...options }
    this.write("tsconfig.json", JSON.stringify({ compilerOptions }))
    return this.run("tsc")
  }
}

/** Creates an ES module project that contains the files of the given recipes. */
export const createProject = (...recipes: ReadonlyArray<string>): Project => {
  const project = new Project()
  project.write("package.json", JSON.stringify({ private: true, type: "module" }))
  for (const recipe of recipes) {
    const files = RECIPE_FILES.filter(({ name }) => name === recipe)
    if (files.length === 0) throw new Error(`unknown recipe "${recipe}"`)
    for (const { path, code } of files) project.write(path, `${code}\n`)
  }
  return project
}
