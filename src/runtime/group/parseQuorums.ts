/** Parses a group file's custom quorums, which are nested threshold rules. */
import type { NodeId } from "../../base/NodeId.ts"
import type { QuorumRules } from "../../quorum/QuorumSystem.ts"
import type { QuorumRule } from "../../quorum/quorumRule.ts"
import { formatValue, makeConfigError } from "./errors.ts"
import { isObject } from "./fields.ts"

const QUORUMS_MAX = 64
const PARTS_MAX = 1_024
const DEPTH_MAX = 8
const RULE_EXAMPLE = '{ "needed": 2, "of": [1, 2, 3] }'
const PART_HINT = 'expected a node ID or a nested { "needed": …, "of": … } rule'

/** @throws GroupConfigError if a rule is invalid or the rules exceed the size limits */
export const parseQuorums = (
  value: unknown,
  members: ReadonlyArray<NodeId>,
  location: string
): QuorumRules => {
  if (value === undefined) return {}
  const quorumsLocation = `${location}: "quorums"`
  if (!isObject(value))
    throw makeConfigError(
      quorumsLocation,
      `${formatValue(value)} is not an object`,
      `expected { "NAME": ${RULE_EXAMPLE} }`
    )
  const entries = Object.entries(value)
  if (entries.length > QUORUMS_MAX)
    throw makeConfigError(
      quorumsLocation,
      `too many quorums: ${entries.length}`,
      `define at most ${QUORUMS_MAX}`
    )
  const parseRule = makeRuleParser(members, quorumsLocation)
  // Members compare a digest of their configurations, which covers these rules. Sort by name, so
  // that two files that list the same quorums in a different order have the same digest.
  const sorted = entries.sort(([a], [b]) => (a < b ? -1 : 1))
  return Object.fromEntries(
    sorted.map(([name, rule]) => [name, parseRule(rule, `${quorumsLocation}.${name}`)])
  )
}

/**
 * Returns a parser for the rules at `location`. All rules that one parser reads may together
 * contain at most `PARTS_MAX` entries.
 */
export const makeRuleParser = (members: ReadonlyArray<NodeId>, location: string) => {
  let parts = 0
  const parseRule = (rule: unknown, at: string, depth = 1): QuorumRule => {
    const { needed, of, ...unknownFields } = isObject(rule) ? rule : {}
    if (!Array.isArray(of) || Object.keys(unknownFields).length > 0)
      throw makeConfigError(at, "invalid quorum rule", `expected a rule such as ${RULE_EXAMPLE}`)
    parts += of.length
    if (parts > PARTS_MAX || depth > DEPTH_MAX) {
      const limits = `at most ${PARTS_MAX} entries and ${DEPTH_MAX} levels of nesting`
      throw makeConfigError(location, "quorum rules are too large", `use ${limits}`)
    }
    if (!Number.isSafeInteger(needed) || Number(needed) < 1 || Number(needed) > of.length) {
      const hint =
        `expected an integer from 1 to ${Math.max(1, of.length)}, ` +
        `the number of entries in "of"`
      throw makeConfigError(at, `invalid "needed" value ${formatValue(needed)}`, hint)
    }
    const parsePart = (part: unknown, i: number) => {
      const inner = `${at}.of[${i}]`
      if (isObject(part)) return parseRule(part, inner, depth + 1)
      const node = members.find((id) => id === part)
      if (node !== undefined) return node
      throw makeConfigError(inner, `unknown node ${formatValue(part)}`, PART_HINT)
    }
    return { needed: Number(needed), of: of.map(parsePart) }
  }
  return parseRule
}
