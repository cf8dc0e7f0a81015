/**
 * A project with `declaration: true` must be able to name every type that TypeScript infers for its
 * exports. It cannot name a type that no entry point exports, but the compiler reports that only
 * when Quorate is in node_modules. This test therefore installs the declarations in a project.
 */
import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it, onTestFinished } from "vitest"
import { listPublicExports } from "../repository/apiReport.ts"
import { compile } from "../repository/compile.ts"
import { ENTRY_POINTS, PATHS, ROOT, readSource } from "../repository/sources.ts"

/** A module that exports every public constant, and the result of every public function. */
const formatResults = (): string => {
  const lines = [...listPublicExports(ENTRY_POINTS, readSource)].flatMap(([entry, exports], i) => {
    const values = exports.filter(({ kind }) => kind === "function" || kind === "const")
    return [
      `import * as m${i} from "${entry}"`,
      ...values.map(({ name }, j) => `export const m${i}_${j} = use(m${i}.${name}) // ${name}`)
    ]
  })
  const use = "declare const use: <T>(value: T) => T extends (...args: never) => infer R ? R : T"
  return [use, ...lines].join("\n")
}

/** The examples, except for those that depend on the repository. */
const listExamples = (): ReadonlyArray<string> => {
  const files = PATHS.filter((path) =>
    /^(examples|apps\/reliable-broadcast)\/.*(?<!\.test)\.(ts|json)$/.test(path)
  )
  const isStandalone = (paths: ReadonlyArray<string>) =>
    paths.every((path) => !/"\.\.\/\.\.\/(apps|src)/.test(readSource(path).text))
  return [...Map.groupBy(files, (path) => path.split("/")[1]).values()].filter(isStandalone).flat()
}

it("a project that emits declarations can name the types of its exports", async () => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-declarations-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  symlinkSync(join(ROOT, "node_modules"), join(folder, "node_modules"))
  const project = join(folder, "project")
  const installed = join(project, "node_modules/quorate")
  cpSync(join(ROOT, "package.json"), join(installed, "package.json"))
  const emit = ["--emitDeclarationOnly", "--noCheck", "--outDir", join(installed, "dist")]
  expect(await compile("tsconfig.build.json", ...emit)).toEqual([])

  for (const path of [...listExamples(), "test/types/inferredExports.ts"])
    cpSync(join(ROOT, path), join(project, path))
  writeFileSync(join(project, "results.ts"), formatResults())
  const { peerDependencies: dependencies } = JSON.parse(readSource("package.json").text)
  writeFileSync(join(project, "package.json"), JSON.stringify({ type: "module", dependencies }))
  const compilerOptions = { customConditions: [], declaration: true, noUnusedLocals: false }
  const config = { extends: join(ROOT, "tsconfig.json"), compilerOptions, include: ["."] }
  writeFileSync(
    join(project, "tsconfig.json"),
    JSON.stringify({ ...config, exclude: ["node_modules"] })
  )
  expect(await compile(project)).toEqual([])
})
