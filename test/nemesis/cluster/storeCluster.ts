/** A cluster of `quorate-kv serve` processes, each on its own machine, and its operator's tools. */
import { randomUUID } from "node:crypto"
import { renameSync } from "node:fs"
import { join } from "node:path"
import * as ConfigProvider from "effect/ConfigProvider"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group, Quorum } from "quorate"
import { layer as layerClient } from "../../../apps/paxos/kv/layer.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import type { Machines } from "../../../tools/lib/machines.ts"
import type { Session } from "../core/clients.ts"
import { makeSourceCommand, Process, spawnCommand } from "../core/process.ts"
import type { Run } from "../core/run.ts"
import { Target } from "../core/target.ts"

const PRELOAD = new URL("./preload.ts", import.meta.url).href
const STATUS_MS_MAX = 5_000

type Variables = { readonly [name: string]: string }

/** A machine's node. Its `id` is the machine's position, whichever member the node currently is. */
export class StoreNode extends Process {
  readonly address: string
  readonly dataDir: string
  /** The offset of the wall clock, which applies from the next start. */
  readonly clock: { skewMs: number }
  private readonly probe: string

  /** @param probe the address of the node's readiness probe */
  constructor(run: Run, machines: Machines, id: number, probe: string, shared: Variables) {
    const dataDir = join(run.dir, `data-${id}`)
    const clock = { skewMs: 0 }
    const command = () => [
      ...machines.getCommandPrefix(id),
      "env",
      `NEMESIS_SKEW_MS=${clock.skewMs}`,
      ...makeSourceCommand("apps/paxos/kv/cli/main.ts", "serve")
    ]
    const env = {
      ...shared,
      QUORATE_ID: `${id}`,
      QUORATE_DATA_DIR: dataDir,
      QUORATE_METRICS: probe,
      NODE_OPTIONS: `${process.env["NODE_OPTIONS"] ?? ""} --import=${PRELOAD}`
    }
    super(run, { id, command, env, ipc: true })
    this.address = machines.addresses[id - 1]!
    this.dataDir = dataDir
    this.clock = clock
    this.probe = probe
  }

  isReady(): Promise<boolean> {
    return fetch(`http://${this.probe}/readyz`).then(
      ({ ok }) => ok,
      () => false
    )
  }

  /** Moves the data directory of a stopped node out of its reach, and returns the new path. */
  detachDisk(): string {
    const path = `${this.dataDir}-${randomUUID()}`
    renameSync(this.dataDir, path)
    return path
  }

  protected override whenReady(): Promise<void> {
    return this.run.until(`${this.name} to become ready`, () => this.isReady())
  }
}

export class StoreCluster extends Target<StoreNode> {
  private readonly machines: Machines
  /** The variables that nodes, clients and commands share. */
  private readonly variables: Variables

  /** @param probes the address of each node's readiness probe */
  constructor(run: Run, machines: Machines, probes: ReadonlyArray<string>) {
    super(run)
    this.machines = machines
    this.variables = { QUORATE_NODES: machines.addresses.join(), QUORATE_SECRET: randomUUID() }
    this.nodes = probes.map(
      (probe, i) => new StoreNode(run, machines, i + 1, probe, this.variables)
    )
  }

  connect(client: number): Session<Paxos> {
    return this.run.clients.connect(client, this.layer)
  }

  /** Runs a program over new connections to the current members. */
  readonly asOperator: Session<Paxos | Group> = (program) => {
    const recorded = this.run.clients.history.record(0, program)
    return Effect.runPromise(Effect.provide(recorded, this.layer))
  }

  /** Runs a `quorate` command, which must succeed. */
  quorate(...args: ReadonlyArray<string>): Promise<void> {
    const command = makeSourceCommand("cli/main.ts", ...args)
    return spawnCommand(this.run, command, this.variables).succeeded()
  }

  othersThan(node: StoreNode): ReadonlyArray<StoreNode> {
    return this.run.random.shuffled(this.nodes.filter((it) => it !== node))
  }

  /** Drops the packets from the first to the second node of each pair while `action` runs. */
  async partition(
    pairs: ReadonlyArray<readonly [StoreNode, StoreNode]>,
    action: () => Promise<void>
  ): Promise<void> {
    for (const [from, to] of pairs) this.machines.cut(from.id, to.id)
    await action()
    for (const [from, to] of pairs) this.machines.heal(from.id, to.id)
  }

  /** Waits until all nodes have applied the same slots. The clients must be idle. */
  waitForCatchUp(): Promise<void> {
    return this.run.until("the nodes to apply the same slots", async () => {
      const applied = (await this.readStatuses()).map((status) => status.applied)
      return applied.length === this.nodes.length && new Set(applied).size === 1
    })
  }

  /** Waits until every node is ready and the cluster accepts writes. */
  override async settle(): Promise<void> {
    for (const node of this.nodes)
      await this.run.until(`${node.name} to become ready`, () => node.isReady())
    await this.run.clients.waitForProgress()
  }

  override canInject(fault: string): boolean {
    return this.machines.canCut || !fault.startsWith("partition")
  }

  protected override async reportedLeaders(): Promise<ReadonlyArray<number>> {
    return (await this.readStatuses()).flatMap(({ leader }) => leader?.id ?? [])
  }

  private get layer() {
    const provider = ConfigProvider.fromUnknown(this.variables)
    return Layer.provide(layerClient(), ConfigProvider.layer(provider))
  }

  /** Returns the members' statuses, or none if a member does not respond. */
  private readStatuses() {
    const findNode = (address?: string) => this.nodes.find((node) => node.address === address)
    return Effect.gen(function* () {
      const { addresses } = yield* Group
      const replies = yield* Paxos.use((it) =>
        it.status({}, { policy: Quorum.all(), timeout: STATUS_MS_MAX })
      )
      return replies.map(({ message: { applied, leader } }) => {
        return { applied, leader: findNode(addresses.get(leader)) }
      })
    }).pipe(
      Effect.orElseSucceed(() => []),
      this.asOperator
    )
  }
}
