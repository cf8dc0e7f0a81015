/**
 * Places all messages of the example's single transaction in one consensus instance: index 1 of a
 * lane, which is a numbered sequence of instances.
 */
import type { Outcome } from "./gen/mistakes/v1/mistakes_quorate.ts"

export const transaction = { lane: "transaction", index: () => 1 } as const
/**
 * Puts abort and commit decisions in different rounds. Quorate sends at most one value per phase
 * and round. With a shared round, it would suppress the second decision of a node that decides both
 * ways, and so hide that bug.
 */
export const decision = { ...transaction, round: (m: Outcome) => Number(m.committed) }
