import { readFileSync } from "node:fs"
import type { Agreement, Learner } from "../../src/quorum/learners.ts"
import { type GroupConfig, parseGroup } from "../../src/runtime/group/Group.ts"

interface RedAndBlue extends GroupConfig {
  readonly learners: {
    readonly red: Learner
    readonly blue: Learner
  }
  readonly agree: ReadonlyArray<Agreement>
}
const FILE = new URL("learners.json", import.meta.url)

/** Five nodes, and two learners. Each trusts three of four nodes, and both trust the same three. */
export const RED_AND_BLUE: RedAndBlue = JSON.parse(readFileSync(FILE, "utf8"))

const group = parseGroup(RED_AND_BLUE, "learners.json")
if (!("system" in group)) throw group
/** The group as red sees it: node 5 may always be faulty, and one of the others. */
export const RED = group.system
