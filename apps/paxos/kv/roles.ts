/**
 * Role-based access control. A role grants a client read or write access to a key prefix. The roles
 * and their audit log are part of the replicated state, so every node reaches the same decision.
 *
 * Operators are listed in the group file instead, because members must recognize them before the
 * first command and while the store is unavailable.
 */

import type { ReadOnly, StateMachine } from "quorate"
import type {
  Command,
  Operation,
  Range,
  Role as RoleMessage
} from "../../../gen/paxos/v1/store_pb.ts"
import { fromLatin1, PREFIX_BYTES_MAX, toLatin1 } from "./commands.ts"

/** The maximum number of roles, and of entries in the audit log. */
const ROLES_MAX = 1_000

/** A role whose byte strings are encoded with `toLatin1`. */
export interface Role {
  /** The client's public key. An empty string matches any client. */
  readonly client: string
  readonly write: boolean
  readonly prefix: string
}
interface RoleChange {
  readonly role: Role
  readonly revoked: boolean
  readonly operatorKey: string
  readonly timeMs: number
}
/** The rules are created by the first grant. Until then, every client may access every key. */
export interface AccessRules {
  readonly roles: ReadonlyArray<Role>
  /** The audit log, oldest entry first. */
  readonly changes: ReadonlyArray<RoleChange>
}

/**
 * Returns an error message if the caller may not execute the command. The result does not depend on
 * the stored items, so a denial reveals nothing about them.
 */
export const checkAccess = (
  rules: ReadOnly<AccessRules> | undefined,
  { compare, operations, otherwise }: Command,
  caller: StateMachine.Caller
): string | undefined => {
  const all = otherwise.length === 0 ? operations : [...operations, ...otherwise]
  const needsOperator = all.some(({ operation }) => ROLE_OPERATIONS.has(operation.case))
  if (needsOperator && !caller.isOperator) return formatNotOperator(caller.clientKey)
  if (rules === undefined) return undefined
  if (caller.isOperator) {
    const grants = all.filter(({ operation }) => operation.case === "grant").length
    const isFull = grants > 0 && rules.roles.length + grants > ROLES_MAX
    return isFull
      ? `too many roles: ${rules.roles.length + grants} (limit: ${ROLES_MAX}); revoke a role first`
      : undefined
  }
  const client = toLatin1(caller.clientKey)
  const clientRoles = rules.roles.filter((role) => role.client === "" || role.client === client)
  const spans = [...compare.map(({ key }) => getKeySpan(key)), ...all.flatMap(getSpans)]
  const uncovered = spans.find((span) => !clientRoles.some((role) => covers(role, span)))
  if (uncovered !== undefined) return formatDenial(caller, uncovered)
  return clientRoles.length === 0 ? formatDenial(caller, ALL_KEYS) : undefined
}

const ROLE_OPERATIONS: ReadonlySet<string | undefined> = new Set(["grant", "revoke", "roles"])

const formatClient = (clientKey: Uint8Array): string =>
  clientKey.length === 0
    ? "an unauthenticated client"
    : `client ${Buffer.from(clientKey).toString("hex")}`

const formatNotOperator = (clientKey: Uint8Array): string => {
  const hint =
    clientKey.length > 0
      ? 'use a key that the group file lists in "operators", or the secret of a cluster'
      : 'set "security": "encrypted" and "operators" in each group file'
  return `permission denied: ${formatClient(clientKey)} is not an operator; ${hint}`
}

const formatDenial = ({ clientKey }: StateMachine.Caller, { write, from, to }: KeySpan): string => {
  const access = write ? "write" : "read"
  const isKey = to === `${from}\0`
  const target = isKey
    ? formatKey(from)
    : from === MIN_KEY
      ? "all keys"
      : `keys starting at ${formatKey(from)}`
  const hint = 'ask an operator to run "quorate-kv roles grant"'
  return `permission denied: ${formatClient(clientKey)} may not ${access} ${target}; ${hint}`
}

const KEY_DISPLAY_CHARS_MAX = 60
const formatKey = (key: string): string => {
  const text = Buffer.from(fromLatin1(key)).toString()
  return JSON.stringify(
    text.length > KEY_DISPLAY_CHARS_MAX ? `${text.slice(0, KEY_DISPLAY_CHARS_MAX)}…` : text
  )
}

// ---------------------------------------------------------------- Key spans

