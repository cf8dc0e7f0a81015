/** Replicas of apps/paxos as processes that a test can kill and restart. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { pathToFileURL } from "node:url"
import { Layer, ManagedRuntime } from "effect"
import { Quorum, StateMachine } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { onTestFinished } from "vitest"
import { submit } from "../../../apps/paxos/kv/client.ts"
import { compareAndSet, del, get, put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../../apps/paxos/kv/store.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { type Result, Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import type { Limits } from "../../../src/base/limits.ts"
import { ROOT } from "../../repository/sources.ts"
import { findFreePorts, getProgramArgs, makeTempDir, Program } from "./program.ts"

const KV = "apps/paxos/kv/cli/main.ts"
/** The call deadline, which outlasts any outage in these tests. */
const CALL_MS_MAX = 300_000

/** Returns a Node.js option that overrides `LIMITS` before the program starts. */
const limitsOption = (limits: Partial<Limits>): string => {
  const module = pathToFileURL(join(ROOT, "src/base/limits.ts"))
  const change = `Object.assign(LIMITS, ${JSON.stringify(limits)})`
  const text = `import { LIMITS } from "${module}"; ${change}`
  return `--import=data:text/javascript,${encodeURIComponent(text)}`
}

export class PaxosCluster {
  readonly folder = makeTempDir()
  readonly groupFile: string
  readonly ids: ReadonlyArray<number>
  private readonly programs = new Map<number, Program>()
  /** Limit overrides for replicas that start from now on. */
  limits: Partial<Limits> | undefined

  private constructor(ports: ReadonlyArray<number>, limits?: Partial<Limits>) {
    this.limits = limits
    this.ids = ports.map((_, i) => i + 1)
    const nodes = ports.map((port, i) => ({ id: i + 1, address: `127.0.0.1:${port}` }))
    const group = { group: "paxos-kv", faults: "crash", durable: true, nodes }
    this.groupFile = join(this.folder, "group.json")
    writeFileSync(this.groupFile, JSON.stringify(group))
  }

  /** Writes the group file without starting any replica. */
  static async make(size = 3, limits?: Partial<Limits>): Promise<PaxosCluster> {
    return new PaxosCluster(await findFreePorts(size), limits)
  }

  dataDir(id: number): string {
    return join(this.folder, `node-${id}`)
  }

  /** Runs `quorate-kv serve` for a replica. A `--group` flag overrides the cluster's group file. */
  run(id: number, ...more: ReadonlyArray<string>): Program {
    const group = more.includes("--group") ? [] : ["--group", this.groupFile]
    const options = [...group, "--id", String(id), "--data-dir", this.dataDir(id)]
    const args = [...getProgramArgs(KV), "serve", ...options, ...more]
    const env = this.limits && { NODE_OPTIONS: limitsOption(this.limits) }
    return new Program(process.execPath, args, { env: env ?? {} })
  }

  /** Starts a replica, waits until it is serving, and returns its startup log line. */
  async start(id: number, ...more: ReadonlyArray<string>): Promise<string> {
    const program = this.run(id, ...more)
    this.programs.set(id, program)
    const [line] = await program.prints(/node \d+: group .*$/m)
    return line
  }

  /** Starts all replicas. Pass `--init` to create their data directories. */
  async startAll(...more: ReadonlyArray<string>): Promise<void> {
    await Promise.all(this.ids.map((id) => this.start(id, ...more)))
  }

  program(id: number): Program {
    return this.programs.get(id)!
  }

  /** Kills a replica with SIGKILL. */
  async kill(id: number): Promise<void> {
    await this.program(id).stop("SIGKILL")
  }

  /** Creates an HTTP/2 client in this process. */
  client(options?: NodeGroup.FileOptions): Client {
    const layer = Paxos.layer.pipe(Layer.provide(NodeGroup.layerFile(this.groupFile, options)))
    const runtime = ManagedRuntime.make(layer)
    onTestFinished(() => runtime.dispose())
    return {
      execute: async (line) => {
        const call = submit(parseCommand(line), { timeoutMs: CALL_MS_MAX })
        return formatResult(await runtime.runPromise(call))
      },
      everywhere: async (line) => {
        const request = encodeCommand(parseCommand(line))
        const call = Paxos.use((paxos) =>
          paxos.submit(request, Quorum.all(), { timeoutMs: CALL_MS_MAX })
        )
        const votes = await runtime.runPromise(call)
        return votes.map(({ message }) => formatResult(StateMachine.decodeResult(store, message)))
      }
    }
  }
}

/** Reads from a node's metrics port how many snapshot chunks it has fetched since it started. */
export const countFetchedChunks = async (metrics: number): Promise<number> => {
  const text = await (await fetch(`http://127.0.0.1:${metrics}/metrics`)).text()
  return Number(
    /^quorate_node_state_transfer_events_total\{.*type="chunks".*\} (\d+)$/m.exec(text)![1]
  )
}

export interface Client {
  /** Executes `put`, `get`, `del` or `cas`, and returns the value, "ok" or "conflict". */
  readonly execute: (line: string) => Promise<string>
  /** Like `execute`, but waits for all replicas and returns the result from each. */
  readonly everywhere: (line: string) => Promise<ReadonlyArray<string>>
}

const COMMANDS: { readonly [verb: string]: (...data: Array<any>) => object } = {
  put,
  get,
  del,
  cas: compareAndSet
}
const parseCommand = (line: string): object => {
  const [verb, ...data] = line.split(" ")
  return COMMANDS[verb!]!(...data)
}

const formatResult = ({ outcome, responses }: Result): string => {
  if (outcome !== Result_Outcome.OK) return "conflict"
  const item = responses[0]?.items[0]
  return item === undefined ? "ok" : Buffer.from(item.value).toString()
}
