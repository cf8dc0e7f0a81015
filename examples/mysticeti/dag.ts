/**
 * The DAG of blocks, and the rules that derive a total order from it. All functions are pure.
 *
 * Each round has one leader. A block of round r + 1 *supports* the leader's block of round r if it
 * references that block. A block of round r + 2 *certifies* the leader's block if it references a
 * quorum of supporters. An equivocating author can have several blocks in a round, so blocks are
 * identified by their digests, and quorums are always sets of authors.
 *
 * @source Babel et al., Mysticeti, NDSS 2025, algorithms 1 to 3
 */
import type { NodeId, Proof, QuorumSystem } from "quorate"
import type { BlockRef } from "./gen/mysticeti/v1/mysticeti_quorate.ts"

/** A stored block. Its requests stay encoded in `proof` until the block is ordered. */
export interface Vertex {
  /** The block's digest, in hexadecimal. */
  readonly id: string
  readonly author: NodeId
  readonly round: number
  readonly timeMs: number
  readonly parents: ReadonlyArray<Edge>
  readonly hasRequests: boolean
  readonly proof: Proof.Verified<Proof.SignedMessage>
  /** Whether the block references a quorum of the previous round, as every correct block does. */
  readonly hasQuorum: boolean
  /** The ID of the previous round's leader block that this block supports, or "". */
  readonly supports: string
  /** The ID of the leader block, two rounds earlier, that this block certifies, or "". */
  readonly certifies: string
}
type Edge = Pick<Vertex, "round" | "id">
type Child = Pick<Vertex, "round" | "parents">

/** The blocks by round and ID. */
export type Dag = ReadonlyMap<number, ReadonlyMap<string, Vertex>>

/** The outcome of a round: the leader's committed block, or no block. */
export type Decision = Vertex | "skip"

export const toId = (digest: Uint8Array) => Buffer.from(digest).toString("hex")
export const toEdge = ({ round, digest }: BlockRef): Edge => ({ round, id: toId(digest) })
export const toBlockRef = ({ round, id }: Edge) => ({ round, digest: Buffer.from(id, "hex") })

/**
 * A commit is guaranteed only after three consecutive rounds with correct leaders. Among 3f + 1
 * nodes, round-robin order contains such a run. With weights, every third node may be Byzantine, so
 * each node leads three rounds in a row.
 */
const getRoundsPerLeader = (system: QuorumSystem): number => (system.isWeighted ? 3 : 1)

export const getLeader = (round: number, system: QuorumSystem): NodeId =>
  system.member(Math.floor(round / getRoundsPerLeader(system)) % system.size)

/** Returns the maximum number of consecutive rounds whose leaders can all be faulty. */
export const getFaultyRoundsMax = (system: QuorumSystem): number => {
  const { members } = system
  let leaders = 0
  for (const first of members.keys()) {
    const rotation = [...members.slice(first), ...members.slice(0, first)]
    while (system.isQuorum(rotation.slice(leaders + 1))) leaders++
  }
  return leaders * getRoundsPerLeader(system)
}

export const getBlocks = (dag: Dag, round: number): Array<Vertex> => [
  ...(dag.get(round)?.values() ?? [])
]

export const isQuorum = (blocks: ReadonlyArray<Vertex>, system: QuorumSystem): boolean =>
  system.isQuorum(blocks.map(({ author }) => author))

/** Returns the block's parents, except those in discarded rounds. */
const getParents = (dag: Dag, { parents }: Child): Array<Vertex> =>
  parents.map(({ round, id }) => dag.get(round)?.get(id)).filter((parent) => parent !== undefined)

/** Returns the block's parents in the round just before its own. */
const getDirectParents = (dag: Dag, block: Child): Array<Vertex> =>
  getParents(dag, block).filter(({ round }) => round === block.round - 1)

/** Returns the value of `field` that a quorum of the blocks share, even the empty string. */
export const getAgreed = (
  blocks: ReadonlyArray<Vertex>,
  field: "supports" | "certifies",
  system: QuorumSystem
): string | undefined => {
  for (const [id, matching] of Map.groupBy(blocks, (block) => block[field]))
    if (isQuorum(matching, system)) return id
  return undefined
}

/** The paper's `IsVote` and `IsCert`, which are evaluated once, when a block is stored. */
export const findPatterns = (dag: Dag, block: Child, system: QuorumSystem) => {
  const parents = getDirectParents(dag, block)
  const leader = getLeader(block.round - 1, system)
  return {
    hasQuorum: block.round === 1 || isQuorum(parents, system),
    supports: parents.find(({ author }) => author === leader)?.id ?? "",
    certifies: getAgreed(parents, "supports", system) ?? ""
  }
}

