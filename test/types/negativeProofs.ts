/** Type tests for proofs: one that a protocol decodes itself is unusable until it is verified. */
import { fromBinary } from "@bufbuild/protobuf"
import { Proof } from "quorate"
import {
  CommittedSchema,
  Proofs,
  ProposalSchema
} from "../support/golden/ts/proofs/v1/proofs_quorate.ts"
import { idle } from "./assertions.ts"

Proofs.protocol(
  { state: () => ({}), record: CommittedSchema, evolve: () => {} },
  {
    submit: ({ proof, forward }) => forward.propose({ request: proof }),
    propose: idle,
    prepare: ({ message, system, forward, persist, admit, countVotes }) => {
      const { prepared, messages } = fromBinary(CommittedSchema, message.digest)
      const { request } = fromBinary(ProposalSchema, message.digest)
      // @ts-expect-error unverified certificate
      Proof.agreed(Proofs, "prepare", prepared!, system, system.quorum)
      // @ts-expect-error unverified message
      Proof.read(Proofs, "prepare", messages[0]!)
      // @ts-expect-error unverified request
      Proof.readRequest(Proofs, "submit", request!)
      return [
        // @ts-expect-error unverified request
        admit(request!),
        // @ts-expect-error unverified certificate
        countVotes(prepared!),
        // @ts-expect-error a node would deliver its own message without verifying it
        forward.commit({ prepared }),
        // @ts-expect-error unverified list
        forward.commit({ messages }),
        // @ts-expect-error unverified message as a whole
        forward.propose(fromBinary(ProposalSchema, message.digest)),
        // @ts-expect-error `evolve` would receive it as verified
        persist({ prepared })
      ]
    },
    commit: ({ message, verifier, system, persist, ignore }) => {
      const verified = Proof.verify(verifier, CommittedSchema, message.digest)
      if (verified === undefined) return ignore("invalid proof")
      Proof.agreed(Proofs, "prepare", verified.prepared!, system, system.quorum)
      return persist(verified)
    }
  }
)
