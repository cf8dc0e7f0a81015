/**
 * Writes the project templates to `dist` when npm packs this package. The source files are copied
 * from the repository, and dependencies are pinned to the versions that it tests with.
 */
import { cpSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import manifest from "../../package.json" with { type: "json" }

const resolvePath = (...parts: ReadonlyArray<string>): string => join(import.meta.dirname, ...parts)

const VERSIONS: Record<string, string> = {
  ...manifest.devDependencies,
  quorate: manifest.version,
  "protoc-gen-quorate": manifest.version
}
const pinVersions = (...names: ReadonlyArray<string>) =>
  Object.fromEntries(names.toSorted().map((name) => [name, VERSIONS[name]]))

const DEPENDENCIES = [
  "quorate",
  "effect",
  "@bufbuild/protobuf",
  "@connectrpc/connect",
  "@connectrpc/connect-node"
]
const TOOLS = [
  // main.js removes `node` if the user's Node.js is recent enough.
  "node",
  "typescript",
  "@types/node",
  "@bufbuild/buf",
  "@bufbuild/protoc-gen-es",
  "protoc-gen-quorate",
  "vite",
  "vitest",
  "@effect/vitest"
]

const GENERATE = "node copyProtos.js && buf generate"
const SCRIPTS = {
  generate: GENERATE,
  start: `${GENERATE} && node start.ts`,
  test: `${GENERATE} && tsc && vitest run`
}

const TEMPLATES = {
  protocol: {
    source: "apps/reliable-broadcast",
    files: [
      "proto",
      "bracha.ts",
      "bracha.test.ts",
      "bench.ts",
      "compare.ts",
      "server.ts",
      "cluster.ts",
      "client.ts",
      "start.ts",
      "group.json"
    ],
    scripts: { bench: `${GENERATE} && quorate bench bench.ts` },
    tools: ["echarts", "rolldown"]
  },
  service: {
    source: "examples/seats",
    files: ["proto", "seats.ts", "seats.test.ts", "server.ts", "http.ts", "start.ts"],
    scripts: {},
    tools: []
  }
}

rmSync(resolvePath("dist"), { recursive: true, force: true })
for (const [kind, { source, files, scripts, tools }] of Object.entries(TEMPLATES)) {
  const recursive = true
  for (const directory of ["common", kind])
    cpSync(resolvePath("files", directory), resolvePath("dist", kind), { recursive })
  for (const file of files)
    cpSync(resolvePath("../..", source, file), resolvePath("dist", kind, file), {
      recursive
    })
  const project = {
    private: true,
    type: "module",
    scripts: { ...SCRIPTS, ...scripts },
    dependencies: pinVersions(...DEPENDENCIES),
    devDependencies: pinVersions(...TOOLS, ...tools),
    engines: manifest.engines
  }
  writeFileSync(resolvePath("dist", kind, "package.json"), JSON.stringify(project))
}
