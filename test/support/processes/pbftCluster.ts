/** A `ProcessGroup` of four apps/pbft replicas, which a test can make Byzantine. */

import { rmSync } from "node:fs"
import { type Effect, Layer } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { Pbft } from "../../../apps/pbft/protocol.ts"
import { keygenWith } from "../cli.ts"
import { eventually, LONG_TIMEOUT } from "../eventually.ts"
import { type NodeCommand, ProcessGroup } from "./processGroup.ts"
import type { Program } from "./program.ts"

/** Writes a group file and keys as the README of apps/pbft does. */
export const writePbftGroup = keygenWith("--group", "pbft", "--durable")

/** Runs calls as one client, which has its own key. */
export type Client = <A, E>(calls: Effect.Effect<A, E, Pbft>) => Promise<A>

/** Node 1 is the initial primary. */
export class PbftCluster extends ProcessGroup {
  private watcher: Client | undefined

  static override async make(): Promise<PbftCluster> {
    // Tests need many clients with distinct keys, so allow any client.
    const cluster = await new PbftCluster().create({
      program: "apps/pbft/cli/main.ts",
      size: 4,
      keys: writePbftGroup,
      clients: "any"
    })
    rmSync(cluster.keyFile("client"))
    return cluster
  }

  protected override getCommand(id: number, flags: ReadonlyArray<string>): NodeCommand {
    const command = flags.includes("--strategy") ? "attack" : "serve"
    return { args: [command, ...this.getNodeFlags(id, flags)] }
  }

  protected override waitUntilReady(program: Program): Promise<string> {
    return program.started
  }

  /** Starts all replicas, of which node 1 follows the given Byzantine strategy. */
  async startWithAttacker(strategy: string): Promise<void> {
    await Promise.all(
      this.ids.map((id) => this.start(id, ...(id === 1 ? ["--strategy", strategy] : [])))
    )
  }

  /** Creates a client in this process. */
  client(): Client {
    const links = NodeGroup.layerFile(this.groupFile)
    const runtime = this.makeRuntime(Pbft.layer.pipe(Layer.provide(links)))
    return (calls) => runtime.runPromise(calls)
  }

  status(id: number) {
    this.watcher ??= this.client()
    return this.watcher(Pbft.use((pbft) => pbft.status(id, {}, LONG_TIMEOUT)))
  }

  /** Waits until every replica reaches the highest index that any replica has applied so far. */
  async caughtUp(): Promise<void> {
    const applied = async () =>
      (await Promise.all(this.ids.map((id) => this.status(id)))).map(({ applied }) => applied)
    const last = Math.max(...(await applied()))
    await eventually(async () => Math.min(...(await applied())) >= last)
  }
}
