/** Starts and stops the processes and proxies of a soak. */
import { type ChildProcess, fork } from "node:child_process"
import { mkdtemp, rm, writeFile } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { NodeGroup } from "quorate/platform-node"
import type { FaultProxy } from "../../lib/faultProxy.ts"
import { findFreeAddresses } from "../../lib/freePorts.ts"
import { ProxiedGroup } from "../../lib/proxiedGroup.ts"
import type { FromWorker, StartMessage, ToWorker } from "./worker.ts"

const WORKER = fileURLToPath(new URL("./worker.ts", import.meta.url))
const REPLY_MS_MAX = 60_000

type WorkerReply<K extends FromWorker["kind"]> = Extract<FromWorker, { readonly kind: K }>

export class Worker {
  readonly name: string
  private readonly child: ChildProcess
  private readonly failed: (why: string) => void
  private readonly listeners = new Set<(message: FromWorker) => void>()
  private stopping = false

  constructor(name: string, failed: (why: string) => void) {
    this.name = name
    this.failed = failed
    this.child = fork(WORKER, [], {
      execArgv: ["--conditions=quorate-source", "--expose-gc"],
      stdio: ["ignore", "ignore", "pipe", "ipc"]
    })
    let errors = ""
    this.child.stderr!.on("data", (text) => (errors = `${errors}${text}`.slice(-2_000)))
    this.child.on("message", (message: FromWorker) => {
      for (const listener of this.listeners) listener(message)
    })
    this.child.once("exit", (code, signal) => {
      if (!this.stopping) this.failed(`${name} ended (${signal ?? code}): ${errors}`)
    })
  }

  on(listener: (message: FromWorker) => void): void {
    this.listeners.add(listener)
  }

  tell(message: ToWorker): void {
    if (this.child.connected) this.child.send(message)
  }

  ask<K extends FromWorker["kind"]>(message: ToWorker, kind: K): Promise<WorkerReply<K>> {
    return new Promise((resolve) => {
      const late = (): void => this.failed(`${this.name} does not answer "${message.kind}"`)
      const timer = setTimeout(late, REPLY_MS_MAX)
      const listener = (answer: FromWorker): void => {
        if (answer.kind !== kind) return
        clearTimeout(timer)
        this.listeners.delete(listener)
        resolve(answer as WorkerReply<K>)
      }
      this.listeners.add(listener)
      this.tell(message)
    })
  }

  stop(): Promise<void> {
    this.stopping = true
    if (this.child.exitCode !== null || this.child.signalCode !== null) return Promise.resolve()
    return new Promise((ended) => {
      this.child.once("exit", () => ended())
      this.child.kill("SIGKILL")
    })
  }
}

export interface ClusterOptions {
  readonly nodes: number
  readonly calls: number
  readonly open: number
  readonly interrupt: number
  readonly seed: number
  readonly transport: "http2" | "unary" | "unary-alone"
  readonly links: "plaintext" | "encrypted"
  readonly durable: boolean
}

export interface Cluster {
  readonly nodes: ReadonlyArray<Worker>
  readonly client: Worker
  readonly proxies: ReadonlyArray<FaultProxy>
  /** Starts the client's calls. */
  readonly load: () => Promise<unknown>
  readonly stop: () => Promise<void>
}

/** Each process has its own group file, and its own proxy to each other node. */
export const startCluster = async (
  { nodes: count, calls, open, interrupt, seed, transport, links, durable }: ClusterOptions,
  failed: (why: string) => void
): Promise<Cluster> => {
  const folder = await mkdtemp(join(tmpdir(), "quorate-soak-"))
  const targets = await findFreeAddresses(count)
  const keys = targets.map(() => NodeGroup.generateKey())
  const shape = {
    group: "soak",
    faults: "byzantine",
    durable,
    security: links,
    clients: "any",
    transport: transport === "unary-alone" ? "unary" : "http2",
    nodes: targets.map((address, i) => ({
      address,
      ...(links !== "plaintext" && { key: keys[i]!.publicKey })
    }))
  }
  const group = new ProxiedGroup(folder, shape, seed)
  const workers: Array<Worker> = []
  const stop = async (): Promise<void> => {
    await Promise.all(workers.map((worker) => worker.stop()))
    await group.close()
    await rm(folder, { recursive: true, force: true })
  }
  const start = async (name: string, begin: StartMessage): Promise<Worker> => {
    const worker = new Worker(name, failed)
    workers.push(worker)
    await worker.ask(begin, "ready")
    return worker
  }
  const begin = { kind: "begin", calls } as const
  const nodes = await Promise.all(
    targets.map(async (listen, i) => {
      const id = i + 1
      const file = await group.fileOf(`node-${id}`, id)
      const key = join(folder, `node-${id}.pem`)
      await writeFile(key, keys[i]!.privateKey, { mode: 0o600 })
      const dataDir = durable ? join(folder, `data-${id}`) : undefined
      const own = { key: links === "plaintext" ? undefined : key, dataDir }
      return start(`node ${id}`, { ...begin, file, role: { kind: "node", id, listen, ...own } })
    })
  )
  // Without this option, the client uses the transport of the group file if it can.
  const calling = transport === "unary-alone" ? {} : { transport }
  const file = await group.fileOf("client", 0)
  const client = new Worker("client", failed)
  workers.push(client)
  const load = (): Promise<unknown> =>
    client.ask({ ...begin, file, role: { kind: "client", open, interrupt, ...calling } }, "ready")
  return { nodes, client, proxies: group.links.map(({ proxy }) => proxy), load, stop }
}
