import { subprotocol } from "quorate"
import { CommonSubset } from "../../gen/subset/v1/subset_quorate.ts"
import { BinaryAgreementNode } from "./agreement.ts"
import { AvidNode } from "./avid.ts"
import type { Validity } from "./validity.ts"

/** An upper bound on the bytes that a proposal adds to the output, beyond its data. */
const OVERHEAD_BYTES = 16

const rbc = subprotocol(AvidNode, {
  call: "disperse",
  key: { proposer: "member" },
  parameters: ({ key, system, bodyBytesMax }, { accepts }: { accepts: Validity }) => ({
    dealer: key.proposer,
    accepts,
    // All proposals must fit in one output, even those of Byzantine nodes.
    valueBytesMax: Math.floor(bodyBytesMax / system.size) - OVERHEAD_BYTES
  })
})
const aba = subprotocol(BinaryAgreementNode, {
  call: "agree",
  key: { proposer: "member" },
  parameters: () => ({ fixedCoins: [true, false] })
})

/**
 * Asynchronous common subset. Once n - f correct nodes have proposed a value, every correct node
 * outputs the same proposals, which are those of at least n - f nodes. A proposal may have up to
 * `bodyBytesMax / n - 16` bytes. The group needs threshold keys. The parameter `accepts`
 * restricts the output to proposals that some correct node has accepted.
 *
 * @source Miller, Xia, Croman, Shi and Song, The Honey Badger of BFT protocols, CCS 2016, figure 4
 */
export const CommonSubsetNode = CommonSubset.protocol(
  {
    parameters: (): { accepts: Validity } => ({ accepts: () => true }),
    subprotocols: { rbc, aba },
    quorums: { enough: ({ n, f }) => n - f }
  },
  {
    // Upon receiving an input, broadcast it.
    propose: ({ message: { data }, self, start }) => start.rbc({ proposer: self }, { data }),
    // Upon delivery of a proposal, vote for it, unless this node has already voted.
    rbc: ({ key, self, start }) => start.aba(key, { yes: [self] }),
    aba: [
      // Upon n - f decisions for a proposal, vote against the rest.
      ({ system, quorums, outputs, start }) => {
        const chosen = system.members.filter((proposer) => outputs.aba({ proposer })?.yes)
        if (!system.isQuorum(chosen, quorums.enough)) return []
        return system.members.map((proposer) => start.aba({ proposer }, { yes: [] }))
      },
      // Once all agreements have decided, wait for the chosen proposals, and output them.
      ({ system, outputs, reply, wait }) => {
        if (!system.members.every((proposer) => outputs.aba({ proposer }))) return []
        const chosen = system.members.filter((proposer) => outputs.aba({ proposer })?.yes)
        const proposals = chosen.flatMap((proposer) => {
          const value = outputs.rbc({ proposer })
          return value === undefined ? [] : { proposer, data: value.data }
        })
        return proposals.length < chosen.length ? wait : reply({ proposals })
      }
    ]
  }
)
