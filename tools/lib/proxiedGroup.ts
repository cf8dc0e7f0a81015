/** Group files in which a proxy stands between every two processes, so that each link can fail. */
import { writeFile } from "node:fs/promises"
import { join } from "node:path"
import { FaultProxy } from "./faultProxy.ts"

/** The way on which a process dials a node. */
interface ProxiedLink {
  /** A node's id; 0: a client. */
  readonly from: number
  readonly to: number
  readonly proxy: FaultProxy
}

/** A group file; `nodes` have the addresses on which they listen. */
interface Group {
  readonly nodes: ReadonlyArray<{ readonly address: string }>
}

export class ProxiedGroup {
  readonly links: Array<ProxiedLink> = []
  private readonly folder: string
  private readonly group: Group
  private readonly seed: number

  constructor(folder: string, group: Group, seed: number) {
    this.folder = folder
    this.group = group
    this.seed = seed
  }

  /** Writes the file of a process. @param self the id of its node; 0: it is a client */
  async fileOf(name: string, self: number): Promise<string> {
    const nodes = []
    for (const [i, node] of this.group.nodes.entries()) {
      const id = i + 1
      const address = id === self ? node.address : await this.proxied(self, id, node.address)
      nodes.push({ id, ...node, address })
    }
    const path = join(this.folder, `${name}.json`)
    await writeFile(path, JSON.stringify({ ...this.group, nodes }))
    return path
  }

  private async proxied(from: number, to: number, target: string): Promise<string> {
    const seed = this.seed * 1_000 + this.links.length
    const proxy = await FaultProxy.open({ target, seed })
    this.links.push({ from, to, proxy })
    return proxy.address
  }

  async close(): Promise<void> {
    await Promise.all(this.links.map(({ proxy }) => proxy.close()))
  }
}
