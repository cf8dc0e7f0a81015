/** An equivocating node: in each phase, half of its peers receive the opposite value. */
import { Attack } from "quorate/testing"
import { BinaryAgreement } from "./gen/agreement/v1/agreement_quorate.ts"

export const equivocating = Attack.equivocate(BinaryAgreement, {
  aux: ({ yes }) => ({ yes: !yes }),
  conf: ({ values }) => ({ values: [!values[0]] }),
  term: ({ yes }) => ({ yes: !yes })
})
