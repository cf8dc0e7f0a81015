/**
 * The `quorate keygen` command. It never overwrites a file, and generates one of the following:
 * - A group file, with private keys for its nodes and clients. A durable node's key is generated in
 *   a new data directory.
 * - A group file for the next epoch, in which a new node replaces an old one.
 * - Threshold keys: their public parts in the group file, and a secret share for each node.
 * - A single key, or a single data directory.
 */

import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { dirname, join, relative, resolve, sep } from "node:path"
import { pathToFileURL } from "node:url"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { hasProperty, isObject } from "effect/Predicate"
import { getErrorMessage } from "../../src/base/errorMessage.ts"
import { formatCount } from "../../src/base/formatCount.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { deal } from "../../src/bls/deal.ts"
import { GroupConfigError, StorageError } from "../../src/group/errors.ts"
import { type GroupConfig, type ParsedGroup, parseGroup } from "../../src/group/Group.ts"
import { deriveGroup, requiresDisk, validateGroup } from "../../src/group/requirements.ts"
import { formatThresholdKeys, getThreshold } from "../../src/group/thresholdKeys.ts"
import { writeDataDir } from "../../src/platform-node/dataDirectory.ts"
import { readJson } from "../../src/platform-node/files/readText.ts"
import {
  formatSystemError,
  getSystemErrorCode,
  getSystemErrorHint
} from "../../src/platform-node/files/systemError.ts"
import { formatKeyShare, getSharePath } from "../../src/platform-node/keys/keyShares.ts"
import { CLIENT_KEY_FILE, generateKey } from "../../src/platform-node/keys/nodeKeys.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import type { FaultModel } from "../../src/quorum/FaultModel.ts"
import { MANIFEST_FILE } from "../../src/runtime/host/epochStore.ts"
import { findThresholdPhase, type ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { KEY_FILE } from "../../src/server/wal/scan.ts"
import { type Output, toHandler } from "./command.ts"
import { CommandError, UsageError } from "./errors.ts"
import { booleanFlag, integerFlag, optional, stringFlag } from "./flags.ts"
import { withHelp } from "./help.ts"

const countFlag = (name: string, min: number, description: string) =>
  optional(integerFlag(name, min, LIMITS.membersMax, description))

const FLAGS = {
  group: optional(stringFlag("group", "NAME", "The name of the new group")),
  protocol: optional(
    stringFlag("protocol", "FILE[#EXPORT]", "Derive the group from a protocol's requirements")
  ),
  nodes: countFlag("nodes", 1, "The number of nodes"),
  out: optional(stringFlag("out", "DIR", "The output directory")),
  faults: optional(
    stringFlag("faults", "MODEL", "The fault model: byzantine or crash (default: byzantine)")
  ),
  f: countFlag("f", 0, "The number of faulty nodes to tolerate (default: the maximum possible)"),
  durable: booleanFlag("durable", "Persist messages, so that nodes survive restarts"),
  security: optional(
    stringFlag("security", "LEVEL", "Link security: encrypted or plaintext (default: encrypted)")
  ),
  address: stringFlag(
    "address",
    "HOST:PORT",
    "A node's address; repeat for each node (default: 127.0.0.1:7001, ...)"
  ).pipe(
    Flag.atLeast(0),
    Flag.map((addresses) => (addresses.length === 0 ? undefined : addresses))
  ),
  clients: stringFlag(
    "clients",
    "N|any",
    "Generate N client keys, or allow any client (default: one key if links are encrypted)"
  ).pipe(
    Flag.filter(
      (text) => text === "any" || (/^\d+$/.test(text) && Number(text) <= LIMITS.membersMax),
      () => `"any" or an integer from 0 to ${LIMITS.membersMax}`
    ),
    optional
  ),
  from: optional(stringFlag("from", "FILE", "Start from an existing group file")),
  replace: countFlag(
    "replace",
    1,
    "With --from, the ID of a node to replace with a new node and key"
  ),
  "threshold-keys": booleanFlag("threshold-keys", "Deal key shares for threshold-signed phases"),
  key: optional(stringFlag("key", "FILE", "Generate one private key and print its public key")),
  "data-dir": optional(
    stringFlag("data-dir", "DIR", "Create one durable node's directory and print its public key")
  ),
  json: booleanFlag("json", "Print the result as JSON")
}
type Options = Command.Command.Config.Infer<typeof FLAGS>

export const KEYGEN = Command.make(
  "keygen",
  FLAGS,
  toHandler((options) => {
    const { key, "data-dir": dataDir } = options
    if (dataDir !== undefined) allowOnly(options, "data-dir", "json")
    else if (key !== undefined) allowOnly(options, "key", "json")
    else if (options.protocol === undefined) return createGroup(options)
    else return loadProtocol(options.protocol).then((spec) => createGroupFor(options, spec))
    return createKey(options, dataDir === undefined ? { file: key! } : inDataDir(dataDir))
  })
).pipe(
  withHelp({
    summary: "Generate a group file with private keys, or a single key or data directory.",
    details: `Writes these files to the output directory, and never overwrites a file:
  group.json   the group file, which every node and client needs
  data-N/      if the group is durable, node N's data directory, with its private key in key.pem;
               move it to that node's machine, and keep no copy
  node-N.pem   otherwise, node N's private key (mode 600); copy it only to that node's machine
  *.share      with --threshold-keys, each node's key share; keep it next to its private key
  client.pem   the default client's key, or client-N.pem with --clients N

In a crash-tolerant group, each node's key is also an operator key, for administrative
calls. In a Byzantine group, add a separate key to "operators" in the group file.

--protocol imports a module that exports a protocol, and chooses the fault model, f, durability
and threshold keys that the protocol requires. By default, the group is the smallest that
tolerates a fault. With --from, it checks that file instead, and adds keys if it has none.

--from adds keys to a group file that has none. If that file already sets "clients", no client
key is generated. With --replace, the command instead writes the next epoch's group file, in which
a new node replaces a node that has lost its disk or its key.

If the nodes in the --from file already have keys, --threshold-keys deals only new shares. Every
membership needs its own shares, so --replace also deals new shares if the group has any.`,
    examples: [
      "quorate keygen --group bank --nodes 4 --durable --out keys",
      "quorate keygen --group bank --protocol protocol.ts --out keys",
      "quorate keygen --from group.json --out keys",
      "quorate keygen --from group.json --threshold-keys --out keys",
      "quorate keygen --from keys/group.json --replace 2 --out next",
      "quorate keygen --data-dir data-5",
      "quorate keygen --key ann.pem"
    ]
  })
)

/** @throws UsageError if a flag other than `mode` and the `allowed` flags is set */
const allowOnly = (options: Options, mode: string, ...allowed: ReadonlyArray<string>): void => {
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined && value !== false && name !== mode && !allowed.includes(name))
      throw new UsageError(`--${mode} cannot be combined with --${name}`)
  }
}

