/**
 * Erasure-coded reliable broadcast. The member with the lowest ID is the dealer.
 * @source Cachin and Tessaro, Asynchronous verifiable information dispersal, SRDS 2005
 */
import type { GroupProblem, QuorumSystem } from "quorate"
import { Avid } from "../../gen/avid/v1/avid_quorate.ts"
import { getThreshold, isConsistent, isFragmentOf, reconstruct, toFragments } from "./fragments.ts"
import { HASH_BYTES } from "./merkle.ts"
import { SHARDS_MAX } from "./reedSolomon.ts"

const checkGroup = ({ size }: QuorumSystem): GroupProblem | undefined =>
  size > SHARDS_MAX
    ? { reason: `AVID supports at most ${SHARDS_MAX} nodes`, hint: "use a smaller group" }
    : undefined

export const AvidNode = Avid.protocol(
  {
    // Each node holds one fragment, so every quorum must contain enough correct nodes to decode.
    requires: { faults: "byzantine", nodesMin: (f) => 3 * f + 1, unweighted: true },
    checkGroup
  },
  {
    disperse: ({ message, self, system, forward, wait }) => {
      if (self !== system.member(0)) return wait
      return toFragments(message.data, system).map((fragment, rank) =>
        forward.send(fragment, { to: system.member(rank) })
      )
    },
    send: {
      perNode: true,
      isValid: ({ author, system }) => author === system.member(0),
      each: ({ message, self, system, forward, ignore }) =>
        isFragmentOf(self, message, system) ? forward.echo(message) : ignore("invalid fragment")
    },
    echo: {
      isValid: ({ message, author, system }) => isFragmentOf(author, message, system),
      agreeOn: (fragment) => fragment.root,
      agreed: ({ votes, system, forward, ignore }) =>
        isConsistent(votes.matching, system)
          ? forward.ready({ root: votes.value })
          : ignore("inconsistent fragments")
    },
    ready: {
      isValid: ({ message }) => message.root.length === HASH_BYTES,
      agreeOn: (commitment) => commitment.root,
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.ready({ root: votes.value }),
        quorum: ({ votes, seen, system, reply, wait }) => {
          const echoes = seen("echo").for(votes.value).matching
          if (echoes.length < getThreshold(system)) return wait
          return reply({ data: reconstruct(echoes, system) })
        }
      }
    }
  }
)
