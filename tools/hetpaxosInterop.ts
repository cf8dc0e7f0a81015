/**
 * Tests interoperability by running clusters that mix acceptors from the Rust reference
 * implementation of Heterogeneous Paxos with acceptors from apps/hetpaxos/reference. The Rust
 * binaries must already be built.
 */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { connect } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { setTimeout } from "node:timers/promises"
import { parseArgs } from "node:util"
import { makeConfigs } from "../apps/hetpaxos/reference/keygen.ts"
import { findFreePorts } from "../bench/harness/host/freePorts.ts"
import { makeIntegerParser, makeUsage, parseOrExit } from "./lib/options.ts"

const HELP = `Usage: node --conditions=quorate-source tools/hetpaxosInterop.ts [options]

Test Heterogeneous Paxos for interoperability with the Rust reference implementation.

Each cluster has four acceptors, of which 0 to 4 run the TypeScript implementation. A Rust
proposer proposes a value. The test passes if a Rust learner and a TypeScript learner decide the
same value, and all acceptors receive the same messages.

Options:
  --binaries DIR  Directory with the Rust acceptor, learner and proposer programs (required)
  --typescript N  Test only the cluster with N TypeScript acceptors (default: all five clusters)
  --help          Show this help

Example:
  node --conditions=quorate-source tools/hetpaxosInterop.ts --binaries ../reference/target/release

Exit code: 0 if all checks passed, 1 if a check failed, 2 for invalid options.
`
const ACCEPTORS = 4
const TIMEOUT_MS = 60_000
const POLL_MS = 200
const MAIN = join(import.meta.dirname, "../apps/hetpaxos/main.ts")

/** Polls until `poll` returns a value other than `undefined`. */
const waitFor = async <T>(
  description: string,
  poll: () => T | undefined | Promise<T | undefined>
) => {
  const endMs = Date.now() + TIMEOUT_MS
  while (Date.now() < endMs) {
    const result = await poll()
    if (result !== undefined) return result
    await setTimeout(POLL_MS)
  }
  throw new Error(`timed out after ${TIMEOUT_MS / 1_000} s waiting for ${description}`)
}

const probePort = async (port: number): Promise<true | undefined> => {
  const socket = connect(port, "::1")
  const isUp = await once(socket, "connect").then(
    () => true as const,
    () => undefined
  )
  socket.destroy()
  return isUp
}

/** The processes of one cluster. */
class Cluster {
  private readonly binaries: string
  private readonly processes: Array<ChildProcess> = []

  constructor(binaries: string) {
    this.binaries = binaries
  }

  /** Starts a process, and returns an array to which its output lines are appended. */
  start(kind: "rust" | "typescript", role: string, config: string): ReadonlyArray<string> {
    const lines: Array<string> = []
    const [program, args] =
      kind === "rust"
        ? [join(this.binaries, role), [config]]
        : [process.execPath, ["--conditions=quorate-source", MAIN, "reference", role, config]]
    // When one of its peers exits, a Rust acceptor keeps a worker thread busy and prints errors.
    // Spare threads keep the acceptor responsive, and its standard error is discarded.
    const env = { ...process.env, TOKIO_WORKER_THREADS: "16" }
    const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "ignore"] })
    createInterface({ input: child.stdout }).on("line", (line) => lines.push(line))
    child.on("error", ({ message }) => lines.push(message))
    this.processes.push(child)
    return lines
  }

  /** Kills the most recently started process. */
  stopLast(): void {
    this.processes.pop()?.kill("SIGKILL")
  }

  stop(): void {
    for (const child of this.processes) child.kill("SIGKILL")
  }
}

/** Returns the message hashes that an acceptor printed, in either implementation's format. */
const parseHashes = (lines: ReadonlyArray<string>): ReadonlySet<string> =>
  new Set(
    lines.flatMap(
      (line) => /^(?:forwarding message Hash256\{)?([0-9a-f]{64})/.exec(line)?.[1] ?? []
    )
  )

/** Returns the hash of the value that a learner decided, in either implementation's format. */
const parseDecision = (lines: ReadonlyArray<string>): string | undefined => {
  const line = lines.find((one) => /^(Learner )?Eve decided/.test(one))
  const numbers = line?.matchAll(/bytes\d+_through\d+: (\d+)/g) ?? []
  const hex = Array.from(numbers, ([, number]) => BigInt(number!).toString(16).padStart(16, "0"))
  return hex.length > 0 ? hex.join("") : line?.split(" ")[2]
}

/** Runs a cluster until both learners have decided and traffic has stopped. Returns a summary. */
const run = async (cluster: Cluster, folder: string, typescript: number): Promise<string> => {
  const ports = await findFreePorts(ACCEPTORS)
  const files = makeConfigs(ports).map((text, i) => {
    const file = join(folder, `${i}.json`)
    writeFileSync(file, text)
    return file
  })
  const printed: Array<ReadonlyArray<string>> = []
  for (const [i, file] of files.entries()) {
    printed.push(cluster.start(i < typescript ? "typescript" : "rust", "acceptor", file))
    // The Rust implementation dials each peer only once, so wait until this acceptor is listening.
    await waitFor(`acceptor ${i + 1} to listen`, () => probePort(ports[i]!))
  }
  const learners = (["rust", "typescript"] as const).map((kind) =>
    cluster.start(kind, "learner", files[0]!)
  )
  cluster.start("rust", "proposer", files[0]!)
  const [rustDecision, tsDecision] = await waitFor("both learners to decide", () => {
    const decisions = learners.map(parseDecision)
    return decisions.includes(undefined) ? undefined : decisions
  })
  cluster.stopLast()
  if (rustDecision !== tsDecision)
    throw new Error(
      `learners disagree: Rust decided ${rustDecision}, TypeScript decided ${tsDecision}`
    )
  let before = ""
  const count = await waitFor("all acceptors to receive the same messages", () => {
    const [first, ...others] = printed.map(parseHashes) as [ReadonlySet<string>]
    const all = [...first].toSorted().join()
    const isQuiet = all === before
    before = all
    const equal = (other: ReadonlySet<string>) => other.symmetricDifference(first).size === 0
    return isQuiet && others.every(equal) ? first.size : undefined
  })
  return `both learners decided ${tsDecision!.slice(0, 8)}; the acceptors share ${count} messages`
}

const usage = makeUsage("hetpaxosInterop")
const options = {
  binaries: { type: "string" },
  typescript: { type: "string" },
  help: { type: "boolean", default: false }
} as const
const { binaries, typescript, help } = parseOrExit(usage, () => parseArgs({ options }))
if (help) process.stdout.write(HELP)
else if (binaries === undefined) usage("missing option --binaries DIR")
else {
  const every = Array.from({ length: ACCEPTORS + 1 }, (_, count) => count)
  const counts =
    typescript === undefined
      ? every
      : [makeIntegerParser(usage)("typescript", typescript, 0, ACCEPTORS)]
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1))
  for (const count of counts) {
    const cluster = new Cluster(binaries)
    process.once("exit", () => cluster.stop())
    const folder = mkdtempSync(join(tmpdir(), "hetpaxos-"))
    const name = `${count} TypeScript and ${ACCEPTORS - count} Rust acceptors`
    try {
      console.log(`${name}: ${await run(cluster, folder, count)}`)
    } catch (cause) {
      console.log(`${name}: ${(cause as Error).message}`)
      process.exitCode = 1
    } finally {
      cluster.stop()
      rmSync(folder, { recursive: true })
    }
  }
}
