/** A Byzantine group that runs as separate processes, together with its closed-loop clients. */
import { execFileSync } from "node:child_process"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import type { GroupConfig, QuorumRule } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { History } from "quorate/testing"
import { Prng } from "../../../src/base/prng.ts"
import type { Network } from "../core/network.ts"
import { Replica } from "../replica.ts"
import { type Status, type Target, type Workload, WRITE } from "./protocols.ts"

const QUORATE = fileURLToPath(new URL("../../../apps/cli/main.ts", import.meta.url))
/** A group that acknowledges no write for this long has stalled, and the run fails. */
const STALL_MS = 60_000
const POLL_MS = 20
/** The name of the only learner of a group whose file declares none. */
const ALL_CLIENTS = "all clients"

const isSatisfied = ({ needed, of }: QuorumRule, isUp: (id: number) => boolean): boolean =>
  of.filter((part) => (typeof part === "number" ? isUp(part) : isSatisfied(part, isUp))).length >=
  needed

const mentions = ({ of }: QuorumRule, id: number): boolean =>
  of.some((part) => (typeof part === "number" ? part === id : mentions(part, id)))

export class Cluster {
  readonly history = new History(() => performance.now())
  readonly replicas: ReadonlyArray<Replica>
  readonly network: Network
  readonly learners: ReadonlyArray<string>

  private readonly target: Target
  private readonly config: GroupConfig
  private readonly folder: string
  private readonly workload: Workload<unknown>
  private readonly clients: Array<{
    readonly learner: string
    readonly runtime: ManagedRuntime.ManagedRuntime<unknown, unknown>
  }> = []
  private loops: ReadonlyArray<Promise<void>> = []
  private mode: "running" | "idle" | "stopped" = "running"
  private inFlight = 0
  private attacks = 0

  /** Writes the group file and the keys into `folder`. No process starts until {@link start}. */
  constructor(target: Target, config: GroupConfig, network: Network, folder: string) {
    this.target = target
    this.config = config
    this.network = network
    this.folder = folder
    this.workload = target.workload()
    this.learners = config.learners ? Object.keys(config.learners) : [ALL_CLIENTS]

    const nodes = config.nodes.map(({ id }) => ({ id, address: network.addresses[id - 1] }))
    const template = join(folder, "template.json")
    writeFileSync(template, JSON.stringify({ ...config, nodes }))
    const keygen = [QUORATE, "keygen", "--from", template, "--out", join(folder, "keys")]
    execFileSync(process.execPath, ["--conditions=quorate-source", ...keygen])
    this.replicas = nodes.map(({ id }) => {
      const preloaded = { routes: network.routesOf(id), bug: undefined }
      return new Replica(id, this.commandOf(id), join(folder, `data-${id}`), preloaded)
    })
  }

  /** The replicas whose crash leaves every learner with a quorum. */
  get mayCrash(): ReadonlyArray<Replica> {
    const quorums = Object.values(this.config.learners ?? {}).map(({ quorum }) => quorum)
    return this.replicas.filter(({ id }) => quorums.every((q) => isSatisfied(q, (n) => n !== id)))
  }

  /** The replicas that can be Byzantine without violating any learner's assumptions. */
  get mayBeByzantine(): ReadonlyArray<Replica> {
    const { agree = [] } = this.config
    return this.mayCrash.filter(({ id }) =>
      agree.every((edge) => isSatisfied(edge.while, (n) => n !== id))
    )
  }

  /** The learners whose quorums leave out some replica. */
  get independentLearners(): ReadonlyArray<string> {
    const learners = Object.keys(this.config.learners ?? {})
    return learners.filter((learner) => this.notNeededBy(learner).length > 0)
  }

  notNeededBy(learner: string): ReadonlyArray<Replica> {
    return this.replicas.filter(({ id }) => !mentions(this.config.learners![learner]!.quorum, id))
  }

  /** Starts the replicas and `count` clients, which are distributed evenly among the learners. */
  async start(count: number, seed: number): Promise<void> {
    await Promise.all(this.replicas.map((replica) => replica.start()))
    for (let i = 0; i < Math.max(count, this.learners.length); i++) {
      const learner = this.learners[i % this.learners.length]!
      const group = NodeGroup.layerFile(this.groupFile, this.config.learners ? { learner } : {})
      const runtime = ManagedRuntime.make(Layer.provide(this.target.client, group) as never)
      this.clients.push({ learner, runtime })
    }
    this.loops = this.clients.map((_, client) =>
      this.runClient(client, new Prng(seed + client + 1))
    )
  }

