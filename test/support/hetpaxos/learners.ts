import { readFileSync } from "node:fs"
import { type GroupConfig, parseGroup } from "../../../src/group/Group.ts"
import type { Agreement, Learner } from "../../../src/quorum/learners.ts"

interface RedAndBlue extends GroupConfig {
  readonly learners: {
    readonly red: Learner
    readonly blue: Learner
  }
  readonly agree: ReadonlyArray<Agreement>
}
const FILE = new URL("../learners.json", import.meta.url)

/** Five nodes and two learners. Each learner trusts three of four nodes, and they share three. */
export const RED_AND_BLUE: RedAndBlue = JSON.parse(readFileSync(FILE, "utf8"))

const group = parseGroup(RED_AND_BLUE, "learners.json")
if (!("system" in group)) throw group
/** The red learner's quorum system, which tolerates faults of node 5 and one other node. */
export const RED = group.system
