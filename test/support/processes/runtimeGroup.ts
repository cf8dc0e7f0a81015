/** An encrypted group of the reliable broadcast, whose nodes run on different runtimes. */
import { join } from "node:path"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { ROOT } from "../../repository/sources.ts"
import type { GroupOptions } from "../groupFiles.ts"
import { type NodeCommand, ProcessGroup } from "./processGroup.ts"

const PROGRAMS = join(ROOT, "tools/release/node_modules/.bin")

/** The executables of the runtimes, which `npm run test:system` installs. */
export const RUNTIMES = {
  "Node.js": process.execPath,
  Bun: join(PROGRAMS, "bun"),
  Deno: join(PROGRAMS, "deno")
}
export type Runtime = keyof typeof RUNTIMES

export class RuntimeGroup extends ProcessGroup {
  /** A command that starts the nodes from now on. */
  within: ReadonlyArray<string> = []
  private nodeRuntimes: ReadonlyArray<Runtime> = []

  /** Writes the files of a group with one node for each runtime, and one listed client. */
  static async on(runtimes: ReadonlyArray<Runtime>, options?: GroupOptions): Promise<RuntimeGroup> {
    const group = new RuntimeGroup()
    group.nodeRuntimes = runtimes
    return await group.create({
      program: "test/support/programs/keyedNode.ts",
      size: runtimes.length,
      keys: true,
      security: "encrypted",
      clients: [group.makeKey("client")],
      ...options
    })
  }

  protected override getCommand(id: NodeId): NodeCommand {
    return {
      runtime: RUNTIMES[this.nodeRuntimes[id - 1]!],
      args: [`${id}`, this.keyFile(id)],
      cwd: this.folder,
      within: this.within
    }
  }
}
