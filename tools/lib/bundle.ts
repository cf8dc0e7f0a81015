import { type BuildOptions, type InputOptions, rolldown } from "rolldown"
import { emitLicenses } from "./licenses.ts"

/** The bundler options that the published CLIs, the tests and the tools share. */
export const BUNDLE_OPTIONS: InputOptions = {
  platform: "node",
  resolve: { conditionNames: ["quorate-source", "node"] },
  // Entry points run for their side effects, so only dependencies are assumed to have none.
  treeshake: { moduleSideEffects: (id) => !id.includes("node_modules") }
}

/** Bundles a program and its imports into one file, which halves its startup time. */
export const bundle = async (
  program: string,
  file: string,
  options: Pick<InputOptions, "external"> = {}
): Promise<void> => {
  const bundled = await rolldown({
    ...BUNDLE_OPTIONS,
    ...options,
    input: program,
    makeAbsoluteExternalsRelative: false
  })
  await bundled.write({ file, codeSplitting: false })
}

/** Reports an unsupported Node.js version, which would otherwise fail with a stack trace. */
const NODE_VERSION_CHECK = `if (parseInt(process.versions.node) < 26) {
  console.error("This is Node.js " + process.versions.node + ": use 26 or newer")
  process.exit(1)
}`

/**
 * Returns the options that bundle CLIs for an npm package. The bundles start in a quarter of the
 * time, because Node.js loads a few files instead of 550.
 */
export const makeCliOptions = (input: Record<string, string>, dir: string): BuildOptions => ({
  ...BUNDLE_OPTIONS,
  input,
  plugins: [emitLicenses()],
  // Effect probes `import.meta` for variables set by browser bundlers, so an empty value is fine.
  checks: { emptyImportMeta: false },
  // Only threshold keys and benchmarks need these optional packages, which are loaded on demand.
  external: ["mcl-wasm", "rolldown", "echarts"],
  output: {
    dir,
    // CommonJS starts faster: unlike `require`, `import "node:http"` also loads the HTTP client.
    format: "cjs",
    strict: true,
    entryFileNames: "[name].cjs",
    chunkFileNames: "[name].cjs",
    comments: false,
    minify: true,
    intro: NODE_VERSION_CHECK
  }
})
