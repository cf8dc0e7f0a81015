/** Runs Biome with this repository's configuration on files that break its rules. */
import { spawnSync } from "node:child_process"
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, posix } from "node:path"
import { describe, expect, it } from "vitest"
import { PATHS, ROOT, readSource } from "./sources.ts"

/** A file name, in which `*` is replaced by a unique number, and the file's text. */
type Sample = readonly [path: string, text: string]

/** Lints the samples in a temporary directory. Returns those that `rule` did not report. */
const findAccepted = (rule: string, samples: ReadonlyArray<Sample>): ReadonlyArray<Sample> => {
  const root = mkdtempSync(join(tmpdir(), "quorate-lint-"))
  try {
    for (const path of ["biome.json", "tools/lint"]) {
      cpSync(join(ROOT, path), join(root, path), { recursive: true })
    }
    const paths = samples.map(([path], i) => path.replace("*", String(i)))
    for (const [i, path] of paths.entries()) {
      mkdirSync(dirname(join(root, path)), { recursive: true })
      writeFileSync(join(root, path), samples[i]![1])
    }
    const { stdout, stderr } = spawnSync(
      join(ROOT, "node_modules/.bin/biome"),
      ["lint", "--reporter=github", "--max-diagnostics=none"],
      { cwd: root, encoding: "utf8" }
    )
    const errors = stdout.split("\n").filter((line) => line.includes(`${rule},file=`))
    expect(errors, stderr).not.toEqual([])
    return samples.filter((_, i) => !errors.some((error) => error.includes(`${paths[i]},`)))
  } finally {
    rmSync(root, { recursive: true })
  }
}

const importFolder = (from: string, to: string): Sample => [
  `${from}/*.ts`,
  `import type { X } from "./${posix.relative(from, to)}/x.ts"`.replace("./../", "../")
]

/** The rows for src in the folder table, from the lowest layer to the highest. */
const layers = [
  ...readSource("docs/project/architecture.md").text.matchAll(
    /^\| (src\/\S+) \|.*\| (yes|no) \|$/gm
  )
].map(([, folder, pure]) => ({ folder: folder!, isPure: pure === "yes" }))
const folders = layers.map(({ folder }) => folder)
const pureFolders = layers.filter(({ isPure }) => isPure).map(({ folder }) => folder)
const inPureFolders = (...texts: ReadonlyArray<string>): ReadonlyArray<Sample> =>
  pureFolders.flatMap((folder) => texts.map((text): Sample => [`${folder}/*.ts`, text]))

it("docs/project/architecture.md lists every folder of src", () => {
  const topFolders = (paths: ReadonlyArray<string>) =>
    new Set(paths.flatMap((path) => /^src\/[\w-]+\//.exec(path) ?? []))
  expect(topFolders(folders.map((folder) => `${folder}/`))).toEqual(topFolders(PATHS))
})

describe("Biome", () => {
  it("reports imports that break the layering, and accepts imports of lower layers", () => {
    const allowed: ReadonlyArray<Sample> = [
      importFolder("src/server", "src/server/engine"),
      importFolder("apps/paxos", "gen/paxos/v1"),
      importFolder("apps/pbft/cli", "cli/shared"),
      ["src/base/*.ts", 'import "@noble/hashes/sha2.js"'],
      ["examples/bus/*.ts", 'import "quorate/runtime"'],
      importFolder("apps/pbft/cli", "src/base"),
      ["apps/paxos/*.ts", 'import "quorate/consensus"'],
      importFolder("cli", "bench/harness")
    ]
    const forbidden: ReadonlyArray<Sample> = [
      ...folders.flatMap((from, i) =>
        [...folders.slice(i + 1), "cli", "bench/harness", "test"].map((to) =>
          importFolder(from, to)
        )
      ),
      ...inPureFolders('import "effect/Effect"', 'import("node:fs")', 'export * from "quorate"'),
      ...["apps/paxos", "apps/paxos/kv", "apps/pbft", "apps/hetpaxos"].flatMap((from) =>
        ["src/base", "cli/shared", "gen/quorate/v1"].map((to) => importFolder(from, to))
      ),
      importFolder("apps/pbft", "apps/pbft/cli"),
      ["apps/pbft/*.ts", 'import "quorate/paxos"'],
      ["apps/pbft/*.ts", 'import "node:fs"'],
      ...["cli", "bench/workloads", "tools/lib"].map((to) => importFolder("bench/harness", to)),
      ...["bench/workloads", "tools/lib", "test"].map((to) => importFolder("cli", to)),
      importFolder("apps/paxos", "apps/pbft"),
      importFolder("apps/pbft", "apps/hetpaxos"),
      importFolder("apps/blocks", "apps/pbft"),
      importFolder("apps/blocks", "src/base"),
      ["apps/blocks/*.ts", 'import "node:crypto"'],
      importFolder("apps/hetpaxos", "apps/paxos"),
      importFolder("apps/pbft/cli", "apps/paxos/kv/cli"),
      importFolder("apps/pbft/cli", "cli"),
      importFolder("cli/shared", "cli"),
      importFolder("cli/shared", "apps/paxos"),
      importFolder("tools/lib", "bench"),
      importFolder("bench/workloads", "test/support"),
      importFolder("examples/bus", "src/runtime"),
      importFolder("examples/bus", "apps/paxos"),
      importFolder("examples/bus", "examples/raft"),
      importFolder("apps/reliable-broadcast", "apps/blocks"),
      ["src/runtime/*.ts", 'import "node:http2"'],
      ["src/server/*.test.ts", 'import "../../apps/paxos/index.ts"'],
      ["apps/paxos/*.ts", 'import "effect"'],
      ["test/*.ts", 'import "node:timers/promises"']
    ]
    expect(findAccepted("noRestrictedImports", [...allowed, ...forbidden])).toEqual(allowed)
  })

  it.each<[string, ReadonlyArray<Sample>]>([
    [
      "noImportCycles",
      [
        ["src/base/a.ts", 'export { b } from "./b.ts"'],
        ["src/base/b.ts", 'export { a } from "./a.ts"'],
        ["src/base/c.ts", 'import type { D } from "./d.ts"'],
        ["src/base/d.ts", 'import type { C } from "./c.ts"'],
        ["src/base/e.ts", 'import("./f.ts")'],
        ["src/base/f.ts", 'import "./e.ts"']
      ]
    ],
    [
      "noRestrictedGlobals",
      [
        ...inPureFolders("Date.now()", "new Promise(f)", "globalThis.console"),
        ["src/testing/*.ts", "performance.now()"],
        ["test/*.ts", "setTimeout(f, 1)"]
      ]
    ],
    [
      "noJsRestrictedProperties",
      [
        ...inPureFolders("Math.random()", "a.localeCompare(b)"),
        ["src/testing/*.ts", "Math.log(2)"],
        ["apps/paxos/*.ts", "Math.random()"],
        ["apps/paxos/*.test.ts", "Effect.sleep(1)"]
      ]
    ],
    ["useAwait", inPureFolders("export const f = async () => { g() }")],
    ["plugin", inPureFolders("await x", "for await (const x of y) f(x)")]
  ])("reports violations of %s", (rule, samples) => {
    expect(findAccepted(rule, samples)).toEqual([])
  })
})
