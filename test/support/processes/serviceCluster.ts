/** A `ProcessGroup` for a replicated service that reads its environment and serves HTTP. */

import { type NodeCommand, ProcessGroup, type ProcessGroupOptions } from "./processGroup.ts"
import { findFreePorts, type Program } from "./program.ts"

export class ServiceCluster extends ProcessGroup {
  private httpPorts: ReadonlyArray<number> = []

  static override make(options: ProcessGroupOptions): Promise<ServiceCluster> {
    return new ServiceCluster().create(options)
  }

  protected override async create(options: ProcessGroupOptions): Promise<this> {
    await super.create(options)
    this.httpPorts = await findFreePorts(this.ids.length)
    return this
  }

  /** Returns the origin of a replica's HTTP server. */
  url(id: number): string {
    return `http://127.0.0.1:${this.httpPorts[id - 1]}`
  }

  protected override getCommand(id: number, args: ReadonlyArray<string>): NodeCommand {
    const env = {
      QUORATE_NODES: this.addresses.join(","),
      QUORATE_ID: `${id}`,
      PORT: `${this.httpPorts[id - 1]}`,
      QUORATE_DATA_DIR: this.dataDir(id)
    }
    return { args, env, input: "open" }
  }

  protected override waitUntilReady(program: Program): Promise<string> {
    return program.started
  }
}
