/**
 * Implements the code generator's golden `Proofs` service. A signed request is proposed, prepared
 * and committed. Commit messages contain the certificate from the prepare phase.
 */
import { fromBinary } from "@bufbuild/protobuf"
import { Proof } from "quorate"
import { bytesEqual } from "../../../src/base/bytes.ts"
import { CommandSchema, Proofs } from "../golden/ts/proofs/v1/proofs_quorate.ts"

export { Proofs }
export const PREPARE = "proofs.v1.Proofs/Prepare"

/** A committed request, with the certificate that a node received. */
export interface Committed {
  readonly node: number
  readonly certificate: Proof.Certificate
}

export const makeProofProtocol = (committed: Array<Committed> = []) =>
  Proofs.protocol({
    submit: ({ proof, forward }) => forward.propose({ request: proof }),
    // The client's signature proves that the proposed request is authentic.
    propose: ({ message, call, self, seen, forward, ignore }) => {
      if (message.request === undefined) return ignore("no request")
      // A Byzantine node could split the prepare votes by replaying a different call's request.
      const { session, index } = message.request
      if (index !== call.index || !bytesEqual(session, call.session)) return ignore("wrong call")
      const hasPrepared = seen("prepare").all.some(({ from }) => from === self)
      return hasPrepared ? [] : forward.prepare({ digest: message.request.body })
    },
    prepare: {
      agreeOn: (m) => m.digest,
      agreed: ({ votes, forward }) =>
        forward.commit({ digest: votes.value, prepared: votes.certificate })
    },
    commit: {
      agreeOn: (m) => m.digest,
      each: ({ votes, system, self, reply, ignore, countVotes }) => {
        const { prepared } = votes.message
        const proven = prepared && Proof.agreed(Proofs, "prepare", prepared, system, system.quorum)
        if (proven === undefined) return ignore("no certificate")
        committed.push({ node: self, certificate: prepared! })
        const counted = countVotes(prepared!)
        if (!votes.agreed(system.quorum)) return counted
        const { text } = fromBinary(CommandSchema, votes.value)
        return [counted, reply({ text })]
      }
    }
  })