/** Where a private key is written. */
type KeyLocation = Pick<OutputFile, "file" | "dataDir">

const inDataDir = (dataDir: string): KeyLocation => ({ dataDir, file: join(dataDir, KEY_FILE) })

const locateNodeKey = (out: string, id: unknown, durable: unknown): KeyLocation =>
  durable === true ? inDataDir(join(out, `data-${id}`)) : { file: join(out, `node-${id}.pem`) }

const describeKey = (owner: string, { file, dataDir }: KeyLocation): string =>
  dataDir === undefined
    ? `${file}: private key of ${owner}\n`
    : `${dataDir}: data directory and private key of ${owner}\n`

const createKey = (options: Options, location: KeyLocation): Output => {
  const { privateKey, publicKey } = generateKey()
  writeFiles([{ ...location, text: privateKey, mode: PRIVATE_MODE }])
  const { file } = location
  return { stdout: options.json ? formatJson({ file, publicKey }) : `${publicKey}\n` }
}

interface KeyFile {
  readonly owner: string
  readonly file: string
  readonly publicKey: string
}

/**
 * Imports a protocol from the user's project.
 *
 * @param reference the path of a module, followed by `#NAME` if it exports several protocols
 * @throws CommandError unless the reference selects exactly one valid protocol
 */
const loadProtocol = async (reference: string): Promise<ProtocolSpec> => {
  const [file = "", wanted] = reference.split("#")
  try {
    const exports = Object.entries(await import(pathToFileURL(resolve(file)).href))
    const protocols = exports.filter(([, value]) => hasProperty(value, "~quorate/Protocol"))
    const [found, other] = protocols.filter(([name]) => name === (wanted ?? name))
    if (found !== undefined && other === undefined) return (found[1] as Protocol<any, any>).spec
    const names = protocols.map(([name]) => `${file}#${name}`).join(" or ")
    throw new Error(names === "" ? "the module exports no protocol" : `expected ${names}`)
  } catch (error) {
    throw new CommandError(`failed to load a protocol from ${reference}: ${getErrorMessage(error)}`)
  }
}

