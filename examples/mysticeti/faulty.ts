/** An equivocating node: in every round, it sends half of its peers a block without requests. */
import { Attack } from "quorate/testing"
import { Mysticeti } from "./gen/mysticeti/v1/mysticeti_quorate.ts"

export const equivocating = Attack.equivocate(Mysticeti, {
  propose: ({ timeMs }) => ({ requests: [], timeMs: timeMs + 1 })
})
