/**
 * Which clients may read and write which keys. The rules are a part of the store, so all nodes
 * decide alike, and whoever changes them stands in the store too.
 */
import type { Application, ReadOnly } from "quorate"
import type {
  Command,
  Operation,
  Range,
  Role as RoleMessage
} from "../../../gen/paxos/v1/store_pb.ts"
import { bytesOfChars, charsOf, PREFIX_BYTES_MAX } from "./commands.ts"

/** A store has at most so many roles, and remembers as many changes of them. */
const ROLES_MAX = 1_000

/** Keys are texts of `charsOf`. */
export interface Role {
  /** Its public key. Empty: any client. */
  readonly client: string
  readonly write: boolean
  readonly prefix: string
}
interface RoleChange {
  readonly role: Role
  readonly revoked: boolean
  readonly by: string
  readonly timeMs: number
}
/** A store has them once somebody was granted a role. Before that each client may do all. */
export interface Rules {
  readonly roles: Array<Role>
  /** The oldest first. */
  readonly changes: Array<RoleChange>
}

/**
 * Returns who may not do what, and the remedy. It depends on the command and the rules alone, so it
 * tells nobody what the store has.
 */
export const denied = (
  rules: ReadOnly<Rules> | undefined,
  { compare, operations, otherwise }: Command,
  by: Application.Caller
): string | undefined => {
  const all = otherwise.length === 0 ? operations : [...operations, ...otherwise]
  const changes = all.filter(({ operation }) => ON_ROLES.has(operation.case))
  if (changes.length > 0 && !by.operator) return noOperator(by.clientKey)
  if (rules === undefined) return undefined
  if (by.operator) {
    const grants = changes.filter(({ operation }) => operation.case === "grant").length
    const isFull = grants > 0 && rules.roles.length + grants > ROLES_MAX
    return isFull ? `the store has ${rules.roles.length} roles: revoke some` : undefined
  }
  const client = charsOf(by.clientKey)
  const own = rules.roles.filter((role) => role.client === "" || role.client === client)
  const spans = [...compare.map(({ key }) => spanOfKey(key)), ...all.flatMap(spanOf)]
  const lacking = spans.find((span) => !own.some((role) => covers(role, span)))
  if (lacking !== undefined) return lacks(by, lacking)
  return own.length === 0 ? lacks(by, ALL) : undefined
}

const ON_ROLES: ReadonlySet<string | undefined> = new Set(["grant", "revoke", "roles"])

/** Says that only operators may do something, and how this client becomes one. */
export const noOperator = (clientKey: Uint8Array): string => {
  const list = 'list it under "operators" in each group file, and restart the nodes'
  if (clientKey.length > 0) return `${nameOf(clientKey)} is no operator of the group: ${list}`
  const remedy = 'write "links": "encrypted" and "operators" into each group file'
  return `only operators may do this, and this client has proven no key: ${remedy}`
}

const lacks = ({ clientKey }: Application.Caller, { write, from, to }: Span): string => {
  const right = write ? "write" : "read"
  const isKey = to === `${from}\0`
  const what = isKey ? shown(from) : from === FIRST ? "all keys" : `keys from ${shown(from)} on`
  const remedy = "an operator can allow it with `quorate-kv roles grant`"
  return `${nameOf(clientKey)} may not ${right} ${what}: ${remedy}`
}

export const nameOf = (clientKey: Uint8Array): string =>
  clientKey.length === 0
    ? "a client that has proven no key"
    : `the client ${Buffer.from(clientKey).toString("hex")}`

const SHOWN_CHARS_MAX = 60
const shown = (key: string): string => {
  const text = Buffer.from(bytesOfChars(key)).toString()
  return JSON.stringify(text.length > SHOWN_CHARS_MAX ? `${text.slice(0, SHOWN_CHARS_MAX)}…` : text)
}

// ---------------------------------------------------------------- the keys of an operation

