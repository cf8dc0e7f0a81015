/**
 * Benchmarks a third-party system with its fastest client, which is written in the system's own
 * language. Each client program is in a sibling directory, and follows the command-line and I/O
 * protocol of bench/peers/load.
 */
import { type ChildProcess, execFileSync, spawn } from "node:child_process"
import { once } from "node:events"
import { rmSync } from "node:fs"
import { mkdtemp } from "node:fs/promises"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { fileURLToPath } from "node:url"
import { LatencyHistogram, warmUp } from "#internal/platform-node"
import { findFreeAddresses } from "../../apps/benchmark/host/freePorts.ts"
import { DATA_ROOTS, SIGNALS } from "../harness/cluster.ts"
import type { LocalBench, Measurement, Settings } from "../harness/types.ts"
import { diffUsage, type ResourceUsage, readProcessUsage } from "../harness/usage.ts"

/** An executable and its leading arguments. */
export type Command = readonly [program: string, ...args: ReadonlyArray<string>]

interface BenchContext {
  readonly addresses: ReadonlyArray<string>
  /** Spawns a process that is killed when the run ends. */
  readonly start: (...command: Command) => ChildProcess
  /** The command that `build` returned. */
  readonly program: Command
  /** The temporary working directory of all processes. */
  readonly directory: string
  readonly settings: Settings
}

interface BaselineOptions extends Pick<LocalBench, "description" | "warmupSeconds"> {
  readonly name: string
  readonly nodes?: number
  readonly payloadBytes?: number
  /** Whether the client supports only a closed loop, and therefore not `--rate`. */
  readonly closedLoop?: boolean
  /** Extra arguments for the baseline's client, passed after the common load options. */
  readonly extraArgs?: ReadonlyArray<string>
  /** Builds the program. Defaults to `buildGoProgram`. */
  readonly build?: (name: string, folder: string) => Command
  /** Starts the nodes. */
  readonly serve: (parts: BenchContext) => Promise<ReadonlyArray<ChildProcess>>
}

/** The Debian package that provides each required tool. */
const PACKAGES: { readonly [program: string]: string } = {
  go: "golang",
  java: "default-jdk",
  javac: "default-jdk"
}

const addInstallHint = (error: unknown): unknown => {
  const { code, path = "" } = error as { code?: string; path?: string }
  if (code !== "ENOENT" || PACKAGES[path] === undefined) return error
  return new Error(`${path} not found in PATH; on Debian, run: apt install ${PACKAGES[path]}`)
}

/** Builds a Go program from a sibling directory. The first build downloads its dependencies. */
export const buildGoProgram = (name: string): Command => {
  // The output path is stable, so that Go can skip the build if the binary is up to date.
  const program = resolveDir(`../../node_modules/.cache/peers/${name.replace("/", "-")}`)
  const build = ["build", "-buildvcs=false", "-o", program, "."]
  execFileSync("go", build, { cwd: resolveDir(name), stdio: "inherit" })
  return [program]
}

export const resolveDir = (name: string): string => fileURLToPath(new URL(name, import.meta.url))

export const makeBaselineBench = ({
  description,
  name,
  nodes = 3,
  payloadBytes = 16,
  // Go is compiled ahead of time, so it needs little warm-up.
  warmupSeconds = 2,
  closedLoop = false,
  extraArgs = [],
  build = buildGoProgram,
  serve
}: BaselineOptions): LocalBench => ({
  kind: "local",
  description,
  transports: ["http2"],
  faults: ["crash", "pause"],
  nodes,
  inflight: 64,
  payloadBytes,
  warmupSeconds,
  run: async (settings) => {
    if (closedLoop && settings.ratePerSec !== undefined)
      throw new Error(`${name} does not support --rate: each client has only one call in flight`)
    const directory = await mkdtemp(join(DATA_ROOTS[settings.logs], `quorate-${name}-`))
    const children: Array<ChildProcess> = []
    const end = (): void => {
      for (const child of children) child.kill("SIGKILL")
      rmSync(directory, { recursive: true, force: true })
    }
    const start: BenchContext["start"] = (program, ...args) => {
      const child = spawn(program, args, { cwd: directory, stdio: ["pipe", "pipe", "inherit"] })
      children.push(child)
      return child
    }
    process.once("exit", end)
    try {
      const program = build(name, directory)
      const addresses = await findFreeAddresses(settings.nodes)
      const members = await serve({ addresses, start, program, directory, settings })
      return await measure(settings, members, (...args) =>
        start(...program, addresses.join(), ...args, ...extraArgs)
      )
    } catch (error) {
      throw addInstallHint(error)
    } finally {
      process.off("exit", end)
      end()
    }
  }
})

const measure = async (
  settings: Settings,
  nodes: ReadonlyArray<ChildProcess>,
  load: (...args: ReadonlyArray<string>) => ChildProcess
): Promise<Measurement> => {
  const { payloadBytes, seconds, ratePerSec = 0, clients, fault } = settings
  const client = load(...[payloadBytes, seconds, ratePerSec, clients].map(String))
  const exited = once(client, "exit")
  const counted = [client, ...(fault === "crash" ? nodes.slice(1) : nodes)]
  const usages = (): ReadonlyArray<ResourceUsage> =>
    counted.map(({ pid }) => readProcessUsage(pid!))
  const lines = createInterface(client.stdout!)[Symbol.asyncIterator]()
  // Ignore a broken pipe. A client that has exited reports the cause on standard error.
  client.stdin!.on("error", () => {})
  const warm = await warmUp(settings, async (inflight) => {
    client.stdin!.write(`${inflight}\n`)
    const { value, done } = await lines.next()
    if (done) throw new Error("benchmark client exited during the warm-up: see its output above")
    return Number(value)
  })
  const durations = new LatencyHistogram()
  const before = usages()
  let after: ReadonlyArray<ResourceUsage> | undefined
  client.stdin!.write("measure\n")
  if (fault) setTimeout(() => nodes[0]!.kill(SIGNALS[fault]), (seconds * 1000) / 3)
  for await (const ns of lines) {
    // The client prints latencies only after the load has stopped, so the first line marks the end.
    after ??= usages()
    durations.add(Number(ns))
  }
  const [code] = await exited
  if (code !== 0) throw new Error(`benchmark client failed with exit code ${code}`)
  if (after === undefined)
    throw new Error("no call completed during the measurement: increase --seconds and --warmup")
  return {
    operations: durations.count,
    errors: 0,
    elapsedUs: seconds * 1e6,
    ...durations.latencies(),
    warm,
    ...diffUsage(before, after)
  }
}
