/**
 * Validates a group file, applies its defaults and computes the group digest.
 *
 * Parsing stops at the first error. The helpers throw a `GroupConfigError`, which
 * {@link parseGroup} catches and returns.
 *
 * Defaults are safe. The file must explicitly request each of the following:
 * - Plaintext *links* (connections between hosts) that leave this machine.
 * - Access for unlisted clients to a group with encrypted links.
 * - A group that tolerates no faults.
 */
import { fromHex, toHex } from "../../base/bytes.ts"
import { isSmallOrder } from "../../base/ed25519.ts"
import { LIMITS } from "../../base/limits.ts"
import { isNodeId, NODE_ID_MAX, type NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import {
  type FaultModel,
  getFaultsMax,
  getMembersMin,
  isFaultModel
} from "../../quorum/FaultModel.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { SecurityLevel } from "../../wire/linkHello.ts"
import { KEY_BYTES } from "../../wire/signedBytes.ts"
import { formatValue, GroupConfigError, makeConfigError } from "./errors.ts"
import { type Fields, parseFields } from "./fields.ts"
import type { ParsedGroup, TransportKind } from "./groupConfig.ts"
import { isLoopback } from "./linkPolicy.ts"
import { parseLearners } from "./parseLearners.ts"
import { parseQuorums } from "./parseQuorums.ts"

/**
 * Validates an untrusted value, such as a parsed JSON file, and returns the group or the first
 * error.
 *
 * @param location the value's name in error messages, such as a file name
 */
export const parseGroup = (value: unknown, location: string): ParsedGroup | GroupConfigError => {
  try {
    return parseOrThrow(value, location)
  } catch (error) {
    if (error instanceof GroupConfigError) return error
    throw error
  }
}

const EPOCH_MAX = 2 ** 32 - 1
const GROUP_KEYS = [
  "group",
  "faults",
  "f",
  "quorums",
  "durable",
  "security",
  "transport",
  "voteFanOut",
  "stateBytesMax",
  "clients",
  "allowAnonymous",
  "operators",
  "epoch",
  "learners",
  "agree",
  "allowStalls",
  "nodes"
]
const NODE_KEYS = ["id", "address", "tls", "key"]
const STATE_BYTES_MIN = 1_048_576
/** 2 GiB. Every node holds the entire state in memory. */
const STATE_BYTES_MAX = 2_147_483_648
/** The error text for each key: a name for its type, and a description of its valid values. */
const FIELD_TYPES: { readonly [key: string]: readonly [string, string] } = {
  group: ["group name", '1 to 64 letters, digits, ".", "_" or "-"'],
  epoch: ["epoch", `an integer from 1 to ${EPOCH_MAX}`],
  faults: ["fault model", '"crash" or "byzantine"'],
  durable: ["value", "true or false"],
  security: ["security level", '"plaintext" or "encrypted"'],
  transport: ["transport", '"http2", "tcp" or "unary"'],
  voteFanOut: ["fan-out", `an integer from 0 to ${LIMITS.membersMax}`],
  stateBytesMax: ["size", `a number of bytes from ${STATE_BYTES_MIN} to ${STATE_BYTES_MAX}`],
  allowAnonymous: ["value", 'true, false or "mounted"'],
  clients: ["value", `a list of up to ${LIMITS.clientsListedMax} public keys, or "any"`],
  operators: ["value", `a list of up to ${LIMITS.clientsListedMax} public keys`],
  nodes: ["value", '[{ "id": 1, "address": "127.0.0.1:7001" }, …]'],
  id: ["node ID", `an integer from 1 to ${NODE_ID_MAX}`],
  address: ["address", '"host:port" with a port from 1 to 65535'],
  tls: ["value", "true or false"]
}

/** Returns a field's validated value. The field is required unless it has a `defaultValue`. */
const parseField = <A>(
  fields: Fields,
  key: string,
  location: string,
  hasType: (value: unknown) => value is A,
  defaultValue?: A
): A => {
  const value = fields[key] === undefined ? defaultValue : fields[key]
  const [type, values] = FIELD_TYPES[key]!
  if (value === undefined)
    throw makeConfigError(location, `missing key "${key}"`, `expected ${values}`)
  if (hasType(value)) return value
  throw makeConfigError(
    `${location}: "${key}"`,
    `invalid ${type} ${formatValue(value)}`,
    `expected ${values}`
  )
}

const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/
const isName = (value: unknown): value is string => typeof value === "string" && NAME.test(value)
const isEpoch = (value: unknown): value is number =>
  Number.isInteger(value) && (value as number) >= 1 && (value as number) <= EPOCH_MAX
const isBoolean = (value: unknown): value is boolean => typeof value === "boolean"
const isTransportKind = (value: unknown): value is TransportKind =>
  value === "http2" || value === "tcp" || value === "unary"
const isFanOut = (value: unknown): value is number =>
  Number.isInteger(value) && (value as number) >= 0 && (value as number) <= LIMITS.membersMax
const isStateSize = (value: unknown): value is number =>
  Number.isInteger(value) &&
  (value as number) >= STATE_BYTES_MIN &&
  (value as number) <= STATE_BYTES_MAX
const isSecurityLevel = (value: unknown): value is SecurityLevel =>
  value === "plaintext" || value === "encrypted"
const isList = (value: unknown): value is ReadonlyArray<unknown> => Array.isArray(value)

const ADDRESS = /^(\[[0-9a-fA-F:.]+\]|[\w.-]+):([0-9]{1,5})$/
/**
 * Returns true for `host:port` with a valid host name or IP address, and a port from 1 to 65535.
 * Node.js throws when it dials any other address, so check every address that comes from outside.
 */
export const isAddress = (value: unknown): value is string => {
  const port = typeof value === "string" ? Number(ADDRESS.exec(value)?.[2]) : 0
  return port >= 1 && port <= 65_535 && URL.canParse(`http://${value}`)
}

const parseOrThrow = (value: unknown, location: string): ParsedGroup => {
  const config = parseFields(value, location, GROUP_KEYS)
  const name = parseField(config, "group", location, isName)
  const epoch = parseField(config, "epoch", location, isEpoch, 1)
  const faults = parseField(config, "faults", location, isFaultModel)
  const durable = parseField(config, "durable", location, isBoolean)
  const transport = parseField(config, "transport", location, isTransportKind, "http2")
  const voteFanOut = parseField(config, "voteFanOut", location, isFanOut, 0)
  const { stateBytesMax: defaultStateBytes } = LIMITS
  const stateBytesMax = parseField(
    config,
    "stateBytesMax",
    location,
    isStateSize,
    defaultStateBytes
  )
  const { addresses, keys } = parseNodes(parseField(config, "nodes", location, isList), location)
  if (transport === "tcp" && [...addresses.values()].some((it) => it.startsWith("https://"))) {
    const hint = 'replace "tls" with "security": "encrypted", or set "transport": "http2"'
    throw makeConfigError(
      location,
      'a node sets "tls", but transport "tcp" does not support TLS',
      hint
    )
  }
  const system = parseQuorumSystem([...addresses.keys()], faults, config, location)
  const hasExplicitSecurity = config["security"] !== undefined
  const security = parseSecurity(config, addresses, keys, location)
  const clients = parseClients(config, security, location)
  const operators = parseKeyList(config, "operators", security, location)
  const allowAnonymous = parseAllowAnonymous(config, clients, location)
  const digest = computeGroupDigest({ name, epoch, faults, durable, system, keys, stateBytesMax })
  return {
    name,
    epoch,
    system,
    addresses,
    faults,
    durable,
    keys,
    security,
    hasExplicitSecurity,
    transport,
    voteFanOut,
    stateBytesMax,
    clients,
    allowAnonymous,
    operators,
    digest
  }
}

const parseNodes = (
  nodes: ReadonlyArray<unknown>,
  location: string
): Pick<ParsedGroup, "addresses" | "keys"> => {
  if (nodes.length === 0 || nodes.length > LIMITS.membersMax) {
    const reason = `"nodes" has ${nodes.length} entries`
    throw makeConfigError(location, reason, `expected 1 to ${LIMITS.membersMax}`)
  }
  const addresses = new Map<NodeId, string>()
  const keys = new Map<NodeId, Uint8Array>()
  const seen = new Set<string>()
  for (const [i, entry] of nodes.entries()) {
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
    const node = parseFields(entry, nodeLocation, NODE_KEYS)
    const id = parseField(node, "id", nodeLocation, isNodeId)
    const address = parseField(node, "address", nodeLocation, isAddress)
    const tls = parseField(node, "tls", nodeLocation, isBoolean, false)
    requireUnique(`node ID ${id}`)
    requireUnique(`address ${address}`, address.toLowerCase().replace(/^localhost:/, "127.0.0.1:"))
    addresses.set(id, tls ? `https://${address}` : address)
    if (node["key"] === undefined) continue
    const key = parseKey(node["key"], nodeLocation)
    requireUnique(`key ${toHex(key)}`)
    keys.set(id, key)
  }
  const keyless = [...addresses.keys()].find((id) => !keys.has(id))
  if (keys.size === 0 || keyless === undefined) return { addresses, keys }
  const reason = `missing "key" for node ${keyless}`
  throw makeConfigError(location, reason, "set a key for every node or for none")
}

/** Parses a hexadecimal Ed25519 public key. Small-order keys are rejected as forgeable. */
const parseKey = (key: unknown, location: string): Uint8Array => {
  const bytes = typeof key === "string" ? fromHex(key.toLowerCase()) : undefined
  if (bytes?.length !== KEY_BYTES) {
    throw makeConfigError(
      location,
      `invalid public key ${formatValue(key)}`,
      "expected 64 hexadecimal digits"
    )
  }
  if (!isSmallOrder(bytes)) return bytes
  const hint = "generate a new key with npx quorate keygen"
  throw makeConfigError(
    location,
    `insecure key ${formatValue(key)}: its signatures can be forged`,
    hint
  )
}

/** Builds the quorum system. A group too small to tolerate a fault must set `"f": 0` explicitly. */
const parseQuorumSystem = (
  members: ReadonlyArray<NodeId>,
  faults: FaultModel,
  config: Fields,
  location: string
): QuorumSystem => {
  const { f } = config
  const quorums = parseQuorums(config["quorums"], members, location)
  const learners = parseLearners(config, members, location)
  if (learners !== undefined) {
    const conflictingName = Object.keys(learners.named).find((name) => Object.hasOwn(quorums, name))
    if (conflictingName === undefined)
      return makeQuorumSystem(members, faults, 0, quorums, learners)
    const reason = `quorum name "${conflictingName}" conflicts with a learner of the same name`
    throw makeConfigError(`${location}: "quorums"`, reason, "rename the quorum or the learner")
  }
  const faultsMax = getFaultsMax(faults, members.length)
  const faultCount = f === undefined ? Math.max(1, faultsMax) : f
  if (typeof faultCount !== "number" || !Number.isSafeInteger(faultCount) || faultCount < 0) {
    const hint = `expected an integer from 0 to ${faultsMax} (default: ${faultsMax})`
    throw makeConfigError(`${location}: "f"`, `invalid number of faults ${formatValue(f)}`, hint)
  }
  if (faultCount <= faultsMax) return makeQuorumSystem(members, faults, faultCount, quorums)
  const faultsText = faultCount === 1 ? `1 ${faults} fault` : `${faultCount} ${faults} faults`
  const reason = `too few nodes (${members.length}) to tolerate ${faultsText}`
  const hint = `list at least ${getMembersMin(faults, faultCount)} nodes or set "f": ${faultsMax}`
  throw makeConfigError(location, reason, hint)
}

/** Links default to plaintext only if the group has no keys and uses only loopback addresses. */
const parseSecurity = (
  config: Fields,
  addresses: ParsedGroup["addresses"],
  keys: ParsedGroup["keys"],
  location: string
): SecurityLevel => {
  const remote = [...addresses].find(([, address]) => !isLoopback(address))
  const defaultSecurity = remote === undefined && keys.size === 0 ? "plaintext" : "encrypted"
  const security = parseField(config, "security", location, isSecurityLevel, defaultSecurity)
  if (security === "plaintext" || keys.size > 0) return security
  const hint = "generate keys with npx quorate keygen --from FILE --out DIR"
  if (config["security"] !== undefined) {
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
  config: Fields,
  security: SecurityLevel,
  location: string
): ParsedGroup["clients"] => {
  if (config["clients"] === "any") return "any"
  return (
    parseKeyList(config, "clients", security, location) ??
    (security === "plaintext" ? "any" : new Set())
  )
}

/** Parses a list of client keys, and returns them in lowercase hexadecimal. */
const parseKeyList = (
  config: Fields,
  list: "clients" | "operators",
  security: SecurityLevel,
  location: string
): ReadonlySet<string> | undefined => {
  if (config[list] === undefined) return undefined
  const isBoundedList = (value: unknown): value is ReadonlyArray<unknown> =>
    isList(value) && value.length <= LIMITS.clientsListedMax
  const keys = parseField(config, list, location, isBoundedList)
  if (security === "plaintext") {
    const reason = "clients cannot be authenticated over plaintext links"
    const hint = 'set "security": "encrypted" or remove the list'
    throw makeConfigError(`${location}: "${list}"`, reason, hint)
  }
  return new Set(keys.map((key, i) => toHex(parseKey(key, `${location}: ${list}[${i}]`))))
}

const parseAllowAnonymous = (
  config: Fields,
  clients: ParsedGroup["clients"],
  location: string
): ParsedGroup["allowAnonymous"] => {
  if (config["allowAnonymous"] === undefined) return undefined
  if (config["allowAnonymous"] === "mounted") {
    // Plaintext links imply `"any"`, so this check also rules them out.
    if (clients !== "any") return "mounted"
    const reason =
      '"allowAnonymous" is "mounted", but any client could bypass the mounted routes over a link'
    const hint = 'set "security": "encrypted", and set "clients" to a list of keys or remove it'
    throw makeConfigError(location, reason, hint)
  }
  const allowAnonymous = parseField(config, "allowAnonymous", location, isBoolean)
  if (!allowAnonymous || clients === "any") return allowAnonymous
  const reason = '"allowAnonymous" accepts clients without a key, but "clients" restricts access'
  throw makeConfigError(location, reason, 'set "clients": "any" or remove "allowAnonymous"')
}

type DigestFields = Pick<
  ParsedGroup,
  "name" | "epoch" | "faults" | "durable" | "system" | "keys" | "stateBytesMax"
>

/**
 * Hashes the settings that all members and clients must share. Two hosts compare their digests
 * before they exchange any of the group's messages. See `ParsedGroup.digest`.
 */
const computeGroupDigest = (group: DigestFields): Uint8Array => {
  const { name, epoch, faults, durable, system, keys, stateBytesMax } = group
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
    stateBytesMax
  ])
  return sha256(new TextEncoder().encode(text))
}