/** Fills in the flags that the protocol's requirements determine. */
const createGroupFor = (given: Options, spec: ProtocolSpec): Output | Promise<Output> => {
  const isDealing = given["threshold-keys"] || findThresholdPhase([spec]) !== undefined
  const options = { ...given, protocol: undefined, "threshold-keys": isDealing }
  if (options.replace !== undefined)
    throw new UsageError("--replace cannot be combined with --protocol")
  if (options.from !== undefined) {
    const isFinished = !given["threshold-keys"] && hasNodeKeys(readGroupFile(options.from))
    return isFinished ? checkFile(options.from, spec) : createGroup(options, spec)
  }
  if (options.group === undefined) throw new UsageError("--protocol requires --group or --from")
  const chosen = {
    model: options.faults as FaultModel | undefined,
    nodes: options.nodes ?? options.address?.length,
    f: options.f
  }
  const { model, nodes, f } = deriveGroup(spec, chosen, "byzantine")
  const durable = options.durable || requiresDisk(spec)
  return createGroup({ ...options, faults: model, nodes, f, durable }, spec)
}

/** Does what `quorate keygen --from FILE --protocol ... --out DIR` does. */
export const generateGroup = (from: string, out: string, spec: ProtocolSpec) =>
  createGroupFor({ from, out } as Options, spec)

/** Summarizes a group file, so that a reader can check what was derived from the protocol. */
export const describeGroup = (config: GroupConfig): string => {
  const { system, durable, security } = parseOrThrow(config, "group")
  return `${system.model}, f = ${system.faults}${durable ? ", durable" : ""}, ${security}`
}

const checkFile = (file: string, spec: ProtocolSpec): Output => {
  const group = parseOrThrow(readGroupFile(file), file)
  checkRequirements(spec, group)
  if (findThresholdPhase([spec]) !== undefined && group.thresholdKeys === undefined)
    throw new CommandError(`${spec.name} requires threshold keys; add --threshold-keys`)
  return { stdout: `${file} meets the requirements of ${spec.name}\n` }
}

const checkRequirements = (spec: ProtocolSpec, { system, durable, clients }: ParsedGroup): void => {
  const problem = validateGroup([spec], system, clients)
  if (problem !== undefined) throw new CommandError(`${problem.reason}; ${problem.hint}`)
  if (!durable && requiresDisk(spec))
    throw new CommandError(`${spec.name} requires a durable group; set "durable": true`)
}

