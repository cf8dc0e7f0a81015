/** The places of the messages with which nodes commit one transaction. */
import type { Outcome } from "./gen/mistakes/v1/mistakes_quorate.ts"

export const transaction = { lane: "transaction", index: () => 1 } as const
/** A node sends one message in each round, so it can decide both ways. */
export const decision = { ...transaction, round: (m: Outcome) => Number(m.committed) }
