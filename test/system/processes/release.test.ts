/**
 * Runs part of `npm run tool -- release`. A fresh environment follows the getting-started pages
 * with packages from a local registry, and the later tests inspect that installation.
 */
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { gzipSync } from "node:zlib"
import { build } from "rolldown"
import { afterAll, expect, it } from "vitest"
import { VERSION } from "../../../src/base/version.ts"
import { serializeRun } from "../../../src/telemetry/recordedRun.ts"
import { FreshInstall } from "../../../tools/release/quickstart.ts"
import { startRegistry } from "../../../tools/release/registry.ts"
import { sh } from "../../../tools/release/shell.ts"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { checkLinks } from "../../repository/checkTidy.ts"
import { ENTRY_POINTS, PATHS, readSource } from "../../repository/sources.ts"
import { getArchives } from "../../support/processes/archives.ts"
import { execute } from "../../support/processes/program.ts"

const folder = mkdtempSync(join(tmpdir(), "quorate-release-"))
const archives = await getArchives()
const { url: registry, stop } = await startRegistry(archives)
afterAll(() => {
  stop()
  rmSync(folder, { recursive: true, force: true })
})

const newcomer = new FreshInstall({ manager: "npm", registry, home: join(folder, "home") })
const project = join(newcomer.shell.cwd, "my-protocol")
const installed = join(project, "node_modules/quorate")
const inProject = (commands: string) => sh(commands, { ...newcomer.shell, cwd: project })

it("a generated service project passes its tests and follows its tutorial", () =>
  newcomer.service())

it("a generated protocol project passes its tests and starts its nodes", async () => {
  await newcomer.protocol()
  await inProject("npx buf lint")
})

it("a generated protocol project runs the benchmarking guide's first look", async () => {
  const blocks = parseCodeBlocks(readSource("docs/guides/benchmarking.md").text)
  const { code } = blocks.find(({ code }) => code.includes("--repetitions 1"))!
  const [, report] = /^Report: (.*)/m.exec(await inProject(code))!
  expect(readFileSync(join(project, report!), "utf8")).toContain("Latency and throughput")
})

it("a generated protocol project plots its protocol beside three baselines", async () => {
  const blocks = parseCodeBlocks(readSource("docs/guides/benchmarking.md").text)
  const { code } = blocks.find(({ code }) => code.includes("quorate bench compare.ts"))!
  const printed = await inProject(`${code.trim()} --rate 25,300 --seconds 1 --deadline 400`)
  const [, directory] = /^Report: (.*)report.html/m.exec(printed)!
  const plot = readFileSync(join(project, directory!, "plots/01-p50Us-by-opsPerSec.svg"), "utf8")
  expect(plot).toContain("Calls lost: bracha, pbft, hotstuff, paxos")
  expect(printed).toContain("Batch limit: 128 calls")
})

it("a generated project runs a consensus protocol with enums in Buf's managed mode", async () => {
  const cwd = join(newcomer.shell.cwd, "consensus")
  const edit = (path: string, change: (text: string) => string) =>
    writeFileSync(join(cwd, path), change(readFileSync(join(cwd, path), "utf8")))
  // This project shares the installation, but not the files that later tests inspect.
  mkdirSync(cwd)
  for (const file of globSync("{package.json,tsconfig.json,*.yaml,*.js}", { cwd: project }))
    cpSync(join(project, file), join(cwd, file))
  await sh(`cp -al '${project}/node_modules' .`, { ...newcomer.shell, cwd })
  for (const file of ["proto", "chain.ts", "counter.ts", "simplex.ts", "simplex.test.ts"])
    cpSync(join("examples/simplex", file), join(cwd, file), { recursive: true })
  edit("proto/simplex/v1/simplex.proto", (text) => `${text}enum Role { ROLE_UNSPECIFIED = 0; }\n`)
  edit("buf.gen.yaml", (text) => `${text}${MANAGED_MODE}`)
  const printed = await sh(
    `npm test && node -p 'require("./gen/simplex/v1/simplex_quorate.ts").Role'`,
    { ...newcomer.shell, cwd }
  )
  expect(printed).toMatch(/Tests +1 passed.*UNSPECIFIED: 0/s)
})

