import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { NodeCore } from "../../../replica/replicaCore.ts"
import type { FetchAnswer } from "../../../replica/transfer/offers.ts"
import type { ServeFetch } from "../network/simFetches.ts"
import { garbled } from "./forgedMessages.ts"
import type { Decorate } from "./simNodeOptions.ts"

/** Serves the fetches of peers. Half of the answers of a Byzantine node are false. */
export const serveFetches =
  (
    core: NodeCore,
    {
      node,
      adversary,
      random,
      decorate
    }: {
      readonly node: NodeId
      readonly adversary: object | undefined
      readonly random: Prng
      readonly decorate: Decorate
    }
  ): ServeFetch =>
  (peer, range) => {
    const answer = core.fetches.serve(peer, range)
    if (adversary !== undefined && random.chance(500)) return falseAnswer(random, answer)
    return decorate.fetch === undefined ? answer : decorate.fetch(answer, node)
  }

/** Returns the answer of a Byzantine node in place of `answer`. */
export const falseAnswer = (random: Prng, answer: FetchAnswer): FetchAnswer | undefined => {
  if (random.chance(200)) return undefined
  if (random.chance(200)) return { kind: "later", waitMs: random.below(10_000) }
  if (answer.kind !== "given") return { kind: "given", bytes: garbled(random, new Uint8Array(99)) }
  if (random.chance(200)) return { kind: "not_offered" }
  return { kind: "given", bytes: garbled(random, answer.bytes) }
}