const createGroup = (options: Options, spec?: ProtocolSpec): Output | Promise<Output> => {
  const { out, from } = options
  if (out === undefined) throw new UsageError(USAGE)
  const file = join(out, "group.json")
  if (options.replace !== undefined) return replaceMember(options)
  const isDealing = options["threshold-keys"]
  if (isDealing && from !== undefined && hasNodeKeys(readGroupFile(from)))
    return redeal(options, from, spec)
  const { nodes, ...rest } =
    from === undefined ? makeKeylessGroup(options) : readKeylessGroup(options, from)
  const clients = listClients(options, rest)
  const owners = [...nodes.map(({ id }) => `node ${id}`), ...(clients ?? [])]
  const pairs = owners.map(generateKey)
  const locations = owners.map((owner, i): KeyLocation => {
    if (i < nodes.length) return locateNodeKey(out, nodes[i]!.id, rest.durable)
    const name = owner === DEFAULT_CLIENT ? CLIENT_KEY_FILE : `${owner.replace(" ", "-")}.pem`
    return { file: join(out, name) }
  })
  const keys = pairs.map(
    ({ publicKey }, i): KeyFile => ({ owner: owners[i]!, file: locations[i]!.file, publicKey })
  )
  const config = {
    ...rest,
    ...(options.clients === "any" && { clients: "any" }),
    ...(clients && {
      clients: keys.slice(nodes.length).map(({ publicKey }) => publicKey)
    }),
    ...(needsOperatorList(rest) && { operators: [] }),
    nodes: nodes.map((node, i) => ({ ...node, key: keys[i]!.publicKey }))
  }
  const group = parseOrThrow(
    isDealing ? { ...config, thresholdKeys: undefined } : config,
    from ?? file
  )
  if (spec !== undefined) checkRequirements(spec, group)
  const lines = owners.map((owner, i) => describeKey(owner, locations[i]!))
  const { faults, learners, isWeighted, totalWeight } = group.system
  const tolerated = isWeighted ? `a weight of ${faults} of ${totalWeight}` : faults
  const trust = learners
    ? `with learners ${Object.keys(learners.named).join(", ")}`
    : `(up to ${tolerated} faulty)`
  const size = formatCount(nodes.length, "node")
  const summary = `group ${group.name}, ${size} ${trust}, ${group.security} links`
  const access = group.clients === "any" ? "open to any client" : "closed to unlisted clients"
  return writeGroup(options, {
    config,
    dealFor: isDealing ? group : undefined,
    keys: locations.map((location, i) => ({
      ...location,
      id: nodes[i]?.id,
      text: pairs[i]!.privateKey,
      mode: PRIVATE_MODE
    })),
    json: { keys },
    text: `${summary}, ${access}\n${lines.join("")}`
  })
}

/** The files of a group, and the command's report on them. */
interface GroupOutput {
  readonly config: object
  /** The group for which to deal threshold keys, which replace any keys in `config`. */
  readonly dealFor: ParsedGroup | undefined
  /** The private keys, each with the ID of its node if it has one. */
  readonly keys: ReadonlyArray<OutputFile & { readonly id?: unknown }>
  readonly json: object
  /** The text that follows the name of the group file. */
  readonly text: string
}

const writeGroup = (options: Options, output: GroupOutput): Output | Promise<Output> => {
  const { config, dealFor, keys, json, text } = output
  const out = options.out!
  if (dealFor !== undefined)
    return withShares(output, dealFor, out).then((dealt) => writeGroup(options, dealt))
  const file = join(out, "group.json")
  createOutputDir(out)
  writeFiles([{ file, text: formatGroupFile({ ...config }, file), mode: PUBLIC_MODE }, ...keys])
  return { stdout: options.json ? formatJson({ group: file, ...json }) : `${file}: ${text}` }
}

/** Deals threshold keys, and adds them to the group file, the key files and the report. */
const withShares = async (
  { config, keys, json, text }: GroupOutput,
  { system }: ParsedGroup,
  out: string
): Promise<GroupOutput> => {
  const threshold = getThreshold(system)
  if (typeof threshold !== "number")
    throw new CommandError(`${threshold.reason}; ${threshold.hint}`)
  const { publicKey, shares } = await deal(threshold, system.members).catch((error) => {
    throw new CommandError(getErrorMessage(error))
  })
  const dealt = Array.from(shares, ([id, share]) => {
    const keyFile = keys.find((key) => key.id === id)?.file ?? join(out, `node-${id}.pem`)
    return { id, file: getSharePath(keyFile), ...share }
  })
  const publicShares = new Map(dealt.map(({ id, publicShare }) => [id, publicShare]))
  const files = dealt.map(({ file, publicShare, keyShare }) => {
    return { file, text: formatKeyShare(publicShare, keyShare), mode: PRIVATE_MODE }
  })
  return {
    config: {
      ...config,
      thresholdKeys: formatThresholdKeys({ threshold, publicKey, publicShares })
    },
    dealFor: undefined,
    keys: [...keys, ...files],
    json: { ...json, shares: dealt.map(({ id, file }) => ({ id, file })) },
    text: text + dealt.map(({ id, file }) => `${file}: key share of node ${id}\n`).join("")
  }
}