const MANAGED_MODE = `managed:
  enabled: true
  override:
    - { file_option: go_package_prefix, value: example.com/gen }
`

it.each([
  ["npm", "package.json", "../../node_modules"],
  ["pnpm", "pnpm-workspace.yaml", "node_modules"]
] as const)(
  "a protocol project works in an existing %s workspace",
  async (manager, file, modules) => {
    const { shell } = new FreshInstall({ manager, registry, home: join(folder, manager) })
    const blocks = parseCodeBlocks(readSource("docs/guides/code-generation.md").text)
    const shown = (start: string) => blocks.find(({ code }) => code.startsWith(start))!.code
    const root = { ...shell, cwd: join(shell.cwd, "monorepo") }
    mkdirSync(root.cwd)
    writeFileSync(join(root.cwd, "package.json"), "{}")
    writeFileSync(join(root.cwd, file), shown(manager === "npm" ? '{ "private"' : `# ${file}`))
    const created = await sh(shown(`${manager} create quorate protocol packages/`), root)
    expect(created).toMatch(/Tests +\d+ passed/)

    const member = { ...shell, cwd: join(root.cwd, "packages/votes") }
    expect(globSync("**/*lock*", { cwd: root.cwd, exclude: ["**/node_modules"] })).toEqual([
      manager === "npm" ? "package-lock.json" : "pnpm-lock.yaml"
    ])
    await sh(
      `${manager} exec buf lint && ${manager} exec -- quorate keygen --from group.json --out keys`,
      member
    )
    const schema = `${modules}/quorate/gen/group.schema.json`
    const readJson = (path: string) => JSON.parse(readFileSync(join(member.cwd, path), "utf8"))
    expect(readJson("group.json").$schema).toBe(schema)
    expect(readJson("keys/group.json").$schema).toBe(`../${schema}`)
    expect(readJson(schema).title).toBe("Quorate group file")
    await sh(`node -e 'require("quorate/gen/group.schema.json")'`, member)
  }
)

it("create-quorate prompts for missing arguments and rejects a non-empty directory", async () => {
  const create = (answers: string) =>
    sh(`printf '${answers}' | npm create quorate -- --no-install`, newcomer.shell)
  // An empty answer selects the default template.
  expect(await create("\\nasked\\n")).toContain("Created a protocol project in asked")
  await expect(create("protocol\\nasked\\n")).rejects.toThrow("asked is not an empty directory")
})

it.each([
  ["20.19.0", true],
  ["24.1.0", true],
  ["26.1.0", false]
])(
  "create-quorate on a user's Node.js %s adds Node.js to the project: %s",
  async (version, adds) => {
    const node = join(folder, `node-${version}`)
    writeFileSync(node, `#!/bin/sh\necho v${version}\n`, { mode: 0o755 })
    const created = join(folder, `project-${version}`)
    const args = ["packages/create-quorate/main.js", "service", created, "--no-install"]
    await execute("env", [`npm_node_execpath=${node}`, process.execPath, ...args])
    const { devDependencies } = JSON.parse(readFileSync(join(created, "package.json"), "utf8"))
    expect("node" in devDependencies).toBe(adds)
  }
)

it("the packages pass publint and attw", async () => {
  for (const archive of archives) await execute("npx", ["publint", archive, "--strict"])
  const archive = archives.find((it) => it.endsWith(`/quorate-${VERSION}.tgz`))!
  await execute("npx", ["attw", archive, "--profile", "esm-only"])
})