/** Returns the block and its ancestors, without following the blocks that `includes` rejects. */
const getHistory = (dag: Dag, block: Vertex, includes: (ancestor: Vertex) => boolean) => {
  const found = new Map([[block.id, block]])
  for (const child of found.values())
    for (const parent of getParents(dag, child)) if (includes(parent)) found.set(parent.id, parent)
  return [...found.values()]
}

/** The paper's `TryDirectDecide`. */
export const decideDirectly = (
  dag: Dag,
  round: number,
  system: QuorumSystem
): Decision | undefined => {
  if (getAgreed(getBlocks(dag, round + 1), "supports", system) === "") return "skip"
  const certified = getAgreed(getBlocks(dag, round + 2), "certifies", system)
  return certified ? dag.get(round)!.get(certified) : undefined
}

/**
 * The paper's `TryIndirectDecide`. The *anchor* is the first leader, at least three rounds later,
 * that is not skipped. If any node committed this round directly, then a quorum certified its
 * leader, and the anchor's history contains one of those certificates.
 */
const decideIndirectly = (
  dag: Dag,
  round: number,
  later: ReadonlyMap<number, Decision | undefined>
): Decision | undefined => {
  let anchorRound = round + 3
  while (later.get(anchorRound) === "skip") anchorRound++
  const anchor = later.get(anchorRound) as Vertex | undefined
  if (anchor === undefined) return undefined
  const certificate = getHistory(dag, anchor, (block) => block.round >= round + 2).find(
    (block) => block.round === round + 2 && block.certifies !== ""
  )
  return certificate === undefined ? "skip" : dag.get(round)!.get(certificate.certifies)
}

/** The paper's `TryDecide`: the decisions for the rounds after `decided`, up to the first gap. */
export const decide = (dag: Dag, decided: number, system: QuorumSystem): Array<Decision> => {
  let top = decided
  while (isQuorum(getBlocks(dag, top + 2), system)) top++
  const known = new Map<number, Decision | undefined>()
  for (let round = top; round > decided; round--)
    known.set(round, decideDirectly(dag, round, system) ?? decideIndirectly(dag, round, known))
  const decisions: Array<Decision> = []
  for (let next = known.get(decided + 1); next; next = known.get(decided + 1 + decisions.length))
    decisions.push(next)
  return decisions
}

/**
 * Returns the blocks that a committed leader adds to the total order, and the updated `ordered`.
 *
 * The history ends `depth` rounds below the leader. That bound depends on the leader alone, so it
 * is the same on every node, however many rounds the node has discarded. At most one block is
 * ordered per author and round.
 *
 * @param before the round of each member's last ordered block, by rank
 */
export const linearize = (
  dag: Dag,
  leader: Vertex,
  before: ReadonlyArray<number>,
  depth: number,
  system: QuorumSystem
) => {
  const ordered = [...before]
  const isNew = ({ author, round }: Vertex) =>
    round > leader.round - depth && round > ordered[system.rank(author)]!
  const history = getHistory(dag, leader, isNew)
  const blocks: Array<Vertex> = []
  for (const block of history.sort((a, b) => a.round - b.round || (a.id < b.id ? -1 : 1))) {
    if (!isNew(block)) continue
    ordered[system.rank(block.author)] = block.round
    blocks.push(block)
  }
  return { blocks, ordered }
}

/**
 * Returns the (f + 1)th latest timestamp among the block's direct parents, counting by weight.
 * Byzantine authors cannot move it outside the range of the correct authors' timestamps.
 */
export const getAgreedTimeMs = (dag: Dag, block: Child, system: QuorumSystem): number => {
  const authors: Array<NodeId> = []
  for (const parent of getDirectParents(dag, block).sort((a, b) => b.timeMs - a.timeMs)) {
    authors.push(parent.author)
    if (system.isQuorum(authors, system.oneCorrect)) return parent.timeMs
  }
  return 0
}

/**
 * Selects the parents for a new block: each author's latest block in the `depth` previous rounds.
 * Without the older parents, a node whose blocks always arrive late would never have one ordered.
 */
export const selectParents = (dag: Dag, round: number, depth: number, system: QuorumSystem) => {
  const latest = new Map<NodeId, Vertex>()
  for (let below = round - 1; below >= round - depth && latest.size < system.size; below--)
    for (const block of getBlocks(dag, below))
      if (block.hasQuorum && !latest.has(block.author)) latest.set(block.author, block)
  return [...latest.values()]
}
