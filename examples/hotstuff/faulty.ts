/** A Byzantine node. As the leader, it shows some nodes the commands, and others an empty block. */
import { Attack } from "quorate/testing"
import { HotStuff } from "./gen/hotstuff/v1/hotstuff_quorate.ts"

export const equivocating = Attack.equivocate(HotStuff, { propose: () => ({ requests: [] }) })
