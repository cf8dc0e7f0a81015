/** Parses group files. The first mistake ends the parse with one line: where, what, remedy. */
import { fromHex, toHex } from "../../base/bytes.ts"
import { isSmallOrder } from "../../base/ed25519.ts"
import { LIMITS } from "../../base/limits.ts"
import { isNodeId, NODE_ID_MAX, type NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import { type FaultModel, faultsMax, isFaultModel, membersMin } from "../../quorum/FaultModel.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { SecurityLevel } from "../../wire/linkHello.ts"
import { KEY_BYTES } from "../../wire/signedBytes.ts"
import { formatValue, GroupConfigError, makeConfigError } from "./errors.ts"
import { type Fields, parseFields } from "./fields.ts"
import type { Group, TransportKind } from "./Group.ts"
import { isLoopback } from "./linkPolicy.ts"
import { parseLearners } from "./parseLearners.ts"
import { parseQuorums } from "./parseQuorums.ts"

type Parsed = Group["Service"]

/** Checks any value, such as a parsed JSON file. `where`: the file, for the error. */
export const parseGroup = (value: unknown, where: string): Parsed | GroupConfigError => {
  try {
    return parseOrThrow(value, where)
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
/** 2 GiB. All of it is in the memory of each node. */
const STATE_BYTES_MAX = 2_147_483_648
/** Per key: the name of its type, and the values to write. */
const FIELD_TYPES: { readonly [key: string]: readonly [string, string] } = {
  group: ["group name", '1 to 64 letters, digits, ".", "_" or "-"'],
  epoch: ["epoch", `a whole number from 1 to ${EPOCH_MAX}`],
  faults: ["fault model", '"crash" (members may stop) or "byzantine" (they may do anything)'],
  durable: ["boolean", "true or false"],
  security: ["security level", '"plaintext" or "encrypted"'],
  transport: ["transport", '"http2", "tcp" or "unary"'],
  voteFanOut: ["fan-out", `a whole number from 0 to ${LIMITS.membersMax}`],
  stateBytesMax: ["size", `a number of bytes from ${STATE_BYTES_MIN} to ${STATE_BYTES_MAX}`],
  allowAnonymous: ["boolean", "true or false"],
  clients: ["list", `up to ${LIMITS.clientsListedMax} public keys, or "any"`],
  operators: ["list", `up to ${LIMITS.clientsListedMax} public keys`],
  nodes: ["list", '[{ "id": 1, "address": "127.0.0.1:7001" }, …]'],
  id: ["node id", `a whole number from 1 to ${NODE_ID_MAX}`],
  address: ["address", '"host:port", port 1 to 65535'],
  tls: ["boolean", "true or false"]
}

/** The value of a key, where it has the right type. An absent one is `otherwise`, or an error. */
const parseField = <A>(
  fields: Fields,
  key: string,
  where: string,
  hasType: (value: unknown) => value is A,
  otherwise?: A
): A => {
  const value = fields[key] === undefined ? otherwise : fields[key]
  const [type, values] = FIELD_TYPES[key]!
  if (value === undefined)
    throw makeConfigError(where, `"${key}" is missing`, `write "${key}": ${values}`)
  if (hasType(value)) return value
  throw makeConfigError(
    `${where}: "${key}"`,
    `${formatValue(value)} is no ${type}`,
    `write ${values}`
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

const parseOrThrow = (value: unknown, where: string): Parsed => {
  const config = parseFields(value, where, GROUP_KEYS)
  const name = parseField(config, "group", where, isName)
  const epoch = parseField(config, "epoch", where, isEpoch, 1)
  const faults = parseField(config, "faults", where, isFaultModel)
  const durable = parseField(config, "durable", where, isBoolean)
  const transport = parseField(config, "transport", where, isTransportKind, "http2")
  const voteFanOut = parseField(config, "voteFanOut", where, isFanOut, 0)
  const { stateBytesMax: usual } = LIMITS
  const stateBytesMax = parseField(config, "stateBytesMax", where, isStateSize, usual)
  const { addresses, keys } = parseNodes(parseField(config, "nodes", where, isList), where)
  if (transport === "tcp" && [...addresses.values()].some((it) => it.startsWith("https://"))) {
    const remedy = 'write "security": "encrypted" in place of "tls", or "transport": "http2"'
    throw makeConfigError(
      where,
      '"transport" is "tcp", which has no TLS, and a node has it',
      remedy
    )
  }
  const system = parseQuorumSystem([...addresses.keys()], faults, config, where)
  const hasExplicitSecurity = config["security"] !== undefined
  const security = parseSecurity(config, addresses, keys, where)
  const clients = parseClients(config, security, where)
  const operators = parseKeyList(config, "operators", security, where)
  const allowAnonymous = parseAllowAnonymous(config, clients, where)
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
  where: string
): Pick<Parsed, "addresses" | "keys"> => {
  if (nodes.length === 0 || nodes.length > LIMITS.membersMax) {
    const what = `"nodes" lists ${nodes.length} members`
    throw makeConfigError(where, what, `list 1 to ${LIMITS.membersMax}`)
  }
  const addresses = new Map<NodeId, string>()
  const keys = new Map<NodeId, Uint8Array>()
  const seen = new Set<string>()
  for (const [i, entry] of nodes.entries()) {
    const here = `${where}: nodes[${i}]`
    const once = (what: string, same = what): void => {
      if (seen.has(same))
        throw makeConfigError(here, `${what} is used twice`, "give each node its own")
      seen.add(same)
    }
    const node = parseFields(entry, here, NODE_KEYS)
    const id = parseField(node, "id", here, isNodeId)
    const address = parseField(node, "address", here, isAddress)
    const tls = parseField(node, "tls", here, isBoolean, false)
    once(`node id ${id}`)
    once(`address ${address}`, address.toLowerCase().replace(/^localhost:/, "127.0.0.1:"))
    addresses.set(id, tls ? `https://${address}` : address)
    if (node["key"] === undefined) continue
    const key = parseKey(node["key"], here)
    once(`key ${toHex(key)}`)
    keys.set(id, key)
  }
  const keyless = [...addresses.keys()].find((id) => !keys.has(id))
  if (keys.size === 0 || keyless === undefined) return { addresses, keys }
  const what = `node ${keyless} has no key, and others have`
  throw makeConfigError(where, what, "give all nodes a key, or none")
}

/** A public key of 64 hexadecimal digits. */
const parseKey = (key: unknown, where: string): Uint8Array => {
  const bytes = typeof key === "string" ? fromHex(key.toLowerCase()) : undefined
  if (bytes?.length !== KEY_BYTES) {
    throw makeConfigError(where, `${formatValue(key)} is no key`, "write 64 hexadecimal digits")
  }
  if (!isSmallOrder(bytes)) return bytes
  const remedy = "make one with npx quorate keygen"
  throw makeConfigError(where, `anybody can sign for the key ${formatValue(key)}`, remedy)
}

/** Without `f`, a group that survives no fault is an error: `"f": 0` asks for one. */
const parseQuorumSystem = (
  members: ReadonlyArray<NodeId>,
  faults: FaultModel,
  config: Fields,
  where: string
): QuorumSystem => {
  const { f } = config
  const quorums = parseQuorums(config["quorums"], members, where)
  const learners = parseLearners(config, members, where)
  if (learners !== undefined) {
    const twice = Object.keys(learners.named).find((name) => Object.hasOwn(quorums, name))
    if (twice === undefined) return makeQuorumSystem(members, faults, 0, quorums, learners)
    const what = `"${twice}" is also a learner, and both have a quorum of this name`
    throw makeConfigError(`${where}: "quorums"`, what, "rename one")
  }
  const most = faultsMax(faults, members.length)
  const wanted = f === undefined ? Math.max(1, most) : f
  if (typeof wanted !== "number" || !Number.isSafeInteger(wanted) || wanted < 0) {
    const remedy = `write a whole number from 0 to ${most}, or leave it out for ${most}`
    throw makeConfigError(
      `${where}: "f"`,
      `${formatValue(f)} is no number of faulty members`,
      remedy
    )
  }
  if (wanted <= most) return makeQuorumSystem(members, faults, wanted, quorums)
  const survive = wanted === 1 ? "a fault" : `${wanted} faults`
  const what = `${members.length} nodes are too few to survive ${survive} in a ${faults} group`
  const remedy = `list at least ${membersMin(faults, wanted)} nodes, or write "f": ${most}`
  throw makeConfigError(where, what, remedy)
}

/** Links default to plaintext only in a group that has no keys and stays on this machine. */
const parseSecurity = (
  config: Fields,
  addresses: Parsed["addresses"],
  keys: Parsed["keys"],
  where: string
): SecurityLevel => {
  const remote = [...addresses].find(([, address]) => !isLoopback(address))
  const byDefault = remote === undefined && keys.size === 0 ? "plaintext" : "encrypted"
  const security = parseField(config, "security", where, isSecurityLevel, byDefault)
  if (security === "plaintext" || keys.size > 0) return security
  const remedy = "make keys with npx quorate keygen --from FILE --out DIR"
  if (config["security"] !== undefined) {
    throw makeConfigError(
      `${where}: "security"`,
      `${security} links need a key of each node`,
      remedy
    )
  }
  const what = `node ${remote![0]}'s address ${remote![1]} is not on this machine`
  throw makeConfigError(where, `${what}, and nodes have no keys`, remedy)
}

/** A group that can authenticate clients is closed unless its file opens it. */
const parseClients = (
  config: Fields,
  security: SecurityLevel,
  where: string
): Parsed["clients"] => {
  if (config["clients"] === "any") return "any"
  return (
    parseKeyList(config, "clients", security, where) ??
    (security === "plaintext" ? "any" : new Set())
  )
}

/** Public keys of clients, in hexadecimal. */
const parseKeyList = (
  config: Fields,
  list: "clients" | "operators",
  security: SecurityLevel,
  where: string
): ReadonlySet<string> | undefined => {
  if (config[list] === undefined) return undefined
  const isShort = (value: unknown): value is ReadonlyArray<unknown> =>
    isList(value) && value.length <= LIMITS.clientsListedMax
  const keys = parseField(config, list, where, isShort)
  if (security === "plaintext") {
    const what = "on plaintext links no client proves its key"
    const remedy = 'write "security": "encrypted", or leave the list out'
    throw makeConfigError(`${where}: "${list}"`, what, remedy)
  }
  return new Set(keys.map((key, i) => toHex(parseKey(key, `${where}: ${list}[${i}]`))))
}

const parseAllowAnonymous = (
  config: Fields,
  clients: Parsed["clients"],
  where: string
): boolean | undefined => {
  if (config["allowAnonymous"] === undefined) return undefined
  const allowAnonymous = parseField(config, "allowAnonymous", where, isBoolean)
  if (!allowAnonymous || clients === "any") return allowAnonymous
  const what = '"allowAnonymous" admits callers without a key, but the group is closed'
  throw makeConfigError(
    where,
    what,
    'write "clients": "any" to open it, or remove "allowAnonymous"'
  )
}

type DigestFields = Pick<
  Parsed,
  "name" | "epoch" | "faults" | "durable" | "system" | "keys" | "stateBytesMax"
>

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
