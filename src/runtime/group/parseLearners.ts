/** Parses the learners of a group file, and which members they trust. */
import type { NodeId } from "../../base/NodeId.ts"
import type { Agreement, Learner, Learners } from "../../quorum/learners.ts"
import { membersIn } from "../../quorum/quorumRule.ts"
import { groupInvalid, shown } from "./errors.ts"
import { type Fields, fieldsOf, isObject } from "./fields.ts"
import { ruleParser } from "./parseQuorums.ts"

const LEARNERS_MAX = 64
const RULE = '{ "needed": 3, "of": [1, 2, 3, 4] }'
const LEARNERS = `write { "NAME": { "quorum": ${RULE} } }`
const AGREE = `write [{ "learners": ["NAME"], "while": ${RULE} }]`
/** Objects keep the order of such names, and the order of learners has a meaning. */
const NAME = /^[A-Za-z][A-Za-z0-9._-]{0,63}$/

/** Returns `undefined` for a group without learners. @throws GroupInvalid */
export const parseLearners = (
  config: Fields,
  members: ReadonlyArray<NodeId>,
  where: string
): Learners | undefined => {
  checkKeys(config, where)
  if (config["learners"] === undefined) return undefined
  const ruleOf = ruleParser(members, where)
  const here = `${where}: "learners"`
  const names = learnerNames(config["learners"], here)
  const learnerOf = (value: unknown, name: string): Learner => {
    const at = `${here}.${name}`
    const { quorum } = fieldsOf(value, at, ["quorum"])
    return { quorum: ruleOf(quorum, `${at}.quorum`) }
  }
  const entries = Object.entries(config["learners"] as Fields)
  const named = Object.fromEntries(entries.map(([name, value]) => [name, learnerOf(value, name)]))
  const agree = agreementsOf(config["agree"], names, ruleOf, `${where}: "agree"`)
  const loose = names.find((name) => !agree.some(({ learners }) => learners.includes(name)))
  if (loose !== undefined) {
    const what = `learner "${loose}" is in no agreement, so it could decide twice`
    const remedy = `add { "learners": ["${loose}"], "while": … }, with the nodes that it trusts`
    throw groupInvalid(`${where}: "agree"`, what, remedy)
  }
  const quorums = Object.values(named).flatMap(({ quorum }) => membersIn(quorum))
  const idle = members.find((node) => !quorums.includes(node))
  if (idle !== undefined) {
    const remedy = 'add it to the "quorum" of a learner, or remove it from "nodes"'
    throw groupInvalid(here, `node ${idle} is in no learner's quorum`, remedy)
  }
  const { allowStalls = false } = config
  if (typeof allowStalls !== "boolean") {
    const what = `invalid value ${shown(allowStalls)}`
    throw groupInvalid(`${where}: "allowStalls"`, what, "write true or false")
  }
  return { named, agree, ...(allowStalls && { allowStalls }) }
}

/** Refuses keys that do not go together. */
const checkKeys = (config: Fields, where: string): void => {
  if (config["learners"] === undefined) {
    const alone = ["agree", "allowStalls"].find((key) => config[key] !== undefined)
    if (alone === undefined) return
    const remedy = 'name them under "learners", or leave this out'
    throw groupInvalid(`${where}: "${alone}"`, "the group has no learners", remedy)
  }
  if (config["faults"] !== "byzantine") {
    const what = "learners need a group whose members may do anything"
    throw groupInvalid(`${where}: "learners"`, what, 'write "faults": "byzantine"')
  }
  if (config["f"] === undefined) return
  const what = 'in a group with learners, "agree" says which nodes may be faulty'
  throw groupInvalid(`${where}: "f"`, what, "leave it out")
}

const learnerNames = (value: unknown, here: string): ReadonlyArray<string> => {
  if (!isObject(value)) throw groupInvalid(here, `${shown(value)} is no object`, LEARNERS)
  const names = Object.keys(value)
  if (names.length === 0 || names.length > LEARNERS_MAX)
    throw groupInvalid(here, `${names.length} learners`, `name 1 to ${LEARNERS_MAX}`)
  const odd = names.find((name) => !NAME.test(name))
  if (odd === undefined) return names
  const remedy = 'write a letter, then up to 63 letters, digits, ".", "_" or "-"'
  throw groupInvalid(here, `${shown(odd)} is no name of a learner`, remedy)
}

const agreementsOf = (
  value: unknown,
  names: ReadonlyArray<string>,
  ruleOf: ReturnType<typeof ruleParser>,
  here: string
): ReadonlyArray<Agreement> => {
  if (value === undefined) throw groupInvalid(here, "it is missing", AGREE)
  if (!Array.isArray(value)) throw groupInvalid(here, `${shown(value)} is no list`, AGREE)
  return value.map((entry, i) => {
    const at = `${here}[${i}]`
    const { learners, while: rule } = fieldsOf(entry, at, ["learners", "while"])
    return {
      learners: listed(learners, names, `${at}.learners`),
      while: ruleOf(rule, `${at}.while`)
    }
  })
}

/** Returns a list of learners, each of which exists and is listed once. */
const listed = (
  value: unknown,
  names: ReadonlyArray<string>,
  at: string
): ReadonlyArray<string> => {
  const remedy = `list some of ${names.map((name) => `"${name}"`).join(", ")}`
  if (!Array.isArray(value)) throw groupInvalid(at, `${shown(value)} is no list`, remedy)
  const unknown = value.find((name) => !names.includes(name))
  if (unknown !== undefined) throw groupInvalid(at, `${shown(unknown)} is no learner`, remedy)
  if (new Set(value).size === value.length) return [...value]
  throw groupInvalid(at, "a learner is listed twice", "list it once")
}