/** Keys from `from` on and before `to`. An empty `to` excludes no key. */
interface Span {
  readonly write: boolean
  readonly from: string
  readonly to: string
}
/** No key is smaller. */
const FIRST = "\0"
const ALL: Span = { write: false, from: FIRST, to: "" }

const spanOfKey = (key: Uint8Array, write = false): Span => {
  const from = charsOf(key)
  return { write, from, to: `${from}\0` }
}

/** Returns no span for an operation that concerns no key. */
const spanOf = ({ operation: { case: kind, value } }: Operation): ReadonlyArray<Span> => {
  if (kind === "get") return [spanOfKey(value)]
  if (kind === "delete" || kind === "renew") return [spanOfKey(value, true)]
  if (kind === "put" || kind === "temporary") return [spanOfKey(value.key, true)]
  if (kind === "range") return spanOfRange(value)
  if (kind === "changes" && value.range !== undefined) return spanOfRange(value.range)
  return [{ ...ALL, write: kind !== "changes" && kind !== "size" }]
}

const spanOfRange = ({ prefix, start, end }: Range): ReadonlyArray<Span> => {
  const from = [FIRST, charsOf(prefix), charsOf(start)].sort().at(-1)!
  const ends = [endOf(charsOf(prefix)), charsOf(end)].filter((to) => to !== "").sort()
  const [to = ""] = ends
  return to !== "" && to <= from ? [] : [{ write: false, from, to }]
}

/** The first text after all that begin with the prefix. Empty: there is none. */
const endOf = (prefix: string): string => {
  const rest = prefix.replace(/\xff+$/, "")
  const last = rest.length - 1
  return rest === "" ? "" : rest.slice(0, last) + String.fromCharCode(rest.charCodeAt(last) + 1)
}

const covers = (role: ReadOnly<Role>, { write, from, to }: Span): boolean => {
  if (write && !role.write) return false
  const end = endOf(role.prefix)
  return from.startsWith(role.prefix) && (end === "" || (to !== "" && to <= end))
}

// ---------------------------------------------------------------- changes

/** Returns the rules after the operations of an operator. */
export const changed = (
  rules: Rules | undefined,
  operations: ReadonlyArray<Operation>,
  { clientKey, timeMs }: Pick<Application.About, "clientKey" | "timeMs">
): Rules | undefined => {
  let { roles, changes } = rules ?? { roles: [], changes: [] }
  for (const { operation } of operations) {
    if (operation.case !== "grant" && operation.case !== "revoke") continue
    const role = roleOf(operation.value)
    const revoked = operation.case === "revoke"
    const others = roles.filter((one) => !isSame(one, role))
    if (revoked === (others.length === roles.length)) continue
    roles = revoked ? others : [...roles, role]
    const change = { role, revoked, by: charsOf(clientKey), timeMs }
    changes = [...changes, change].slice(-ROLES_MAX)
  }
  return changes.length === 0 ? undefined : { roles, changes }
}

const roleOf = ({ client, write, prefix }: RoleMessage): Role => ({
  client: charsOf(client),
  write,
  prefix: charsOf(prefix)
})
const isSame = (a: Role, b: Role): boolean =>
  a.client === b.client && a.write === b.write && a.prefix === b.prefix

/** At least what the answer to `roles` takes. */
export const rolesBytes = (rules: ReadOnly<Rules> | undefined): number =>
  rules === undefined ? 0 : (rules.roles.length + rules.changes.length) * 2 * PREFIX_BYTES_MAX

/** The answer of the operation `roles`. */
export const rolesIn = (rules: ReadOnly<Rules> | undefined) => ({
  roles: rules?.roles.map(messageOf) ?? [],
  roleChanges:
    rules?.changes.map(({ role, by, ...change }) => ({
      ...change,
      role: messageOf(role),
      by: bytesOfChars(by)
    })) ?? []
})
const messageOf = ({ client, write, prefix }: ReadOnly<Role>) => ({
  client: bytesOfChars(client),
  write,
  prefix: bytesOfChars(prefix)
})
