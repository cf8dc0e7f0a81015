/** `quorate-kv roles`, which manages access control. */
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { Group } from "quorate"
import { makeUsageError, ReportedError } from "../../../../cli/shared/errors.ts"
import { stringArgument } from "../../../../cli/shared/flags.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import type { Role } from "../../../../gen/paxos/v1/store_pb.ts"
import { submit } from "../client.ts"
import { makeCommand, type OperationInit } from "../commands.ts"
import { formatEscaped, parseBytes } from "./encoding.ts"
import { explainNoQuorum } from "./noQuorum.ts"

const CLIENT = stringArgument("CLIENT", 'A client public key, or "everyone"')
const PERMISSION = Argument.Literals("PERMISSION", ["read", "write"]).pipe(
  Argument.withDescription("The permission: read, or write, which includes read")
)
const PREFIX = Argument.String("PREFIX").pipe(
  Argument.withDefault(Effect.succeed("")),
  Argument.withDescription("Limit the role to keys with this prefix (default: all keys)")
)
const ROLE = { client: CLIENT, right: PERMISSION, prefix: PREFIX }

interface RoleArgs {
  readonly client: string
  readonly right: "read" | "write"
  readonly prefix: string
}
const EVERYONE = "everyone"
const PUBLIC_KEY_PATTERN = /^[0-9a-f]{64}$/i

const parseRole = Effect.fnUntraced(function* ({ client, right, prefix }: RoleArgs) {
  if (client !== EVERYONE && !PUBLIC_KEY_PATTERN.test(client))
    return yield* makeUsageError(
      `invalid client "${client}": expected "everyone" or a public key of 64 hexadecimal digits; ` +
        'create a key with "quorate keygen --key FILE"'
    )
  return {
    client: client === EVERYONE ? new Uint8Array() : Buffer.from(client, "hex"),
    write: right === "write",
    prefix: yield* parseBytes(prefix)
  }
})

/** Submits role operations, and returns the roles and the audit log as they were beforehand. */
const submitRoleChanges = (...operations: ReadonlyArray<OperationInit>) =>
  Effect.map(
    submit(makeCommand({ case: "roles", value: {} }, ...operations)),
    ({ responses }) => responses[0]!
  ).pipe(explainNoQuorum)

const toHex = (key: Uint8Array): string => Buffer.from(key).toString("hex")

const formatRole = Effect.fnUntraced(function* ({ client, write, prefix }: Role) {
  const grantee = client.length === 0 ? EVERYONE : toHex(client)
  const right = write ? "write" : "read"
  return prefix.length === 0
    ? `${grantee} ${right}`
    : `${grantee} ${right} ${yield* formatEscaped(prefix)}`
})

/**
 * Warns if the group file restricts which clients may connect and omits this client, which then
 * cannot use its role.
 */
const warnIfUnlisted = Effect.fnUntraced(function* (client: string) {
  const { clients, operators } = yield* Group
  const key = client.toLowerCase()
  if (client === EVERYONE || clients === "any" || clients.has(key) || operators?.has(key)) return
  yield* Console.error(`client ${key} cannot connect yet: add it to "clients" in each group file`)
})

const GRANT = Command.make(
  "grant",
  ROLE,
  Effect.fnUntraced(function* (args) {
    const before = yield* submitRoleChanges({ case: "grant", value: yield* parseRole(args) })
    yield* warnIfUnlisted(args.client)
    if (before.roleChanges.length > 0) return
    yield* Console.error("access control enabled: clients now need a role to read or write keys")
  })
).pipe(
  withHelp({
    summary: "Grant a role to a client.",
    examples: ["quorate-kv roles grant everyone read public/ --key operator.pem"]
  })
)

const REVOKE = Command.make(
  "revoke",
  ROLE,
  Effect.fnUntraced(function* (args) {
    if (yield* revoke(args)) return
    yield* Console.error(
      `role not found: ${args.client} ${args.right}; run "roles list" to see all roles`
    )
    yield* new ReportedError()
  })
).pipe(
  withHelp({
    summary: "Revoke a role from a client.",
    examples: ["quorate-kv roles revoke everyone read public/ --key operator.pem"]
  })
)

const revoke = Effect.fnUntraced(function* (args: RoleArgs) {
  const value = yield* parseRole(args)
  const text = yield* formatRole(value as Role)
  const { roles } = yield* submitRoleChanges({ case: "revoke", value })
  return (yield* Effect.forEach(roles, formatRole)).includes(text)
})

const LIST = Command.make("list", {}, () =>
  Effect.gen(function* () {
    const { roles } = yield* submitRoleChanges()
    for (const role of roles) yield* Console.log(yield* formatRole(role))
  })
).pipe(
  withHelp({
    summary: "List all roles.",
    examples: ["quorate-kv roles list --key operator.pem"]
  })
)

const LOG = Command.make("log", {}, () =>
  Effect.gen(function* () {
    const { roleChanges } = yield* submitRoleChanges()
    for (const { role, revoked, operatorKey, timeMs } of roleChanges) {
      const change = `${revoked ? "revoke" : "grant"} ${yield* formatRole(role!)}`
      yield* Console.log(`${new Date(timeMs).toISOString()} ${toHex(operatorKey)} ${change}`)
    }
  })
).pipe(
  withHelp({
    summary: "Print the audit log of read and write roles.",
    examples: ["quorate-kv roles log --key operator.pem"]
  })
)

export const ROLES = Command.make("roles").pipe(
  withHelp({
    summary: "Manage client permissions. Requires an operator's key.",
    examples: ["quorate-kv roles list --key operator.pem"]
  }),
  Command.withSubcommands([LIST, GRANT, REVOKE, LOG])
)
