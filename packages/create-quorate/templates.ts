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
  "quorate-replicated": manifest.version,
  "protoc-gen-quorate": manifest.version
}
const pinVersions = (...names: ReadonlyArray<string>) =>
  Object.fromEntries(names.toSorted().map((name) => [name, VERSIONS[name]]))

const GENERATE = "node copyProtos.js && buf generate"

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
    scripts: {
      generate: GENERATE,
      bench: `${GENERATE} && quorate bench bench.ts`,
      start: `${GENERATE} && node start.ts`,
      test: `${GENERATE} && tsc && vitest run`
    },
    dependencies: [
      "quorate",
      "effect",
      "@bufbuild/protobuf",
      "@connectrpc/connect",
      "@connectrpc/connect-node"
    ],
    tools: [
      "@bufbuild/buf",
      "@bufbuild/protoc-gen-es",
      "protoc-gen-quorate",
      "@effect/vitest",
      "echarts",
      "rolldown"
    ]
  },
  service: {
    source: "examples/booking",
    files: ["seats.ts", "booking.test.ts", "server.ts", "page.html", "demo.ts"],
    scripts: { start: "node demo.ts", test: "tsc && vitest run" },
    dependencies: ["quorate-replicated"],
    tools: []
  }
}

rmSync(resolvePath("dist"), { recursive: true, force: true })
for (const [kind, { source, files, scripts, dependencies, tools }] of Object.entries(TEMPLATES)) {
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
    scripts,
    dependencies: pinVersions(...dependencies),
    // main.js removes `node` if the user's Node.js is recent enough.
    devDependencies: pinVersions("node", "typescript", "@types/node", "vite", "vitest", ...tools),
    engines: manifest.engines
  }
  writeFileSync(resolvePath("dist", kind, "package.json"), JSON.stringify(project))
}
