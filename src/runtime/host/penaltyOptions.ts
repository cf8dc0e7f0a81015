/** Validates a member's `penalties` option and converts it to the form that the core uses. */

import type { Evidence } from "../../protocol/Proof.ts"
import type { PenaltyOptions, PenaltyPolicy } from "../../server/accounts.ts"
import type { Evidence as Kept } from "../../wire/messages/signedMessage.ts"
import { toSignedMessage } from "../../wire/messages/signedMessage.ts"

/** Configures how a node responds to members that violate the protocol. */
export interface PenaltyConfig extends Partial<PenaltyPolicy> {
  /**
   * Called with evidence of each new equivocation: two conflicting messages from one member for the
   * same phase, instance and round. It must not throw.
   */
  readonly onEvidence?: (evidence: Evidence) => void
}

/** Returns the problem with the options, if there is one. */
export const validatePenalties = ({
  onFault = "report"
}: PenaltyConfig): { readonly reason: string; readonly hint: string } | undefined => {
  if (onFault === "report" || onFault === "disconnect") return undefined
  const reason = `invalid penalties.onFault value ${JSON.stringify(onFault)}`
  return { reason, hint: 'expected "report" or "disconnect"' }
}

/** @param isAuthenticated whether the group's connections authenticate each peer's identity */
export const toPenaltyOptions = (
  { onEvidence, ...policy }: PenaltyConfig,
  isAuthenticated: boolean
): PenaltyOptions => ({
  ...policy,
  // An attacker could otherwise get a member banned by impersonating it.
  ...(!isAuthenticated && { onFault: "report" }),
  ...(onEvidence && { onEvidence: (evidence) => onEvidence(toEvidence(evidence)) })
})

/** Converts the core's evidence to signed messages, which a third party can verify. */
const toEvidence = ({ first, second, signatures, ...position }: Kept): Evidence => ({
  author: position.author,
  proven: signatures !== undefined,
  messages: [
    toSignedMessage({ ...position, body: first, signature: signatures?.[0] ?? NO_SIGNATURE }),
    toSignedMessage({ ...position, body: second, signature: signatures?.[1] ?? NO_SIGNATURE })
  ]
})
const NO_SIGNATURE = new Uint8Array(0)
