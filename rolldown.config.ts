/**
 * Bundles `quorate` and `quorate-kv` for the npm package. The bundles start in a quarter of the
 * time, because Node.js loads a few files instead of 550.
 */
import { readFileSync } from "node:fs"
import { defineConfig } from "rolldown"
import { BUNDLE_OPTIONS } from "./tools/lib/bundle.ts"

const MIT_PACKAGES = [
  "@noble/hashes",
  "multicast-dns",
  "dns-packet",
  "thunky",
  "@leichtgewicht/ip-codec"
]
const licenseOf = (name: string): string =>
  `It also contains ${name}:\n\n${readFileSync(`node_modules/${name}/LICENSE`, "utf8")}`

/** The bundles contain code from these packages, whose licenses require attribution. */
const LICENSES = `/*!
This file contains @bufbuild/protobuf, @connectrpc/connect and @connectrpc/connect-node, under the
Apache License 2.0 (https://www.apache.org/licenses/LICENSE-2.0), and effect, under this license:

${readFileSync("node_modules/effect/LICENSE", "utf8")}
${MIT_PACKAGES.map(licenseOf).join("\n")}*/`

/** Reports an unsupported Node.js version, which would otherwise fail with a stack trace. */
const NODE_VERSION_CHECK = `{ const [major, minor] = process.versions.node.split(".").map(Number)
if (major < 22 || (major === 22 && minor < 19)) {
  console.error("This is Node.js " + process.versions.node + ": use 22.19 or newer")
  process.exit(1)
} }`

export default defineConfig({
  ...BUNDLE_OPTIONS,
  input: { quorate: "apps/cli/main.ts", "quorate-kv": "apps/paxos/kv/cli/main.ts" },
  // Only threshold keys need this optional peer dependency, which is loaded on demand.
  external: ["mcl-wasm"],
  // Effect probes `import.meta` for variables set by browser bundlers, so an empty value is fine.
  checks: { emptyImportMeta: false },
  output: {
    dir: "dist/bin",
    // CommonJS starts faster: unlike `require`, `import "node:http"` also loads the HTTP client.
    format: "cjs",
    entryFileNames: "[name].cjs",
    chunkFileNames: "[name].cjs",
    minify: true,
    // Annotations such as `@__PURE__` help only a bundler, and nobody bundles these files again.
    comments: { annotation: false },
    intro: NODE_VERSION_CHECK,
    postFooter: LICENSES
  }
})
