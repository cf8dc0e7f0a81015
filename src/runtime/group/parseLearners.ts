/**
 * Parses the `learners` and `agree` keys of a group file.
 *
 * A *learner* is a party that decides values with its own quorums. An *agreement* lists learners
 * that must decide the same value as long as the correct nodes satisfy its `while` rule.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { Agreement, Learner, Learners } from "../../quorum/learners.ts"
import { listRuleMembers } from "../../quorum/quorumRule.ts"
import { formatValue, makeConfigError } from "./errors.ts"
import { type Fields, isObject, parseFields } from "./fields.ts"
import { makeRuleParser } from "./parseQuorums.ts"

const LEARNERS_MAX = 64
const RULE_EXAMPLE = '{ "needed": 3, "of": [1, 2, 3, 4] }'
const LEARNERS_HINT = `expected { "NAME": { "quorum": ${RULE_EXAMPLE} } }`
const AGREE_HINT = `expected [{ "learners": ["NAME"], "while": ${RULE_EXAMPLE} }]`
/**
 * A learner's name must start with a letter. The order of learners matters because the first is the
 * default, and JavaScript would move a name such as "2" to the front of the object.
 */
const NAME = /^[A-Za-z][A-Za-z0-9._-]{0,63}$/

/**
 * Returns the learners, or `undefined` if the group has none.
 *
 * @throws GroupConfigError if the learners or agreements are invalid
 */
export const parseLearners = (
  config: Fields,
  members: ReadonlyArray<NodeId>,
  location: string
): Learners | undefined => {
  checkKeys(config, location)
  if (config["learners"] === undefined) return undefined
  const parseRule = makeRuleParser(members, location)
  const learnersLocation = `${location}: "learners"`
  const names = parseLearnerNames(config["learners"], learnersLocation)
  const parseLearner = (value: unknown, name: string): Learner => {
    const at = `${learnersLocation}.${name}`
    const { quorum } = parseFields(value, at, ["quorum"])
    return { quorum: parseRule(quorum, `${at}.quorum`) }
  }
  const entries = Object.entries(config["learners"] as Fields)
  const named = Object.fromEntries(
    entries.map(([name, value]) => [name, parseLearner(value, name)])
  )
  const agree = parseAgreements(config["agree"], names, parseRule, `${location}: "agree"`)
  const orphan = names.find((name) => !agree.some(({ learners }) => learners.includes(name)))
  if (orphan !== undefined) {
    const reason = `learner "${orphan}" is not in any agreement, so it could decide two values`
    const hint = `add { "learners": ["${orphan}"], "while": … } with the nodes that it trusts`
    throw makeConfigError(`${location}: "agree"`, reason, hint)
  }
  const quorumMembers = Object.values(named).flatMap(({ quorum }) => listRuleMembers(quorum))
  const unusedNode = members.find((node) => !quorumMembers.includes(node))
  if (unusedNode !== undefined) {
    const hint = `add the node to a learner's "quorum" or remove it from "nodes"`
    throw makeConfigError(
      learnersLocation,
      `node ${unusedNode} is not in any learner's quorum`,
      hint
    )
  }
  const { allowStalls = false } = config
  if (typeof allowStalls !== "boolean") {
    const reason = `invalid value ${formatValue(allowStalls)}`
    throw makeConfigError(`${location}: "allowStalls"`, reason, "expected true or false")
  }
  return { named, agree, ...(allowStalls && { allowStalls }) }
}

/** Rejects keys that require `learners` if it is absent, or that conflict with it. */
const checkKeys = (config: Fields, location: string): void => {
  if (config["learners"] === undefined) {
    const strayKey = ["agree", "allowStalls"].find((key) => config[key] !== undefined)
    if (strayKey === undefined) return
    const hint = 'define "learners" or remove this key'
    throw makeConfigError(`${location}: "${strayKey}"`, "the group has no learners", hint)
  }
  if (config["faults"] !== "byzantine") {
    const reason = "learners require the Byzantine fault model"
    throw makeConfigError(`${location}: "learners"`, reason, 'set "faults": "byzantine"')
  }
  if (config["f"] === undefined) return
  const reason =
    'not allowed in a group with learners, where "agree" defines which nodes may be faulty'
  throw makeConfigError(`${location}: "f"`, reason, 'remove "f"')
}

const parseLearnerNames = (value: unknown, location: string): ReadonlyArray<string> => {
  if (!isObject(value))
    throw makeConfigError(location, `${formatValue(value)} is not an object`, LEARNERS_HINT)
  const names = Object.keys(value)
  if (names.length === 0 || names.length > LEARNERS_MAX)
    throw makeConfigError(
      location,
      `invalid number of learners: ${names.length}`,
      `expected 1 to ${LEARNERS_MAX}`
    )
  const invalidName = names.find((name) => !NAME.test(name))
  if (invalidName === undefined) return names
  const hint = 'expected a letter followed by up to 63 letters, digits, ".", "_" or "-"'
  throw makeConfigError(location, `invalid learner name ${formatValue(invalidName)}`, hint)
}

const parseAgreements = (
  value: unknown,
  names: ReadonlyArray<string>,
  parseRule: ReturnType<typeof makeRuleParser>,
  location: string
): ReadonlyArray<Agreement> => {
  if (value === undefined) throw makeConfigError(location, "missing value", AGREE_HINT)
  if (!Array.isArray(value))
    throw makeConfigError(location, `${formatValue(value)} is not a list`, AGREE_HINT)
  return value.map((entry, i) => {
    const at = `${location}[${i}]`
    const { learners, while: rule } = parseFields(entry, at, ["learners", "while"])
    return {
      learners: parseLearnerList(learners, names, `${at}.learners`),
      while: parseRule(rule, `${at}.while`)
    }
  })
}

/** Parses a list of distinct names of defined learners. */
const parseLearnerList = (
  value: unknown,
  names: ReadonlyArray<string>,
  location: string
): ReadonlyArray<string> => {
  const hint = `expected names from ${names.map((name) => `"${name}"`).join(", ")}`
  if (!Array.isArray(value))
    throw makeConfigError(location, `${formatValue(value)} is not a list`, hint)
  const unknown = value.find((name) => !names.includes(name))
  if (unknown !== undefined)
    throw makeConfigError(location, `unknown learner ${formatValue(unknown)}`, hint)
  if (new Set(value).size === value.length) return [...value]
  throw makeConfigError(location, "duplicate learner", "list each learner once")
}
