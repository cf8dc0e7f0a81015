/** Byzantine dealers, whose fragments all have valid Merkle proofs. */
import type { QuorumSystem } from "quorate"
import { Avid } from "../../gen/avid/v1/avid_quorate.ts"
import { toFragments } from "./fragments.ts"
import { commit } from "./merkle.ts"

type Deal = (value: Uint8Array, system: QuorumSystem) => ReturnType<typeof toFragments>

const makeDealer = (deal: Deal) =>
  Avid.protocol({
    disperse: ({ message, system, forward }) =>
      deal(message.data, system).map((fragment, rank) =>
        forward.send(fragment, { to: system.member(rank) })
      ),
    send: {
      perNode: true,
      // Only one node receives the dealer's own fragment, so nodes decode from different subsets.
      each: ({ message, self, system, forward }) =>
        forward.echo(message, { to: [self, system.member(1)] })
    },
    echo: {
      agreeOn: (fragment) => fragment.root,
      agreed: ({ votes, forward }) => forward.ready({ root: votes.value })
    },
    ready: () => []
  })

/** Gives the last member a fragment of a different value, under a different root. */
const equivocate: Deal = (value, system) => {
  const other = value.map((byte) => byte ^ 1)
  return toFragments(value, system).with(-1, toFragments(other, system).at(-1)!)
}

/** Commits to fragments that do not encode any single value, because the first is corrupted. */
const corrupt: Deal = (value, system) => {
  const shards = toFragments(value, system).map(({ data }) => data)
  const corrupted = shards[0]!.map((byte) => byte ^ 1)
  return commit(shards.with(0, corrupted))
}

export const EquivocatingDealer = makeDealer(equivocate)
export const InconsistentDealer = makeDealer(corrupt)
