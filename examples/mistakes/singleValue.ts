/** Definitions shared by the protocols in which three nodes reach consensus on a single value. */
import type { ModelChecker, Verdict } from "quorate/testing"
import type { Proposal } from "./gen/mistakes/v1/mistakes_quorate.ts"

interface State {
  /** The highest round that the node has joined. It ignores proposals from lower rounds. */
  round: number
  proposal: Pick<Proposal, "round" | "text"> | undefined
  certificate: Proposal | undefined
}
export const stateful = {
  state: (): State => ({ round: 0, proposal: undefined, certificate: undefined }),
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

/** Checks agreement: every reply, to any call, contains the same value. */
export const checkAgreement = (group: Pick<ModelChecker.GroupState<any>, "replies">): Verdict => {
  const texts = new Set(group.replies("propose").map(({ message }: any) => message.text))
  if (texts.size < 2) return { holds: true }
  return { holds: false, reason: `agreement: the nodes chose both ${[...texts].join(" and ")}` }
}

/** The only peer that the leaders (nodes 1 and 3) send to, which keeps the state space small. */
export const VOTER = 2
