import { EPaxosNode } from "../../../examples/epaxos/epaxos.ts"
import { clients, isLinearizable } from "../../../examples/epaxos/register.ts"
import { defineSuite } from "../bug.ts"

const EPAXOS = "examples/epaxos/epaxos.ts"
const UNSAFE = /agreement|not linearizable|conflicting/

export const suite = defineSuite(
  { protocol: EPaxosNode, options: { nodes: 3, clients }, property: isLinearizable },
  {
    "epaxos-recovery-ignores-fast-path": {
      summary: "A recovery runs phase 1 again, although the fast path may have committed",
      source: "Moraru et al., 2013, figure 3",
      edits: { [EPAXOS]: [["isOwnerSilent && ", "false && "]] },
      violation: UNSAFE
    },
    "epaxos-one-ballot": {
      summary: "A recovery compares the ballots of the promises instead of those of the votes",
      source: "Sutra, 2020",
      edits: { [EPAXOS]: [["b.voted - a.voted", "b.ballot - a.ballot"]] },
      violation: UNSAFE,
      isRare: true
    },
    "epaxos-unmerged-attributes": {
      summary: "The slow path accepts the leader's attributes without those of the replies",
      source: "Moraru et al., 2013, figure 2",
      edits: { [EPAXOS]: [["...own, ...attributes,", "...own,"]] },
      violation: UNSAFE
    }
  }
)