  /** Returns the attacks of the protocol in rotation. */
  nextAttack(): string {
    const { attacks } = this.target
    return attacks[this.attacks++ % attacks.length]!
  }

  startAttacker(replica: Replica, attack: string): Promise<void> {
    return replica.start(this.commandOf(replica.id, attack))
  }

  /** Returns the current leader, or `undefined` if the protocol has no stable leader. */
  async leader(): Promise<Replica | undefined> {
    const byPrimary = Map.groupBy(await this.statuses(), ({ primary }) => primary)
    const leader = [...byPrimary].sort(([, a], [, b]) => b.length - a.length)[0]?.[0]
    return this.replicas.find(({ id }) => id === leader)
  }

  /**
   * Waits until every replica has applied what any replica had applied at the time of this call. A
   * replica that is catching up cannot vote, so it uses up the fault budget until then.
   * @throws Error if a replica does not catch up
   */
  async caughtUp(): Promise<void> {
    const applied = async () => (await this.statuses()).map((status) => status.applied)
    const target = Math.max(...(await applied()))
    const deadlineMs = performance.now() + STALL_MS
    while ((await applied()).some((index) => index < target)) {
      if (performance.now() > deadlineMs)
        throw new Error(`stalled: a replica has not applied slot ${target} in ${STALL_MS} ms`)
      await sleep(10 * POLL_MS)
    }
  }

  /** Returns the acknowledged writes of a learner, beginning at an index into the history. */
  writesOf(learner: string, from = 0) {
    return this.history.operations
      .slice(from)
      .filter(({ name, outcome }) => name === WRITE && outcome.kind === "ok")
      .filter(({ client }) => this.clients[client as number]!.learner === learner)
  }

  /**
   * Waits until each learner has acknowledged a write that began after this call.
   * @throws Error if a learner stalls
   */
  async progress(learners = this.learners): Promise<void> {
    const from = this.history.operations.length
    const deadlineMs = performance.now() + STALL_MS
    for (const learner of learners) {
      while (this.writesOf(learner, from).length === 0) {
        if (performance.now() > deadlineMs)
          throw new Error(`stalled: no write acknowledged for ${learner} in ${STALL_MS} ms`)
        await sleep(POLL_MS)
      }
    }
  }

  /** Runs `action` while no client has a request in flight. */
  async whileIdle(action: () => Promise<void>): Promise<void> {
    this.mode = "idle"
    while (this.inFlight > 0) await sleep(POLL_MS)
    await action()
    this.mode = "running"
  }

  /** Stops the clients, and reads earlier writes back as each learner. */
  async finish(): Promise<void> {
    this.mode = "stopped"
    await Promise.all(this.loops)
    for (const [client, { runtime }] of this.clients.slice(0, this.learners.length).entries())
      await runtime.runPromise(this.history.record(client, this.workload.readBack))
  }

  async close(): Promise<void> {
    this.mode = "stopped"
    await Promise.all(this.clients.map(({ runtime }) => runtime.dispose()))
    await Promise.allSettled(this.loops)
    await Promise.all(this.replicas.map((replica) => replica.kill()))
  }

  private async statuses(): Promise<ReadonlyArray<Status>> {
    const { status } = this.target
    if (status === undefined) return []
    const { runtime } = this.clients[0]!
    return Promise.all(this.replicas.map(({ id }) => runtime.runPromise(status(id))))
  }

  private get groupFile(): string {
    return join(this.folder, "keys", "group.json")
  }

  private commandOf(id: number, attack?: string): ReadonlyArray<string> {
    const key = join(this.folder, "keys", `node-${id}.pem`)
    return [...this.target.command(this.groupFile, attack), "--key", key]
  }

  private async runClient(client: number, random: Prng): Promise<void> {
    const { runtime } = this.clients[client]!
    for (let sequence = 1; this.mode !== "stopped"; sequence++) {
      if (this.mode === "idle") {
        await sleep(POLL_MS)
        continue
      }
      const next = this.history.record(client, this.workload.next(random, `${client}.${sequence}`))
      this.inFlight++
      // The history records a failed operation with an unknown outcome.
      await runtime.runPromiseExit(Effect.catch(next, () => Effect.sleep(POLL_MS)))
      this.inFlight--
    }
  }
}