/** Deals threshold keys for a group whose nodes keep their private keys. */
const redeal = (options: Options, from: string, spec?: ProtocolSpec): Output | Promise<Output> => {
  allowOnly(options, "from", "out", "json", "threshold-keys")
  const config = { ...(readGroupFile(from) as object), thresholdKeys: undefined }
  const dealFor = parseOrThrow(config, from)
  if (spec !== undefined) checkRequirements(spec, dealFor)
  return writeGroup(options, { config, dealFor, keys: [], json: {}, text: "new threshold keys\n" })
}

const parseOrThrow = (config: unknown, location: string): ParsedGroup => {
  const group = parseGroup(config, location)
  if (group instanceof GroupConfigError) throw new CommandError(group.message)
  return group
}

const DEFAULT_CLIENT = "the default client"

/** Names the clients that get a key, or returns `undefined` if keygen does not write the list. */
const listClients = (
  { clients }: Options,
  group: Omit<KeylessGroup, "nodes">
): ReadonlyArray<string> | undefined => {
  if (clients === "any") return undefined
  if (clients !== undefined)
    return Array.from({ length: Number(clients) }, (_, i) => `client ${i + 1}`)
  return group.security === "plaintext" || group.clients !== undefined
    ? undefined
    : [DEFAULT_CLIENT]
}

/**
 * Returns whether to add an empty `operators` list. Without that field, no key can administer the
 * group. In a crash-tolerant group, even an empty list authorizes the members' own keys. Byzantine
 * members are not trusted to administer the group, so an empty list would authorize no key there.
 */
const needsOperatorList = ({ faults, security, operators }: Omit<KeylessGroup, "nodes">): boolean =>
  faults === "crash" && security !== "plaintext" && operators === undefined

const USAGE = "expected --group, --nodes and --out; or --from and --out; or --key or --data-dir"

/** Writes the next epoch's group file. The new node inherits the replaced node's address. */
const replaceMember = (options: Options): Output | Promise<Output> => {
  const { from, out, replace } = options
  allowOnly(options, "replace", "from", "out", "json")
  if (from === undefined) throw new UsageError("--replace requires --from")
  const group = parseOrThrow(readGroupFile(from), from)
  const { nodes, ...rest } = readGroupFile(from) as GroupConfig
  const lost = nodes.find(({ id }) => id === replace)
  if (lost === undefined)
    throw new CommandError(
      `${from}: unknown node ${replace}; pass the ID of a node in this file to --replace`
    )
  const id = Math.max(...nodes.map((node) => node.id)) + 1
  const { privateKey, publicKey } = generateKey()
  // Quorum and learner definitions list node IDs in fields named "of".
  const updatedFields = JSON.parse(JSON.stringify(rest), (name, value) =>
    name === "of" ? value.map((part: unknown) => (part === lost.id ? id : part)) : value
  )
  const remaining = nodes.filter((node) => node !== lost)
  const config = {
    ...updatedFields,
    epoch: group.epoch + 1,
    nodes: [...remaining, { ...lost, id, key: publicKey }]
  }
  const key = locateNodeKey(out!, id, group.durable)
  return writeGroup(options, {
    config,
    dealFor: group.thresholdKeys && parseOrThrow({ ...config, thresholdKeys: undefined }, from),
    keys: [{ ...key, id, text: privateKey, mode: PRIVATE_MODE }],
    json: { keys: [{ id, file: key.file }] },
    text: `node ${id} replaces node ${lost.id}\n${describeKey(`node ${id}`, key)}`
  })
}

/** A group file whose nodes have no keys. */
interface KeylessGroup {
  readonly faults?: unknown
  readonly durable?: unknown
  readonly security?: unknown
  readonly clients?: unknown
  readonly operators?: unknown
  readonly nodes: ReadonlyArray<{ readonly id?: unknown }>
}

const makeKeylessGroup = (options: Options): KeylessGroup => {
  const { group, faults = "byzantine", f, durable, security = "encrypted" } = options
  if (group === undefined || options.nodes === undefined) throw new UsageError(USAGE)
  const count = options.nodes
  const addresses =
    options.address ?? Array.from({ length: count }, (_, i) => getDefaultAddress(i + 1))
  if (addresses.length !== count) {
    throw new UsageError(`expected ${count} --address flags or none, got ${addresses.length}`)
  }
  if (options.faults === undefined && f === undefined && count === 3) {
    const problem = "too few nodes (3) to tolerate 1 byzantine fault"
    throw new CommandError(`${problem}; pass --faults crash to tolerate a crash, or --nodes 4`)
  }
  const nodes = addresses.map((address, i) => ({ id: i + 1, address }))
  const settings = {
    group,
    faults,
    ...(f !== undefined && { f }),
    durable,
    security
  }
  return { ...settings, nodes }
}

