import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { RangeReply } from "../../../server/transfer/offers.ts"
import type { StateTransfer } from "../../../server/transfer/stateTransfer.ts"
import { garble } from "../adversary/forgedMessages.ts"
import type { ServeFetch } from "../network/simFetches.ts"
import type { ReplicaDecorator } from "./simReplicaOptions.ts"

/** Serves peers' state transfer requests. A Byzantine node falsifies half of its responses. */
export const serveFetches =
  (
    transfer: StateTransfer,
    {
      node,
      corrupter,
      random,
      decorate
    }: {
      readonly node: NodeId
      readonly corrupter: object | undefined
      readonly random: Prng
      readonly decorate: ReplicaDecorator
    }
  ): ServeFetch =>
  (peer, range) => {
    const answer = transfer.serve(peer, range)
    if (corrupter !== undefined && random.chance(500)) return forgeFetchReply(random, answer)
    return decorate.fetch === undefined ? answer : decorate.fetch(answer, node)
  }

/** Returns a Byzantine replacement for `answer`, or `undefined` to send no response. */
export const forgeFetchReply = (random: Prng, answer: RangeReply): RangeReply | undefined => {
  if (random.chance(200)) return undefined
  if (random.chance(200)) return { kind: "throttled", waitMs: random.below(10_000) }
  if (answer.kind !== "ok") return { kind: "ok", bytes: garble(random, new Uint8Array(99)) }
  if (random.chance(200)) return { kind: "not_offered" }
  return { kind: "ok", bytes: garble(random, answer.bytes) }
}
