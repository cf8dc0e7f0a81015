/**
 * Performs an operator's maintenance tasks on the key-value store, with TLS, while a client writes
 * at a fixed rate. The pages in docs/operations describe each task.
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import { NodeGroup } from "quorate/platform-node"
import { operation } from "quorate/testing"
import { readPages, submit } from "../../../apps/paxos/kv/client.ts"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { findFreeAddresses } from "../../../bench/harness/host/freePorts.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { bundle } from "../../../tools/lib/bundle.ts"
import { type Session, WRITE } from "../core/clients.ts"
import { flag, integer, type ValuesOf } from "../core/options.ts"
import { Process, resolveRepoPath, spawnCommand } from "../core/process.ts"
import type { Run, Scenario } from "../core/run.ts"
import { changeMembers } from "../kv/members.ts"

/**
 * Keys are used in rotation. With this many, a write completes long before the next write of the
 * same key begins, so each key's expected final value is simply its last acknowledged write.
 */
const KEYS = 10_000
const TICK_MS = 5
const PROGRAMS = { quorate: "cli/main.ts", "quorate-kv": "apps/paxos/kv/cli/main.ts" }
const TLS_ENV = {
  QUORATE_CA: "ca.pem",
  QUORATE_CERT: "client.pem",
  QUORATE_CERT_KEY: "client.key"
}
const OPENSSL = "openssl req -x509 -newkey ed25519 -nodes"

/** Runs command lines in the run's directory, as an operator would type them. */
class Operator {
  readonly run: Run
  readonly addresses: ReadonlyArray<string>
  private readonly keys = new Map<number, string>()
  readonly nodes = new Map<number, Process>()
  private readonly verbose: boolean

  constructor(run: Run, addresses: ReadonlyArray<string>, verbose: boolean) {
    this.run = run
    this.addresses = addresses
    this.verbose = verbose
  }

  get ids(): ReadonlyArray<number> {
    return [...this.nodes.keys()].sort((a, b) => a - b)
  }

  spawn(line: string): Process {
    return spawnCommand(this.run, this.parse(line), TLS_ENV)
  }

  issueCertificate(name: string): Promise<void> {
    const issue = `${OPENSSL} -days 365 -CA ca.pem -CAkey ca.key -subj /CN=${name}`
    const extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    return this.spawn(`${issue} ${extensions} -keyout ${name}.key -out ${name}.pem`).succeeded()
  }

  async serve(id: number): Promise<Process> {
    const tls = `--client-ca ca.pem --cert node-${id}.pem --cert-key node-${id}.key`
    const line = `quorate-kv serve --id ${id} --data-dir data-${id} ${tls} --group group.json`
    const node = new Process(this.run, { id, command: () => this.parse(line), env: TLS_ENV })
    this.nodes.set(id, node)
    await node.start()
    return node
  }

  async stop(id: number, signal: "SIGTERM" | "SIGKILL" = "SIGTERM"): Promise<void> {
    await this.nodes.get(id)!.kill(signal)
    this.nodes.delete(id)
  }

  /** Changes the group file, so that it lacks the node `removed` and lists the node `added`. */
  change(removed: number | undefined, added: { id: number; address: string } | undefined) {
    return changeMembers(
      join(this.run.dir, "group.json"),
      (nodes) => [
        ...nodes.filter(({ id }) => id !== removed),
        ...(added ? [this.describe(added)] : [])
      ],
      () => (added === undefined ? this.nodes.get(1)! : this.serve(added.id))
    )
  }

  async join(id: number, replaced?: number): Promise<void> {
    await this.provision(id)
    await this.change(replaced, { id, address: this.addresses[id - 1]! })
  }

  private describe({ id, address }: { id: number; address: string }) {
    return { id, address, tls: true, key: this.keys.get(id)! }
  }

  private provision(id: number): Promise<void> {
    this.keys.set(id, NodeGroup.createDataDir(join(this.run.dir, `data-${id}`)))
    return this.issueCertificate(`node-${id}`)
  }

  async bootstrap(): Promise<void> {
    await this.spawn(`${OPENSSL} -days 3650 -subj /CN=ca -keyout ca.key -out ca.pem`).succeeded()
    await this.issueCertificate("client")
    for (const id of [1, 2, 3]) await this.provision(id)
    const nodes = [1, 2, 3].map((id) => this.describe({ id, address: this.addresses[id - 1]! }))
    const group = { group: "nemesis", faults: "crash", durable: true, security: "plaintext" }
    this.run.writeJson("group.json", { ...group, nodes })
    await Promise.all(nodes.map(({ id }) => this.serve(id)))
  }