const readKeylessGroup = (options: Options, file: string): KeylessGroup => {
  allowOnly(options, "from", "out", "json", "threshold-keys")
  const config = readGroupFile(file)
  const nodes = isObject(config) ? config["nodes"] : undefined
  if (!Array.isArray(nodes) || !nodes.every(isObject)) {
    // Parsing must fail without a list of nodes, so reuse the parser's error message.
    throw new CommandError((parseGroup(config, file) as GroupConfigError).message)
  }
  if (hasNodeKeys(config)) {
    throw new CommandError(
      `${file}: the nodes already have keys; remove each "key" field to generate new keys`
    )
  }
  return { ...(config as object), nodes }
}

const hasNodeKeys = (config: unknown): boolean =>
  isObject(config) &&
  Array.isArray(config["nodes"]) &&
  config["nodes"].some((node) => isObject(node) && node["key"] !== undefined)

const readGroupFile = (path: string): unknown => {
  try {
    return readJson(path)
  } catch (error) {
    throw error instanceof GroupConfigError ? new CommandError(error.message) : error
  }
}

const getDefaultAddress = (id: number): string => `127.0.0.1:${7000 + id}`
const formatJson = (value: unknown): string => `${JSON.stringify(value, undefined, 2)}\n`

/**
 * Formats a group file, with a `$schema` for editors if quorate is installed above the file. A path
 * that was copied from another file may not resolve here, so only a URL is kept.
 */
const formatGroupFile = ({ $schema, ...config }: Record<string, unknown>, file: string): string => {
  if (/^https?:/.test(String($schema))) return formatJson({ $schema, ...config })
  // `require.resolve` would follow pnpm's link to a directory that changes with every version.
  const path = createRequire(resolve(file))
    .resolve.paths("quorate")
    ?.map((modules) => join(modules, "quorate/gen/group.schema.json"))
    .find((path) => existsSync(path))
  const reference = path && relative(dirname(file), path).replaceAll(sep, "/")
  return formatJson({ $schema: reference, ...config })
}

const PRIVATE_MODE = 0o600
const PUBLIC_MODE = 0o644

interface OutputFile {
  readonly file: string
  readonly text: string
  readonly mode: number
  /** Set if the file is a durable node's key, which is created along with this directory. */
  readonly dataDir?: string
}

const createOutputDir = (directory: string): void => {
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 })
  } catch (error) {
    const reason = `${formatSystemError(error)}; ${getSystemErrorHint(error)}`
    throw new CommandError(`failed to create directory ${directory}: ${reason}`)
  }
}

/** A data directory that already existed may be a mount point, so only its contents are new. */
const listCreated = ({ file, dataDir }: OutputFile, existed: boolean): ReadonlyArray<string> =>
  dataDir === undefined ? [file] : existed ? [file, join(dataDir, MANIFEST_FILE)] : [dataDir]

/** Writes all files or none: a key without its group file is useless. */
const writeFiles = (files: ReadonlyArray<OutputFile>): void => {
  const existed = new Set(files.filter(({ dataDir }) => dataDir && existsSync(dataDir)))
  for (const [i, { file, text, mode, dataDir }] of files.entries()) {
    try {
      if (dataDir === undefined) writeFileSync(file, text, { mode, flag: "wx" })
      else writeDataDir(dataDir, text)
    } catch (error) {
      for (const path of files.slice(0, i).flatMap((it) => listCreated(it, existed.has(it))))
        rmSync(path, { force: true, recursive: true })
      if (error instanceof StorageError)
        throw new CommandError(`${error.message}; no files were created`)
      const exists = getSystemErrorCode(error) === "EEXIST"
      const reason = exists ? "the file already exists" : formatSystemError(error)
      const hint = exists ? "; use a different path" : `; ${getSystemErrorHint(error)}`
      throw new CommandError(`failed to write ${file}: ${reason}; no files were created${hint}`)
    }
  }
}
