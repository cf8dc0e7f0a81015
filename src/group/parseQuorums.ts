/**
 * Checks a group file's custom quorums and learners against its members.
 *
 * An *agreement* lists learners that must decide the same value as long as the correct nodes
 * satisfy its `while` rule.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { Learners } from "../quorum/learners.ts"
import type { QuorumRules } from "../quorum/QuorumSystem.ts"
import { listRuleMembers, type QuorumRule } from "../quorum/quorumRule.ts"
import { makeConfigError } from "./errors.ts"
import {
  AGREE_EXAMPLE,
  describeNeeded,
  formatPath,
  type GroupFile,
  RULE_ENTRY
} from "./groupSchema.ts"

const ENTRIES_MAX = 1_024

/**
 * Returns a function that checks a rule and returns it with its keys in the order that the group
 * digest requires. All rules that one function checks may have `ENTRIES_MAX` entries in total.
 */
const makeRuleParser = (members: ReadonlyArray<NodeId>, file: string) => {
  let entries = 0
  const parseRule = (rule: QuorumRule, ...path: ReadonlyArray<PropertyKey>): QuorumRule => {
    const { needed, of } = rule
    const fail = (reason: string, hint: string, ...inner: ReadonlyArray<PropertyKey>) =>
      makeConfigError(`${file}: ${formatPath([...path, ...inner])}`, reason, hint)
    entries += of.length
    if (entries > ENTRIES_MAX)
      throw fail("quorum rules are too large", `use at most ${ENTRIES_MAX} entries in total`)
    if (needed > of.length)
      throw fail(`invalid threshold ${needed}`, `expected ${describeNeeded(rule)}`, "needed")
    const parseEntry = (entry: NodeId | QuorumRule, i: number) => {
      if (typeof entry !== "number") return parseRule(entry, ...path, "of", i)
      if (members.includes(entry)) return entry
      throw fail(`unknown node ${entry}`, `expected ${RULE_ENTRY}`, "of", i)
    }
    return { needed, of: of.map(parseEntry) }
  }
  return parseRule
}

/**
 * Returns the custom quorums sorted by name, so that their order does not affect the group digest.
 *
 * @throws GroupConfigError if a rule is invalid
 */
export const parseQuorums = (
  { quorums = {}, learners = {} }: GroupFile,
  members: ReadonlyArray<NodeId>,
  file: string
): QuorumRules => {
  const conflict = Object.keys(learners).find((name) => Object.hasOwn(quorums, name))
  if (conflict !== undefined) {
    const reason = `quorum name "${conflict}" conflicts with a learner of the same name`
    throw makeConfigError(`${file}: "quorums"`, reason, "rename the quorum or the learner")
  }
  const parseRule = makeRuleParser(members, file)
  const names = Object.keys(quorums).sort()
  return Object.fromEntries(names.map((name) => [name, parseRule(quorums[name]!, "quorums", name)]))
}

/**
 * Returns the learners, or `undefined` if the group has none.
 *
 * @throws GroupConfigError if the learners or agreements are invalid
 */
export const parseLearners = (
  config: Pick<GroupFile, "faults" | "f" | "learners" | "agree" | "allowStalls">,
  members: ReadonlyArray<NodeId>,
  file: string
): Learners | undefined => {
  const fail = (reason: string, hint: string, ...path: ReadonlyArray<PropertyKey>) =>
    makeConfigError(`${file}: ${formatPath(path)}`, reason, hint)
  if (config.learners === undefined) {
    const strayKey = (["agree", "allowStalls"] as const).find((key) => config[key] !== undefined)
    if (strayKey === undefined) return undefined
    throw fail("the group has no learners", 'define "learners" or remove this key', strayKey)
  }
  if (config.faults !== "byzantine")
    throw fail(
      "learners require the Byzantine fault model",
      'set "faults": "byzantine"',
      "learners"
    )
  if (config.f !== undefined) {
    const reason =
      'not allowed in a group with learners, where "agree" defines which nodes may be faulty'
    throw fail(reason, 'remove "f"', "f")
  }
  if (config.agree === undefined) throw fail("missing value", `expected ${AGREE_EXAMPLE}`, "agree")

  const parseRule = makeRuleParser(members, file)
  const names = Object.keys(config.learners)
  const named = Object.fromEntries(
    Object.entries(config.learners).map(([name, { quorum }]) => [
      name,
      { quorum: parseRule(quorum, "learners", name, "quorum") }
    ])
  )
  const agree = config.agree.map(({ learners, while: rule }, i) => {
    const unknown = learners.find((name) => !names.includes(name))
    if (unknown !== undefined) {
      const hint = `expected names from ${names.map((name) => `"${name}"`).join(", ")}`
      throw fail(`unknown learner "${unknown}"`, hint, "agree", i, "learners")
    }
    if (new Set(learners).size < learners.length)
      throw fail("duplicate learner", "list each learner once", "agree", i, "learners")
    return { learners: [...learners], while: parseRule(rule, "agree", i, "while") }
  })
  const orphan = names.find((name) => !agree.some(({ learners }) => learners.includes(name)))
  if (orphan !== undefined) {
    const reason = `learner "${orphan}" is not in any agreement, so it could decide two values`
    const hint = `add { "learners": ["${orphan}"], "while": … } with the nodes that it trusts`
    throw fail(reason, hint, "agree")
  }
  const quorumMembers = Object.values(named).flatMap(({ quorum }) => listRuleMembers(quorum))
  const unusedNode = members.find((node) => !quorumMembers.includes(node))
  if (unusedNode !== undefined) {
    const hint = `add the node to a learner's "quorum" or remove it from "nodes"`
    throw fail(`node ${unusedNode} is not in any learner's quorum`, hint, "learners")
  }
  return { named, agree, ...(config.allowStalls && { allowStalls: true }) }
}
