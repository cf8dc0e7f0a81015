/** The partitions that triggered faults draw around the *actor*, the node that has just acted. */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { type Endpoint, formatNodes, isNode } from "../network/endpoints.ts"

/**
 * - isolate: a minority with the actor exchanges no messages with the rest.
 * - mute: that minority receives messages, but sends at most a few more. A leader can then
 *   replicate one entry but not the next, and decide on its own.
 */
export const SHAPES = ["isolate", "mute"] as const
export type Shape = (typeof SHAPES)[number]

export interface Partition {
  readonly shape: Shape
  readonly isHeld: (from: Endpoint, to: Endpoint) => boolean
  /** Returns true for the minority, and for the clients that are with it. */
  readonly isInside: (end: Endpoint) => boolean
  /** Describes the partition, such as "node 2 was isolated". */
  readonly text: string
}

export interface Endpoints {
  readonly nodes: ReadonlyArray<NodeId>
  readonly clients: ReadonlyArray<Endpoint>
  readonly byzantine: ReadonlySet<NodeId>
  /** Returns true if the other nodes still form a quorum without these. */
  readonly canSpare: (nodes: ReadonlyArray<NodeId>) => boolean
}

/**
 * @param candidates the nodes to put in the minority for as long as the rest can spare them
 * @param bridges the probability, per mille, that a Byzantine node takes part on both sides
 */
export const drawPartition = (
  shape: Shape,
  candidates: ReadonlyArray<NodeId>,
  { nodes, clients, byzantine, canSpare }: Endpoints,
  bridges: number,
  random: Prng
): Partition => {
  const some = (ends: Iterable<Endpoint>, perMille: number) =>
    new Set([...ends].filter(() => random.chance(perMille)))
  const [actor, ...preferred] = candidates as [NodeId, ...Array<NodeId>]
  const others = random.shuffled(nodes.filter((it) => it !== actor && !byzantine.has(it)))
  const minority = [actor]
  // The largest minority leaves a bare quorum, which overlaps least with the previous quorum.
  const growth = random.pick([300, 1000])
  for (const node of new Set([...preferred, ...others]).difference(new Set(minority)))
    if (canSpare([...minority, node]) && (preferred.includes(node) || random.chance(growth)))
      minority.push(node)
  const inside = new Set([...minority, ...some(clients, 300)])
  const isInside = (end: Endpoint) => inside.has(end)
  const were = minority.length === 1 ? "was" : "were"
  if (shape === "mute") {
    const isHeld = (from: Endpoint, to: Endpoint) =>
      isNode(from) && isNode(to) && isInside(from) && !isInside(to)
    return { shape, isHeld, isInside, text: `${formatNodes(minority)} ${were} muted` }
  }
  const exempt = new Set([...some(clients, 500), ...some(byzantine, bridges)])
  const isHeld = (from: Endpoint, to: Endpoint) =>
    isInside(from) !== isInside(to) && !exempt.has(from) && !exempt.has(to)
  const reached = [...exempt].filter((it) => isNode(it) && !isInside(it))
  const except = reached.length === 0 ? "" : ` (except for ${formatNodes(reached)})`
  return { shape, isHeld, isInside, text: `${formatNodes(minority)} ${were} isolated${except}` }
}