  private parse(line: string): ReadonlyArray<string> {
    if (this.verbose) console.error(`$ ${line}`)
    const [program = "", ...args] = line.split(" ")
    const command = program in PROGRAMS ? [process.execPath, `${program}.mjs`] : [program]
    return [...command, ...args]
  }
}

/** The tasks must run in this order, because each one expects the members that the last left. */
const TASKS: { readonly [name: string]: (operator: Operator) => Promise<void> } = {
  "add-members": async (operator) => {
    for (const id of [4, 5]) await operator.join(id)
  },
  "replace-lost-disk": async (operator) => {
    await operator.stop(2, "SIGKILL")
    rmSync(join(operator.run.dir, "data-2"), { recursive: true })
    await operator.join(6, 2)
  },
  "renew-certificates": async (operator) => {
    for (const [id, node] of operator.nodes) {
      await operator.issueCertificate(`node-${id}`)
      const renewed = node.waitForOutput(/certificates reloaded: new connections use/)
      node.signal("SIGHUP")
      await renewed
    }
  },
  "rolling-upgrade": async (operator) => {
    const status = () => operator.spawn("quorate-kv status --group group.json").exited
    for (const id of operator.ids) {
      await operator.stop(id)
      await operator.serve(id)
      // A restarted node responds only after it has reached its peers.
      await operator.run.until("all nodes to respond", async () => (await status()) === 0)
    }
  },
  "change-address": async (operator) => {
    await operator.stop(3)
    await operator.change(3, { id: 3, address: operator.addresses.at(-1)! })
  },
  backup: (operator) =>
    operator.spawn("quorate backup store.backup --group group.json").succeeded(),
  "remove-members": async (operator) => {
    for (const id of [4, 5]) {
      await operator.change(id, undefined)
      await operator.stop(id)
    }
  }
}

const connect = ({ clients, dir }: Run): Session<Paxos> => {
  const path = (name: string): string => join(dir, name)
  const tls = { ca: path("ca.pem"), cert: path("client.pem"), key: path("client.key") }
  const group = NodeGroup.layerFile(path("group.json"), { tls })
  return clients.connect(1, Layer.provide(Paxos.layer, group))
}

const readAll = async (session: Session<Paxos>): Promise<ReadonlyMap<string, string>> => {
  const pages = await session(Stream.runCollect(readPages({ limit: 0 })))
  const items = pages.flatMap(({ responses }) => responses[0]!.items)
  const decode = (bytes: Uint8Array): string => Buffer.from(bytes).toString()
  return new Map(items.map(({ key, value }) => [decode(key), decode(value)]))
}

const TASK_COUNT = Object.keys(TASKS).length
const OPTIONS = {
  rate: integer("Writes per second", 200, [1, 10_000]),
  pause: integer("Pause between tasks, in seconds", 5, [0, 3_600]),
  tasks: integer("Run only the first N tasks", TASK_COUNT, [1, TASK_COUNT]),
  verbose: flag("Print each command")
}

export const operations: Scenario<ValuesOf<typeof OPTIONS>> = {
  summary: "Check that maintenance of the key-value store neither fails nor loses a write",
  options: OPTIONS,
  run: async (run, options) => {
    const { clients, report } = run
    for (const [name, source] of Object.entries(PROGRAMS))
      await bundle(resolveRepoPath(source), join(run.dir, `${name}.mjs`))
    const operator = new Operator(run, await findFreeAddresses(7), options.verbose)
    await operator.bootstrap()

    // The load is open-loop: each step begins the writes that are due, without waiting for them.
    const session = connect(run)
    const writes: Array<Promise<unknown>> = []
    const beganMs = performance.now()
    clients.start(1, () => () => {
      while (writes.length < ((performance.now() - beganMs) * options.rate) / 1_000) {
        const [key, value] = [`key-${writes.length % KEYS}`, `${writes.length}`]
        const write = operation(WRITE, [key, value], Effect.asVoid(submit(put(key, value))))
        writes.push(run.supervise(session(Effect.ignore(write))))
      }
      return run.sleep(TICK_MS)
    })
    const pause = () => run.sleep(1_000 * options.pause)
    for (const [name, task] of Object.entries(TASKS).slice(0, options.tasks))
      await run.inject(name, () => task(operator), pause)
    await clients.stop()
    await Promise.all(writes)

    const failures = clients.history.operations.flatMap(({ input, outcome }) =>
      outcome.kind === "unknown" ? `put ${input}: ${outcome.error}` : []
    )
    report.check("no write failed", failures)
    const stored = await readAll(session)
    const expected = new Map(clients.acknowledgedWrites().map((it) => it.input as [string, string]))
    const lost = [...expected].filter(([key, value]) => stored.get(key) !== value)
    report.check(
      "no write was lost",
      lost.map(([key, value]) => `${key} is ${stored.get(key)}, expected ${value}`)
    )
  }
}