it("the package contains only the build, Quorate's protos and its top-level pages", () => {
  const files = globSync("**/*", { cwd: installed }).filter((path) =>
    statSync(join(installed, path)).isFile()
  )
  const others = files.filter((path) => !/^(dist|proto\/quorate\/v1)\//.test(path))
  expect(others.toSorted()).toEqual([
    "CHANGELOG.md",
    "LICENSE",
    "README.md",
    "gen/group.schema.json",
    "package.json"
  ])
  const built = files.filter((path) => path.startsWith("dist/"))
  const assets = built.filter((path) => /\.test\./.test(path) || !/\.(c?js|d\.ts)$/.test(path))
  const chart = PATHS.filter((path) => path.startsWith("deploy/chart/"))
  expect(assets.toSorted()).toEqual([
    "dist/bin/THIRD_PARTY_LICENSES.txt",
    ...chart.map((path) => path.replace("deploy", "dist"))
  ])
})

it("the packages have no development scripts, and export only their own files", async () => {
  const listTargets = (target: object | string): ReadonlyArray<string> =>
    typeof target === "string" ? [target] : Object.values(target).flatMap(listTargets)
  for (const archive of archives) {
    const files = (await sh(`tar -tzf '${archive}'`, newcomer.shell)).split("\n")
    const text = await sh(`tar -xzOf '${archive}' package/package.json`, newcomer.shell)
    const { exports = {}, ...rest } = JSON.parse(text)
    for (const key of ["scripts", "devDependencies", "workspaces", "imports"])
      expect(rest, archive).not.toHaveProperty(key)
    expect(exports, archive).not.toHaveProperty(["./internal"])
    for (const target of listTargets(exports)) expect(files).toContain(join("package", target))
  }
})

/** Returns the errors in the declarations of all entry points, without `skipLibCheck`. */
const checkDeclarations = async (tsc: string): Promise<ReadonlyArray<string>> => {
  const imports = [...ENTRY_POINTS.keys()].map((entry, i) => `export * as m${i} from "${entry}"`)
  writeFileSync(join(project, "entryPoints.ts"), imports.join("\n"))
  const compilerOptions = { module: "nodenext", target: "esnext", strict: true, types: ["node"] }
  const config = { compilerOptions, files: ["entryPoints.ts"] }
  writeFileSync(join(project, "declarations.json"), JSON.stringify(config))
  const output = await inProject(`${tsc} -p declarations.json --noEmit --pretty false || true`)
  return output.split("\n").filter((line) => line !== "")
}

it("the declarations compile without skipLibCheck on the current TypeScript", async () => {
  expect(await checkDeclarations("npx tsc")).toEqual([])
})

it("the declarations compile on TypeScript 5.6, except for those of the peers", async () => {
  await inProject("npm install --prefix ../typescript-5.6 typescript@5.6.3")
  const errors = await checkDeclarations("../typescript-5.6/node_modules/.bin/tsc")
  // These peers give Uint8Array a type argument, which requires TypeScript 5.7.
  const peers = "effect|@bufbuild/protobuf|@connectrpc/connect"
  const peerError = new RegExp(`^node_modules/(${peers})/.* 'Uint8Array' is not generic`)
  expect(errors.filter((line) => !peerError.test(line))).toEqual([])
})

it("the Markdown pages in the package have no broken links", () => {
  const read = (path: string): string | undefined => {
    const at = join(installed, path)
    if (!existsSync(at)) return undefined
    return statSync(at).isFile() ? readFileSync(at, "utf8") : ""
  }
  const pages = globSync("**/*.md", { cwd: installed })
  expect(pages.toSorted()).toEqual(["CHANGELOG.md", "README.md"])
  expect(pages.flatMap((path) => checkLinks({ path, text: read(path)! }, read))).toEqual([])
})

it("the CLIs run from a local and from a global installation", async () => {
  writeFileSync(join(project, "run.json"), serializeRun({ title: "no events", events: [] }))
  expect(await inProject("npx quorate diagram run.json")).toBe("run.html\n")
  await inProject("npx quorate keygen --group demo --nodes 4 --out keys && ls keys/node-4.pem")
  const printed = await inProject(`npm install --global --prefix ../all quorate >/dev/null
    ../all/bin/quorate-kv --version
    printf 'put a 1\\nget a\\n' | ../all/bin/quorate-kv demo 2>/dev/null`)
  expect(printed).toContain(`quorate-kv v${VERSION}\nok\n1\n`)
})

/** Counts only files, as npm does, because the size of a directory depends on the file system. */
const measureMegabytes = (cwd: string): number =>
  globSync("**/*", { cwd })
    .map((path) => statSync(join(cwd, path)))
    .reduce((sum, entry) => sum + (entry.isFile() ? entry.size : 0), 0) / 1e6

// These limits are documented in docs/reference/limits.md.
it("the package is smaller than 5 MB, and than 110 MB with its dependencies", () => {
  const all = join(newcomer.shell.cwd, "all/lib/node_modules")
  const sizes = [installed, all].map(measureMegabytes)
  expect(sizes[0]).toBeLessThan(5)
  expect(sizes[1]).toBeLessThan(110)
})

it("a client bundles without Node.js imports in under 130 kB gzipped", async () => {
  const { output } = await build({
    input: join(project, "gen/rb/v1/broadcast_quorate.ts"),
    platform: "browser",
    checks: { emptyImportMeta: false },
    write: false,
    output: { minify: true, comments: { annotation: false } }
  })
  expect(output[0].imports).toEqual([])
  expect(gzipSync(output[0].code).length).toBeLessThan(130_000)
})

/** A preload script that prints the number of loaded files and the CPU time on exit. */
const COUNTING = `import { registerHooks } from "node:module"
const loaded = new Set()
registerHooks({ load: (url, context, next) => next(loaded.add(url) && url, context) })
process.on("exit", () => {
  const files = [...loaded].filter((url) => !url.startsWith("node:")).length
  console.log(JSON.stringify({ files, cpuMs: process.cpuUsage().user / 1000 }))
})`

// Measure CPU time, because wall-clock time depends on the load on this machine.
it("quorate-kv starts within its budget of loaded files and CPU time", async () => {
  writeFileSync(join(project, "counting.js"), COUNTING)
  const command = "node --import ./counting.js node_modules/.bin/quorate-kv --version | tail -1"
  const { files, cpuMs } = JSON.parse(await inProject(command))
  expect(files).toBeLessThan(10)
  expect(cpuMs).toBeLessThan(1_500)
})

it("the package runs with the lowest supported versions of its peer dependencies", async () => {
  const { peerDependencies } = JSON.parse(readSource("package.json").text)
  const lowest = [
    "effect",
    "@bufbuild/protobuf",
    "@connectrpc/connect",
    "@connectrpc/connect-node"
  ].map((name) => `${name}@${peerDependencies[name].replace("^", "")}`)
  const plugin = JSON.parse(readSource("packages/protoc-gen-quorate/package.json").text)
  const generator = "@bufbuild/protoc-gen-es"
  lowest.push(`${generator}@${plugin.peerDependencies[generator].replace("^", "")}`)
  // The installed test library requires the newest version, hence --legacy-peer-deps.
  await inProject(`npm install --legacy-peer-deps ${lowest.join(" ")} && npm run generate`)
  expect(await newcomer.runInNamespace("my-protocol", ["node start.ts"])).toContain("hello\n")
})

it.each([
  ["github-workflows", ".github/workflows/*.yml"],
  ["github-issue-forms", ".github/ISSUE_TEMPLATE/*.yml"],
  ["citation-file-format", "CITATION.cff"]
])("the repository's files conform to the %s schema", async (schema, files) => {
  await execute("check-jsonschema", ["--builtin-schema", `vendor.${schema}`, ...globSync(files)])
})