/** The keys in the interval [`from`, `to`). An empty `to` means that there is no upper bound. */
interface KeySpan {
  readonly write: boolean
  readonly from: string
  readonly to: string
}
/** The smallest valid key. */
const MIN_KEY = "\0"
const ALL_KEYS: KeySpan = { write: false, from: MIN_KEY, to: "" }

const getKeySpan = (key: Uint8Array, write = false): KeySpan => {
  const from = toLatin1(key)
  return { write, from, to: `${from}\0` }
}

/** Returns the keys that an operation needs access to. A store-wide operation needs all keys. */
const getSpans = ({ operation: { case: kind, value } }: Operation): ReadonlyArray<KeySpan> => {
  if (kind === "get") return [getKeySpan(value)]
  if (kind === "delete" || kind === "renew") return [getKeySpan(value, true)]
  if (kind === "put" || kind === "putWithTtl") return [getKeySpan(value.key, true)]
  if (kind === "range") return getRangeSpans(value)
  if (kind === "changes" && value.range !== undefined) return getRangeSpans(value.range)
  return [{ ...ALL_KEYS, write: kind !== "changes" && kind !== "size" }]
}

const getRangeSpans = ({ prefix, start, end }: Range): ReadonlyArray<KeySpan> => {
  const from = [MIN_KEY, toLatin1(prefix), toLatin1(start)].sort().at(-1)!
  const ends = [getPrefixEnd(toLatin1(prefix)), toLatin1(end)].filter((to) => to !== "").sort()
  const [to = ""] = ends
  return to !== "" && to <= from ? [] : [{ write: false, from, to }]
}

/** Returns the smallest key above all keys with the prefix, or "" if there is no such key. */
const getPrefixEnd = (prefix: string): string => {
  const rest = prefix.replace(/\xff+$/, "")
  const last = rest.length - 1
  return rest === "" ? "" : rest.slice(0, last) + String.fromCharCode(rest.charCodeAt(last) + 1)
}

const covers = (role: ReadOnly<Role>, { write, from, to }: KeySpan): boolean => {
  if (write && !role.write) return false
  const end = getPrefixEnd(role.prefix)
  return from.startsWith(role.prefix) && (end === "" || (to !== "" && to <= end))
}

// ---------------------------------------------------------------- Role changes

/** Applies an operator's role changes and returns the resulting access rules. */
export const applyRoleChanges = (
  rules: AccessRules | undefined,
  operations: ReadonlyArray<Operation>,
  { clientKey, timeMs }: Pick<StateMachine.WriteContext, "clientKey" | "timeMs">
): AccessRules | undefined => {
  let { roles, changes } = rules ?? { roles: [], changes: [] }
  for (const { operation } of operations) {
    if (operation.case !== "grant" && operation.case !== "revoke") continue
    const role = fromRoleMessage(operation.value)
    const revoked = operation.case === "revoke"
    const others = roles.filter((one) => !isSameRole(one, role))
    if (revoked === (others.length === roles.length)) continue
    roles = revoked ? others : [...roles, role]
    const change = { role, revoked, operatorKey: toLatin1(clientKey), timeMs }
    changes = [...changes, change].slice(-ROLES_MAX)
  }
  return changes.length === 0 ? undefined : { roles, changes }
}

const fromRoleMessage = ({ client, write, prefix }: RoleMessage): Role => ({
  client: toLatin1(client),
  write,
  prefix: toLatin1(prefix)
})
const isSameRole = (a: Role, b: Role): boolean =>
  a.client === b.client && a.write === b.write && a.prefix === b.prefix

/** Returns an upper bound on the size of the response to a `roles` operation. */
export const getRolesBytes = (rules: ReadOnly<AccessRules> | undefined): number =>
  rules === undefined ? 0 : (rules.roles.length + rules.changes.length) * 2 * PREFIX_BYTES_MAX

/** Returns the response to a `roles` operation. */
export const listRoles = (rules: ReadOnly<AccessRules> | undefined) => ({
  roles: rules?.roles.map(toRoleMessage) ?? [],
  roleChanges:
    rules?.changes.map(({ role, operatorKey, ...change }) => ({
      ...change,
      role: toRoleMessage(role),
      operatorKey: fromLatin1(operatorKey)
    })) ?? []
})
const toRoleMessage = ({ client, write, prefix }: ReadOnly<Role>) => ({
  client: fromLatin1(client),
  write,
  prefix: fromLatin1(prefix)
})
