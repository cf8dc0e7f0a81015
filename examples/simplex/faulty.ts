/** An equivocating leader: it proposes a block of requests to some nodes and none to the rest. */
import { Attack } from "quorate/testing"
import { Simplex } from "./gen/simplex/v1/simplex_quorate.ts"

export const equivocating = Attack.equivocate(Simplex, { propose: () => ({ requests: [] }) })
