/** Bundles an experiment with the agent, so that a host needs nothing but Node.js. */
import { createHash } from "node:crypto"
import { readFileSync } from "node:fs"
import { createRequire } from "node:module"
import { basename, dirname, extname, join } from "node:path"
import { gzipSync } from "node:zlib"
import { rolldown } from "rolldown"

export interface Bundle {
  /** The SHA-256 hash of the files, in hexadecimal. */
  readonly hash: string
  /** The input for {@link BOOT}. */
  readonly upload: string
}

/**
 * The script that starts on each host. It reads a bundle from the first line of its input, unpacks
 * it in a new directory below its argument, and runs it. If no bundle arrives, it exits.
 */
export const BOOT = `
if (parseInt(process.versions.node) < 26) {
  console.error("this is Node.js " + process.version + ": use 26 or newer")
  process.exit(1)
}
const timeout = setTimeout(process.exit, 600000, 1).unref()
const chunks = []
process.stdin.on("data", function receive(chunk) {
  chunks.push(chunk)
  if (chunk.at(-1) !== 10) return
  process.stdin.off("data", receive).pause()
  clearTimeout(timeout)
  const packed = Buffer.from(Buffer.concat(chunks.splice(0)).toString(), "base64")
  const parent = process.argv[1] || (fs.existsSync("/var/tmp") ? "/var/tmp" : os.tmpdir())
  fs.mkdirSync(parent, { recursive: true })
  const directory = fs.mkdtempSync(path.resolve(parent, "quorate-bench-"))
  process.on("exit", () => fs.rmSync(directory, { recursive: true, force: true, maxRetries: 9 }))
  for (const [name, text] of JSON.parse(zlib.gunzipSync(packed)))
    fs.writeFileSync(path.join(directory, name), text, { encoding: "base64", mode: 0o700 })
  import(url.pathToFileURL(path.join(directory, "main.mjs")))
})`

const ENTRY = "\0entry"

interface Contents {
  readonly isVirtual: boolean
  readonly hasThresholdKeys: boolean
  /** The paths of other programs. */
  readonly programs: ReadonlyArray<string>
}

/** @param file the absolute path of the experiment file */
export const makeBundle = async (file: string, contents: Contents): Promise<Bundle> => {
  // The agent comes from the experiment's own installation, so both use the same modules.
  const { resolve } = createRequire(file)
  const locate = (entryPoint: string, name: string): string => {
    const index = resolve(entryPoint)
    return join(dirname(index), `${name}${extname(index)}`)
  }
  const hasBls = contents.hasThresholdKeys && !contents.isVirtual
  const quote = JSON.stringify
  const entry = [
    `import experiment from ${quote(file)}`,
    `import { main } from ${quote(locate("quorate/bench", "harness/host/main"))}`,
    // A node must load neither of these without need, because its memory is measured.
    contents.isVirtual
      ? `import { simulate } from ${quote(locate("quorate/bench", "harness/host/simulate"))}`
      : "const simulate = undefined",
    hasBls
      ? `import { layer as bls } from ${quote(locate("quorate/bls", "Bls"))}`
      : "const bls = undefined",
    "main(experiment, { simulate, bls })"
  ].join("\n")
  const files: Array<readonly [name: string, bytes: Buffer]> = [
    ["main.mjs", await bundleModule(entry, dirname(file))],
    ...contents.programs.map((path) => [basename(path), readFileSync(path)] as const)
  ]
  if (hasBls) {
    const worker = `export * from ${quote(locate("quorate/bls", "worker"))}`
    files.push(["worker.mjs", await bundleModule(worker, dirname(file))])
  }
  const packed = JSON.stringify(files.map(([name, bytes]) => [name, bytes.toString("base64")]))
  return {
    hash: createHash("sha256").update(packed).digest("hex"),
    upload: `${gzipSync(packed, { level: 1 }).toString("base64")}\n`
  }
}

const bundleModule = async (source: string, cwd: string): Promise<Buffer> => {
  const conditions = process.execArgv.flatMap((it) => /^--conditions=(.*)/.exec(it)?.[1] ?? [])
  const build = await rolldown({
    input: ENTRY,
    cwd,
    platform: "node",
    resolve: { conditionNames: [...conditions, "node"] },
    logLevel: "silent",
    plugins: [
      {
        name: "entry",
        async resolveId(id, importer) {
          if (id === ENTRY) return id
          if (importer === ENTRY) return { id, moduleSideEffects: true }
          return undefined
        },
        load: (id) => (id === ENTRY ? source : undefined)
      }
    ]
  })
  try {
    const { output } = await build.generate({ codeSplitting: false, comments: false })
    return Buffer.from(output[0].code)
  } finally {
    await build.close()
  }
}
