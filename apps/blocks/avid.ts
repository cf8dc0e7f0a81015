import type { GroupProblem, QuorumSystem } from "quorate"
import { Avid } from "../../gen/avid/v1/avid_quorate.ts"
import { getThreshold, isConsistent, isFragmentOf, reconstruct, toFragments } from "./fragments.ts"
import { HASH_BYTES } from "./merkle.ts"
import { SHARDS_MAX } from "./reedSolomon.ts"
import { acceptAll } from "./validity.ts"

/** The tag and length that precede a value in a reply. */
const FIELD_HEADER_BYTES = 4

const checkGroup = ({ size }: QuorumSystem): GroupProblem | undefined =>
  size > SHARDS_MAX
    ? { reason: `AVID supports at most ${SHARDS_MAX} nodes`, hint: "use a smaller group" }
    : undefined

/**
 * Erasure-coded reliable broadcast. If one correct node outputs a value, all do, and it is the
 * dealer's input if the dealer is correct. The other nodes need no input. Its parameters are:
 * - `dealer`: the node that broadcasts, by default the member with the lowest ID.
 * - `valueBytesMax`: the size of the largest value, by default as much as fits in a message.
 *
 * @source Cachin and Tessaro, Asynchronous verifiable information dispersal, SRDS 2005
 */
export const AvidNode = Avid.protocol(
  {
    // Each node holds one fragment, so every quorum must contain enough correct nodes to decode.
    requires: { faults: "byzantine", nodesMin: (f) => 3 * f + 1, unweighted: true },
    checkGroup,
    parameters: ({ system, bodyBytesMax }) => ({
      dealer: system.member(0),
      valueBytesMax: bodyBytesMax - FIELD_HEADER_BYTES,
      accepts: acceptAll
    })
  },
  {
    disperse: ({ message, self, system, parameters, forward, fail, wait }) => {
      const { dealer, valueBytesMax } = parameters
      if (message.data.length > valueBytesMax)
        return fail("invalid_argument", `value is too large (limit: ${valueBytesMax} bytes)`)
      if (self !== dealer) return wait
      return toFragments(message.data, system).map((fragment, rank) =>
        forward.send(fragment, { to: system.member(rank) })
      )
    },
    send: {
      perNode: true,
      isValid: ({ author, parameters }) => author === parameters.dealer,
      each: ({ message, self, forward, ignore, ...group }) =>
        isFragmentOf(self, message, group) ? forward.echo(message) : ignore("invalid fragment")
    },
    echo: {
      isValid: ({ message, author, ...group }) => isFragmentOf(author, message, group),
      agreeOn: (fragment) => fragment.root,
      agreed: ({ votes, forward, ignore, ...group }) =>
        isConsistent(votes.matching, group)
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
