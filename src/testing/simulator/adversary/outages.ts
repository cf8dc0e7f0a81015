/**
 * Bounds the number of nodes that are down at once, for the option `downMax`. A host ignores any
 * fault that would exceed the bound. A fault asks first only so that the report does not list it.
 */
import type { NodeId } from "../../../base/NodeId.ts"

interface Host {
  readonly node: NodeId
  readonly isDown: boolean
}

export class Outages {
  private readonly hosts: Array<Host> = []
  private readonly downMax: number

  constructor(downMax = Number.POSITIVE_INFINITY) {
    this.downMax = downMax
  }

  add(host: Host): void {
    this.hosts.push(host)
  }

  /** Returns the first of these nodes that may go down together, and those that already are. */
  admit(nodes: ReadonlyArray<NodeId>): ReadonlyArray<NodeId> {
    const down = new Set(this.hosts.filter(({ isDown }) => isDown).map(({ node }) => node))
    for (const node of nodes) if (down.size < this.downMax) down.add(node)
    return nodes.filter((node) => down.has(node))
  }

  allows(...nodes: ReadonlyArray<NodeId>): boolean {
    return this.admit(nodes).length === nodes.length
  }
}
