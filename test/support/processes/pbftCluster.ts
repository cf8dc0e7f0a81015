/** Runs apps/pbft replicas as processes that a test can kill, restart or make Byzantine. */
import { readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Effect, Layer, ManagedRuntime } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { onTestFinished } from "vitest"
import { getKeyPath, writeGroup } from "../../../apps/pbft/cli/groupFiles.ts"
import { Pbft } from "../../../apps/pbft/protocol.ts"
import { eventually, LONG_TIMEOUT } from "../eventually.ts"
import { findFreePorts, makeTempDir, type Program, runSource } from "./program.ts"

const IDS = [1, 2, 3, 4]

/** Runs calls as one client, which has its own key. */
export type Client = <A, E>(calls: Effect.Effect<A, E, Pbft>) => Promise<A>

export class PbftCluster {
  readonly folder = makeTempDir()
  readonly groupFile: string
  private readonly running = new Map<number, Program>()
  private readonly watcher: Client

  private constructor(ports: ReadonlyArray<number>) {
    const addresses = ports.map((port) => `127.0.0.1:${port}`)
    this.groupFile = writeGroup(this.folder, addresses)
    // Tests need many clients with distinct keys, so allow any client.
    const group = JSON.parse(readFileSync(this.groupFile, "utf8"))
    writeFileSync(this.groupFile, JSON.stringify({ ...group, clients: "any" }))
    rmSync(join(this.folder, "client.pem"))
    this.watcher = this.client()
  }

  /** Writes the group file and keys for four nodes. Node 1 is the initial primary. */
  static async make(): Promise<PbftCluster> {
    return new PbftCluster(await findFreePorts(IDS.length))
  }

  dataDir(id: number): string {
    return join(this.folder, `data-${id}`)
  }

  /**
   * Starts a replica, and waits until it is listening.
   * @param attack The replica's Byzantine strategy. By default, the replica is correct.
   */
  async start(id: number, attack?: string, group = this.groupFile): Promise<void> {
    const command = attack === undefined ? ["serve"] : ["attack", "--strategy", attack]
    const member = ["--group", group, "--id", `${id}`, "--key", getKeyPath(this.folder, id)]
    const data = ["--data-dir", this.dataDir(id), ...(this.running.has(id) ? [] : ["--init"])]
    const program = runSource("apps/pbft/cli/main.ts", [...command, ...member, ...data])
    this.running.set(id, program)
    await program.started
  }

  /** Starts all replicas. If `attack` is set, node 1 uses that Byzantine strategy. */
  async startAll(attack?: string): Promise<void> {
    await Promise.all(IDS.map((id) => this.start(id, id === 1 ? attack : undefined)))
  }

  /** Kills replicas with SIGKILL. */
  async kill(...ids: ReadonlyArray<number>): Promise<void> {
    await Promise.all(ids.map((id) => this.running.get(id)!.stop("SIGKILL")))
  }

  async killAll(): Promise<void> {
    await this.kill(...this.running.keys())
  }

  /** Creates a client in this process. */
  client(): Client {
    const links = NodeGroup.layerFile(this.groupFile)
    const runtime = ManagedRuntime.make(Pbft.layer.pipe(Layer.provide(links)))
    onTestFinished(() => runtime.dispose())
    return (calls) => runtime.runPromise(calls)
  }

  status(id: number) {
    return this.watcher(Pbft.use((pbft) => pbft.status(id, {}, LONG_TIMEOUT)))
  }

  /** Waits until every replica reaches the highest index that any replica has applied so far. */
  async caughtUp(): Promise<void> {
    const applied = async () =>
      (await Promise.all(IDS.map((id) => this.status(id)))).map(({ applied }) => applied)
    const last = Math.max(...(await applied()))
    await eventually(async () => Math.min(...(await applied())) >= last)
  }
}
