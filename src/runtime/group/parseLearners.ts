/** Parses the learners of a group file, and which members they trust. */
import type { NodeId } from "../../base/NodeId.ts"
import type { Agreement, Learner, Learners } from "../../quorum/learners.ts"
import { listRuleMembers } from "../../quorum/quorumRule.ts"
import { formatValue, makeConfigError } from "./errors.ts"
import { type Fields, isObject, parseFields } from "./fields.ts"
import { makeRuleParser } from "./parseQuorums.ts"

const LEARNERS_MAX = 64
const RULE_EXAMPLE = '{ "needed": 3, "of": [1, 2, 3, 4] }'
const LEARNERS_HINT = `write { "NAME": { "quorum": ${RULE_EXAMPLE} } }`
const AGREE_HINT = `write [{ "learners": ["NAME"], "while": ${RULE_EXAMPLE} }]`
/** Objects keep the order of such names, and the order of learners has a meaning. */
const NAME = /^[A-Za-z][A-Za-z0-9._-]{0,63}$/

/** Returns `undefined` for a group without learners. @throws GroupConfigError */
export const parseLearners = (
  config: Fields,
  members: ReadonlyArray<NodeId>,
  where: string
): Learners | undefined => {
  checkKeys(config, where)
  if (config["learners"] === undefined) return undefined
  const ruleOf = makeRuleParser(members, where)
  const here = `${where}: "learners"`
  const names = parseLearnerNames(config["learners"], here)
  const learnerOf = (value: unknown, name: string): Learner => {
    const at = `${here}.${name}`
    const { quorum } = parseFields(value, at, ["quorum"])
    return { quorum: ruleOf(quorum, `${at}.quorum`) }
  }
  const entries = Object.entries(config["learners"] as Fields)
  const named = Object.fromEntries(entries.map(([name, value]) => [name, learnerOf(value, name)]))
  const agree = parseAgreements(config["agree"], names, ruleOf, `${where}: "agree"`)
  const loose = names.find((name) => !agree.some(({ learners }) => learners.includes(name)))
  if (loose !== undefined) {
    const what = `learner "${loose}" is in no agreement, so it could decide twice`
    const remedy = `add { "learners": ["${loose}"], "while": … }, with the nodes that it trusts`
    throw makeConfigError(`${where}: "agree"`, what, remedy)
  }
  const quorums = Object.values(named).flatMap(({ quorum }) => listRuleMembers(quorum))
  const idle = members.find((node) => !quorums.includes(node))
  if (idle !== undefined) {
    const remedy = 'add it to the "quorum" of a learner, or remove it from "nodes"'
    throw makeConfigError(here, `node ${idle} is in no learner's quorum`, remedy)
  }
  const { allowStalls = false } = config
  if (typeof allowStalls !== "boolean") {
    const what = `invalid value ${formatValue(allowStalls)}`
    throw makeConfigError(`${where}: "allowStalls"`, what, "write true or false")
  }
  return { named, agree, ...(allowStalls && { allowStalls }) }
}

/** Refuses keys that do not go together. */
const checkKeys = (config: Fields, where: string): void => {
  if (config["learners"] === undefined) {
    const alone = ["agree", "allowStalls"].find((key) => config[key] !== undefined)
    if (alone === undefined) return
    const remedy = 'name them under "learners", or leave this out'
    throw makeConfigError(`${where}: "${alone}"`, "the group has no learners", remedy)
  }
  if (config["faults"] !== "byzantine") {
    const what = "learners need a group whose members may do anything"
    throw makeConfigError(`${where}: "learners"`, what, 'write "faults": "byzantine"')
  }
  if (config["f"] === undefined) return
  const what = 'in a group with learners, "agree" says which nodes may be faulty'
  throw makeConfigError(`${where}: "f"`, what, "leave it out")
}

const parseLearnerNames = (value: unknown, here: string): ReadonlyArray<string> => {
  if (!isObject(value))
    throw makeConfigError(here, `${formatValue(value)} is no object`, LEARNERS_HINT)
  const names = Object.keys(value)
  if (names.length === 0 || names.length > LEARNERS_MAX)
    throw makeConfigError(here, `${names.length} learners`, `name 1 to ${LEARNERS_MAX}`)
  const odd = names.find((name) => !NAME.test(name))
  if (odd === undefined) return names
  const remedy = 'write a letter, then up to 63 letters, digits, ".", "_" or "-"'
  throw makeConfigError(here, `${formatValue(odd)} is no name of a learner`, remedy)
}

const parseAgreements = (
  value: unknown,
  names: ReadonlyArray<string>,
  ruleOf: ReturnType<typeof makeRuleParser>,
  here: string
): ReadonlyArray<Agreement> => {
  if (value === undefined) throw makeConfigError(here, "it is missing", AGREE_HINT)
  if (!Array.isArray(value))
    throw makeConfigError(here, `${formatValue(value)} is no list`, AGREE_HINT)
  return value.map((entry, i) => {
    const at = `${here}[${i}]`
    const { learners, while: rule } = parseFields(entry, at, ["learners", "while"])
    return {
      learners: parseLearnerList(learners, names, `${at}.learners`),
      while: ruleOf(rule, `${at}.while`)
    }
  })
}

/** Returns a list of learners, each of which exists and is listed once. */
const parseLearnerList = (
  value: unknown,
  names: ReadonlyArray<string>,
  at: string
): ReadonlyArray<string> => {
  const remedy = `list some of ${names.map((name) => `"${name}"`).join(", ")}`
  if (!Array.isArray(value)) throw makeConfigError(at, `${formatValue(value)} is no list`, remedy)
  const unknown = value.find((name) => !names.includes(name))
  if (unknown !== undefined)
    throw makeConfigError(at, `${formatValue(unknown)} is no learner`, remedy)
  if (new Set(value).size === value.length) return [...value]
  throw makeConfigError(at, "a learner is listed twice", "list it once")
}
