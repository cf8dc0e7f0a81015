/**
 * Decodes a group file with its schema, checks the rules that relate several fields, applies the
 * defaults and computes the group digest.
 *
 * Parsing stops at the first error. The helpers throw a `GroupConfigError`, which
 * {@link parseGroup} catches and returns.
 *
 * Defaults are safe. The file must explicitly request each of the following:
 * - Plaintext links that leave this machine.
 * - Access for unlisted clients to a group with encrypted links.
 * - A group that tolerates no faults.
 */
import { fromHex, toHex } from "../base/bytes.ts"
import { isSmallOrder } from "../base/ed25519.ts"
import { LIMITS } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { sha256 } from "../base/sha256.ts"
import { resolveFaults } from "../quorum/FaultModel.ts"
import { makeQuorumSystem, type QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { SecurityLevel } from "../wire/linkHello.ts"
import { formatValue, GroupConfigError, makeConfigError } from "./errors.ts"
import type { ParsedGroup } from "./groupConfig.ts"
import { decode, GroupFile, getTotalWeight } from "./groupSchema.ts"
import { isLoopback } from "./linkPolicy.ts"
import { parseLearners, parseQuorums } from "./parseQuorums.ts"
import { formatThresholdKeys, parseThresholdKeys } from "./thresholdKeys.ts"

/**
 * Validates an untrusted value, such as a parsed JSON file, and returns the group or the first
 * error.
 *
 * @param location the value's name in error messages, such as a file name
 */
export const parseGroup = (value: unknown, location: string): ParsedGroup | GroupConfigError => {
  try {
    return toParsedGroup(decode(GroupFile, value, location), location)
  } catch (error) {
    if (error instanceof GroupConfigError) return error
    throw error
  }
}

const toParsedGroup = (config: GroupFile, location: string): ParsedGroup => {
  const { group: name, epoch = 1, faults, durable, transport = "http2" } = config
  const { stateBytesMax = LIMITS.stateBytesMax } = config
  const { addresses, keys } = parseNodes(config, location)
  if (transport === "tcp" && config.nodes.some(({ tls }) => tls)) {
    const hint = 'replace "tls" with "security": "encrypted", or set "transport": "http2"'
    throw makeConfigError(
      location,
      'a node sets "tls", but transport "tcp" does not support TLS',
      hint
    )
  }
  const system = parseQuorumSystem(config, [...addresses.keys()], location)
  const hasExplicitSecurity = config.security !== undefined
  const security = parseSecurity(config, addresses, keys, location)
  const clients = parseClients(config, security, location)
  const operators = parseKeyList(config, "operators", security, location)
  const allowAnonymous = parseAllowAnonymous(config, clients, location)
  const thresholdKeys =
    config.thresholdKeys && parseThresholdKeys(config.thresholdKeys, system, location)
  const shared = { name, epoch, faults, durable, system, keys, thresholdKeys, stateBytesMax }
  return {
    ...shared,
    addresses,
    security,
    hasExplicitSecurity,
    transport,
    clients,
    allowAnonymous,
    operators,
    digest: computeGroupDigest(shared)
  }
}

const parseNodes = (
  { nodes }: GroupFile,
  location: string
): Pick<ParsedGroup, "addresses" | "keys"> => {
  const addresses = new Map<NodeId, string>()
  const keys = new Map<NodeId, Uint8Array>()
  const seen = new Set<string>()
  for (const [i, { id, address, tls, key }] of nodes.entries()) {
    const nodeLocation = `${location}: nodes[${i}]`
    const requireUnique = (description: string, uniqueKey = description): void => {
      if (seen.has(uniqueKey))
        throw makeConfigError(
          nodeLocation,
          `duplicate ${description}`,
          "use a unique value for each node"
        )
      seen.add(uniqueKey)
    }
    requireUnique(`node ID ${id}`)
    requireUnique(`address ${address}`, address.toLowerCase().replace(/^localhost:/, "127.0.0.1:"))
    addresses.set(id, tls ? `https://${address}` : address)
    if (key === undefined) continue
    keys.set(id, parseKey(key, `${nodeLocation}.key`))
    requireUnique(`key ${key.toLowerCase()}`)
  }
  const keyless = [...addresses.keys()].find((id) => !keys.has(id))
  if (keys.size === 0 || keyless === undefined) return { addresses, keys }
  const reason = `missing "key" for node ${keyless}`
  throw makeConfigError(location, reason, "set a key for every node or for none")
}

/** Parses a hexadecimal Ed25519 public key. Small-order keys are rejected as forgeable. */
const parseKey = (key: string, location: string): Uint8Array => {
  const bytes = fromHex(key.toLowerCase())!
  if (!isSmallOrder(bytes)) return bytes
  const hint = "generate a new key with npx quorate keygen"
  throw makeConfigError(
    location,
    `insecure key ${formatValue(key)}: its signatures can be forged`,
    hint
  )
}

/** Builds the quorum system. A group too small to tolerate a fault must set `f` explicitly. */
const parseQuorumSystem = (
  config: GroupFile,
  members: ReadonlyArray<NodeId>,
  location: string
): QuorumSystem => {
  const { faults } = config
  const quorums = parseQuorums(config, members, location)
  const learners = parseLearners(config, members, location)
  const weights = new Map(config.nodes.map(({ id, weight = 1 }) => [id, weight]))
  if (learners !== undefined) {
    if (getTotalWeight(config.nodes) === members.length)
      return makeQuorumSystem(members, faults, 0, quorums, learners)
    const hint = 'remove "weight", and list a node several times in a rule instead'
    throw makeConfigError(location, "a group with learners cannot have weights", hint)
  }
  const f = resolveFaults(faults, [...weights.values()], config.f)
  if (typeof f !== "number") throw makeConfigError(location, f.reason, f.hint)
  return makeQuorumSystem(members, faults, f, quorums, undefined, (id) => weights.get(id)!)
}

/** Links default to plaintext only if the group has no keys and uses only loopback addresses. */
const parseSecurity = (
  config: GroupFile,
  addresses: ParsedGroup["addresses"],
  keys: ParsedGroup["keys"],
  location: string
): SecurityLevel => {
  const remote = [...addresses].find(([, address]) => !isLoopback(address))
  const defaultSecurity = remote === undefined && keys.size === 0 ? "plaintext" : "encrypted"
  const security = config.security ?? defaultSecurity
  if (security === "plaintext" || keys.size > 0) return security
  const hint = "generate keys with npx quorate keygen --from FILE --out DIR"
  if (config.security !== undefined) {
    throw makeConfigError(
      `${location}: "security"`,
      `${security} links require a key for every node`,
      hint
    )
  }
  const reason = `node ${remote![0]} has the non-loopback address ${remote![1]}`
  throw makeConfigError(
    location,
    `missing node keys: ${reason}, so links default to encrypted`,
    hint
  )
}

/**
 * Returns the clients that may connect. If the file omits `clients`, an encrypted group admits no
 * clients. A plaintext group admits all clients, because it cannot tell them apart.
 */
const parseClients = (
  config: GroupFile,
  security: SecurityLevel,
  location: string
): ParsedGroup["clients"] => {
  if (config.clients === "any") return "any"
  return (
    parseKeyList(config, "clients", security, location) ??
    (security === "plaintext" ? "any" : new Set())
  )
}

/** Parses a list of client keys, and returns them in lowercase hexadecimal. */
const parseKeyList = (
  config: GroupFile,
  list: "clients" | "operators",
  security: SecurityLevel,
  location: string
): ReadonlySet<string> | undefined => {
  const keys = config[list]
  if (keys === undefined || keys === "any") return undefined
  if (security === "plaintext") {
    const reason = "clients cannot be authenticated over plaintext links"
    const hint = 'set "security": "encrypted" or remove the list'
    throw makeConfigError(`${location}: "${list}"`, reason, hint)
  }
  return new Set(keys.map((key, i) => toHex(parseKey(key, `${location}: ${list}[${i}]`))))
}

const parseAllowAnonymous = (
  config: GroupFile,
  clients: ParsedGroup["clients"],
  location: string
): ParsedGroup["allowAnonymous"] => {
  const { allowAnonymous } = config
  if (allowAnonymous === "mounted") {
    // Plaintext links imply `"any"`, so this check also rules them out.
    if (clients !== "any") return "mounted"
    const reason =
      '"allowAnonymous" is "mounted", but any client could bypass the mounted routes over a link'
    const hint = 'set "security": "encrypted", and set "clients" to a list of keys or remove it'
    throw makeConfigError(location, reason, hint)
  }
  if (!allowAnonymous || clients === "any") return allowAnonymous
  const reason = '"allowAnonymous" accepts clients without a key, but "clients" restricts access'
  throw makeConfigError(location, reason, 'set "clients": "any" or remove "allowAnonymous"')
}

type DigestFields = Pick<
  ParsedGroup,
  "name" | "epoch" | "faults" | "durable" | "system" | "keys" | "thresholdKeys" | "stateBytesMax"
>

/**
 * Hashes the settings that all members and clients must share. Two hosts compare their digests
 * before they exchange any of the group's messages. See `ParsedGroup.digest`.
 */
const computeGroupDigest = (group: DigestFields): Uint8Array => {
  const { name, epoch, faults, durable, system, keys, thresholdKeys, stateBytesMax } = group
  const { members } = system
  const text = JSON.stringify([
    "quorate-group/1",
    name,
    epoch,
    faults,
    system.faults,
    durable,
    members,
    keys.size === 0 ? [] : members.map((node) => toHex(keys.get(node)!)),
    system.rules,
    system.learners ?? null,
    stateBytesMax,
    ...(system.isWeighted ? [members.map(system.weightOf)] : []),
    ...(thresholdKeys === undefined ? [] : [formatThresholdKeys(thresholdKeys)])
  ])
  return sha256(new TextEncoder().encode(text))
}
