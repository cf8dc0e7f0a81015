/** Explains a failed call to the operator when the cause is a lost quorum. */
import * as Effect from "effect/Effect"
import { Group, type PeerStatus, type QuorumSystem } from "quorate"
import { CommandError, NO_QUORUM_HINT } from "../../../../cli/shared/errors.ts"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { formatCount } from "../../../../src/base/formatCount.ts"
import { RankSet } from "../../../../src/base/rankSet.ts"
import { isTransient } from "../client.ts"

/**
 * Describes the missing quorum, or returns `undefined` if enough nodes are reachable. Writes need
 * an "accept" quorum, and reads and elections need an "elect" quorum.
 */
export const describeNoQuorum = (
  system: QuorumSystem,
  nodes: ReadonlyArray<PeerStatus>
): string | undefined => {
  const ranks = nodes.filter(({ isUp }) => isUp).map(({ node }) => system.rank(node))
  const reachable = RankSet.of(system.size, ranks)
  const missing = ["accept", "elect"]
    .map((name) => system.named(name, system.quorum))
    .find((quorum) => !quorum.has(reachable))
  if (missing === undefined) return undefined
  // A quorum rule such as "one node in each zone" can fail with any number of nodes.
  const needed =
    reachable.count < missing.sizeMin
      ? `${missing.sizeMin} required`
      : `but they do not form an "${missing.name}" quorum`
  const unreachable = nodes
    .filter(({ isUp }) => !isUp)
    .sort((a, b) => a.node - b.node)
    .map(({ node, detail }) => `node ${node} (${detail})`)
  const count = `${reachable.count} of ${formatCount(system.size, "node")} reachable`
  return `no quorum: ${count}, ${needed}; unreachable: ${unreachable.join(", ")}`
}

/** Describes the quorum that the client cannot reach now, or returns `undefined`. */
export const findNoQuorum = Effect.gen(function* () {
  return describeNoQuorum((yield* Group).system, yield* Paxos.nodes)
})

/** Replaces a transient call error with a "no quorum" error if too few nodes are reachable. */
export const explainNoQuorum = <A, E extends { readonly _tag: string }, R>(
  command: Effect.Effect<A, E, R>
) =>
  Effect.catch(
    command,
    Effect.fnUntraced(function* (error) {
      if (!isTransient(error)) return yield* Effect.fail(error)
      const problem = yield* findNoQuorum
      if (problem === undefined) return yield* Effect.fail(error)
      const isInDoubt = error.method.endsWith("/Submit") && error.tookEffect === "maybe"
      const outcome = isInDoubt ? "; the write may still take effect" : ""
      return yield* new CommandError(`${problem}${outcome}; ${NO_QUORUM_HINT}`)
    })
  )
