/** In several protocols three nodes choose one text. They share these parts. */
import type { ModelChecker, Verdict } from "quorate/testing"
import { type Proposal, RecordSchema } from "./gen/mistakes/v1/mistakes_quorate.ts"

interface State {
  /** The node takes part in no lower round. */
  round: number
  proposal: Proposal | undefined
  certificate: Proposal | undefined
}
export const stateful = {
  state: (): State => ({ round: 0, proposal: undefined, certificate: undefined }),
  record: RecordSchema,
  lanes: { decision: { rounds: "latest" } }
} as const
export const decision = {
  lane: "decision",
  index: () => 1,
  round: (m: { round: number }) => m.round
} as const
export const newest = (proposals: ReadonlyArray<Proposal>): Proposal | undefined =>
  proposals.toSorted((a, b) => b.round - a.round)[0]

export const calls = { propose: [{ text: "a" }, { text: "b" }] }

/** The answers to all calls are one text. */
export const checkAgreement = (group: Pick<ModelChecker.GroupState<any>, "replies">): Verdict => {
  const texts = new Set(group.replies("propose").map(({ message }: any) => message.text))
  return texts.size < 2 ? { holds: true } : { holds: false, reason: `chosen: ${[...texts].join()}` }
}

/** Nodes 1 and 3 lead, and reach only this node. So there are fewer orders to try. */
export const VOTER = 2
