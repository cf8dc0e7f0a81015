/** The command `quorate keygen`: makes a group file with the keys of its nodes, or one key. */
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { LIMITS } from "../../src/base/limits.ts"
import { readJson } from "../../src/platform-node/files/readText.ts"
import {
  formatSystemError,
  getSystemErrorCode,
  getSystemErrorHint
} from "../../src/platform-node/files/systemError.ts"
import { CLIENT_KEY_FILE, generateKey } from "../../src/platform-node/keys/nodeKeys.ts"
import { GroupConfigError } from "../../src/runtime/group/errors.ts"
import { isObject } from "../../src/runtime/group/fields.ts"
import { type GroupConfig, parseGroup } from "../../src/runtime/group/Group.ts"
import { CliError, type CommandResult, readOptions, runCommand } from "./command.ts"

export const KEYGEN_HELP = `quorate keygen: makes keys of nodes with their group file, or one key

  quorate keygen --group NAME --nodes N --out DIR [options]
      DIR/group.json         for every node and client
      DIR/node-1.pem …       private keys, mode 600: each for its node's machine alone
      DIR/client.pem         the key of the only listed client; clients use it by default
  quorate keygen --from FILE --out DIR
      the same for the nodes of a group file that has no keys; a file that
      already has "clients" gets no client key
  quorate keygen --from FILE --replace N --out DIR
      the next group file, in which a new node takes the place of node N, which has
      lost its disk or its key; and the key of the new one
  quorate keygen --key FILE
      FILE                   a private key, mode 600, e.g. of a client; prints the public one

options of a new group
  --faults byzantine|crash   what a faulty node does (default byzantine)
  --f F                      how many may be faulty (default: the most that N nodes allow)
  --durable                  nodes log their messages to disk, and survive restarts
  --security LEVEL           encrypted (default) or plaintext
  --address HOST:PORT        of node 1, again for node 2 … (default 127.0.0.1:7001 …)
  --clients N                create and list DIR/client-1.pem … instead of client.pem
  --clients any              open the group to everyone who can reach it
options of all
  --json                     prints what was made as JSON
  --help                     prints this

Nothing is overwritten. Exit codes: 0 made, 1 not made, 2 not understood.
`

export const runKeygen = (args: ReadonlyArray<string>): CommandResult =>
  runCommand("keygen", () => {
    const options = parseOptions(args)
    if (options.help === true) return { code: 0, stdout: KEYGEN_HELP }
    return options.key === undefined ? createGroup(options) : createKey(options, options.key)
  })

const parseOptions = (args: ReadonlyArray<string>) =>
  readOptions(() =>
    parseArgs({
      args: [...args],
      options: {
        group: { type: "string" },
        nodes: { type: "string" },
        out: { type: "string" },
        from: { type: "string" },
        replace: { type: "string" },
        faults: { type: "string" },
        f: { type: "string" },
        durable: { type: "boolean" },
        security: { type: "string" },
        address: { type: "string", multiple: true },
        clients: { type: "string" },
        key: { type: "string" },
        json: { type: "boolean" },
        help: { type: "boolean" }
      }
    })
  ).values
type Options = ReturnType<typeof parseOptions>

/** Stops if other options were given than these. */
const allowOnly = (options: Options, what: string, ...allowed: ReadonlyArray<string>): void => {
  const other = Object.keys(options).find((name) => !allowed.includes(name))
  if (other !== undefined) throw new CliError(2, `${what}, without --${other}`)
}

const createKey = (options: Options, file: string): CommandResult => {
  allowOnly(options, "--key makes one key", "key", "json")
  const { privateKey, publicKey } = generateKey()
  writeFiles([{ file, text: privateKey, mode: PRIVATE_MODE }])
  return { code: 0, stdout: options.json ? formatJson({ file, publicKey }) : `${publicKey}\n` }
}

interface KeyFile {
  readonly owner: string
  readonly file: string
  readonly publicKey: string
}

const createGroup = (options: Options): CommandResult => {
  const { out, from } = options
  if (out === undefined) throw new CliError(2, USAGE)
  const file = join(out, "group.json")
  if (options.replace !== undefined) return replaceMember(options, file)
  const { nodes, ...rest } =
    from === undefined ? makeKeylessGroup(options) : readKeylessGroup(options, from)
  const clients = listClients(options, rest)
  const owners = [...nodes.map(({ id }) => `node ${id}`), ...(clients ?? [])]
  const pairs = owners.map(generateKey)
  const keys = pairs.map(({ publicKey }, i): KeyFile => {
    const owner = owners[i]!
    const name = owner === DEFAULT_CLIENT ? CLIENT_KEY_FILE : `${owner.replace(" ", "-")}.pem`
    return { owner, file: join(out, name), publicKey }
  })
  const config = {
    ...rest,
    ...(options.clients === "any" && { clients: "any" }),
    ...(clients && {
      clients: keys.slice(nodes.length).map(({ publicKey }) => publicKey)
    }),
    nodes: nodes.map((node, i) => ({ ...node, key: keys[i]!.publicKey }))
  }
  const group = parseGroup(config, from ?? file)
  if (group instanceof GroupConfigError) throw new CliError(1, group.message)
  createOutputDir(out)
  writeFiles([
    { file, text: formatJson(config), mode: PUBLIC_MODE },
    ...keys.map((key, i) => ({ file: key.file, text: pairs[i]!.privateKey, mode: PRIVATE_MODE }))
  ])
  if (options.json) return { code: 0, stdout: formatJson({ group: file, keys }) }
  const lines = keys.map(({ owner, file: own }) => `${own}: private key of ${owner}\n`)
  const { faults, learners } = group.system
  const trust = learners
    ? `for the learners ${Object.keys(learners.named).join(", ")}`
    : `of which ${faults} may be faulty`
  const what = `group ${group.name}, ${nodes.length} nodes ${trust}, ${group.security} links`
  const access = group.clients === "any" ? "open to any client" : "closed to unlisted clients"
  return { code: 0, stdout: `${file}: ${what}, ${access}\n${lines.join("")}` }
}

const DEFAULT_CLIENT = "the default client"

/** Names the clients that get a key, or returns `undefined` if keygen does not write the list. */
const listClients = (
  { clients }: Options,
  group: Omit<KeylessGroup, "nodes">
): ReadonlyArray<string> | undefined => {
  if (clients === "any") return undefined
  if (clients !== undefined)
    return Array.from(
      { length: parseIntegerFlag("clients", clients, 0) },
      (_, i) => `client ${i + 1}`
    )
  return group.security === "plaintext" || group.clients !== undefined
    ? undefined
    : [DEFAULT_CLIENT]
}

const USAGE = "give --group, --nodes and --out, or --from and --out, or --key"

/** The group of the next epoch. A new node has the address of the one that it replaces. */
const replaceMember = (options: Options, file: string): CommandResult => {
  const { from, out, replace = "" } = options
  allowOnly(options, "--replace changes the group of a file", "replace", "from", "out", "json")
  if (from === undefined) throw new CliError(2, "--replace needs --from")
  const group = parseGroup(readGroupFile(from), from)
  if (group instanceof GroupConfigError) throw new CliError(1, group.message)
  const { nodes, ...rest } = readGroupFile(from) as GroupConfig
  const lost = nodes.find(({ id }) => id === parseIntegerFlag("replace", replace, 1))
  if (lost === undefined) throw new CliError(1, `${from}: there is no node ${replace}`)
  const id = Math.max(...nodes.map((node) => node.id)) + 1
  const { privateKey, publicKey } = generateKey()
  // Quorums and learners name nodes in lists of this name.
  const named = JSON.parse(JSON.stringify(rest), (name, value) =>
    name === "of" ? value.map((part: unknown) => (part === lost.id ? id : part)) : value
  )
  const staying = nodes.filter((node) => node !== lost)
  const config = {
    ...named,
    epoch: group.epoch + 1,
    nodes: [...staying, { ...lost, id, key: publicKey }]
  }
  const key = join(out!, `node-${id}.pem`)
  createOutputDir(out!)
  writeFiles([
    { file, text: formatJson(config), mode: PUBLIC_MODE },
    { file: key, text: privateKey, mode: PRIVATE_MODE }
  ])
  if (options.json)
    return { code: 0, stdout: formatJson({ group: file, keys: [{ id, file: key }] }) }
  const what = `node ${id} takes the place of node ${lost.id}`
  return { code: 0, stdout: `${file}: ${what}\n${key}: private key of node ${id}\n` }
}

/** A group file whose nodes have no keys. */
interface KeylessGroup {
  readonly security?: unknown
  readonly clients?: unknown
  readonly nodes: ReadonlyArray<{ readonly id?: unknown }>
}

const makeKeylessGroup = (options: Options): KeylessGroup => {
  const { group, faults = "byzantine", f, durable = false, security = "encrypted" } = options
  if (group === undefined || options.nodes === undefined) throw new CliError(2, USAGE)
  const count = parseIntegerFlag("nodes", options.nodes, 1)
  const addresses =
    options.address ?? Array.from({ length: count }, (_, i) => getDefaultAddress(i + 1))
  if (addresses.length !== count) {
    throw new CliError(
      2,
      `${addresses.length} addresses for ${count} nodes: give one each, or none`
    )
  }
  const nodes = addresses.map((address, i) => ({ id: i + 1, address }))
  const given = {
    group,
    faults,
    ...(f !== undefined && { f: parseIntegerFlag("f", f, 0) }),
    durable,
    security
  }
  return { ...given, nodes }
}

const readKeylessGroup = (options: Options, file: string): KeylessGroup => {
  allowOnly(options, "--from keeps what stands in the file", "from", "out", "json")
  const config = readGroupFile(file)
  const nodes = isObject(config) ? config["nodes"] : undefined
  if (!Array.isArray(nodes) || !nodes.every(isObject)) {
    // Every group is an object with such a list.
    throw new CliError(1, (parseGroup(config, file) as GroupConfigError).message)
  }
  if (nodes.some((node) => node["key"] !== undefined)) {
    throw new CliError(1, `${file}: its nodes have keys; remove each "key" to get new ones`)
  }
  return { ...(config as object), nodes }
}

const readGroupFile = (path: string): unknown => {
  try {
    return readJson(path)
  } catch (error) {
    throw error instanceof GroupConfigError ? new CliError(1, error.message) : error
  }
}

const parseIntegerFlag = (name: string, text: string, min: number): number => {
  const value = Number(text)
  if (/^[0-9]{1,6}$/.test(text) && value >= min && value <= LIMITS.membersMax) return value
  throw new CliError(
    2,
    `--${name} is a whole number from ${min} to ${LIMITS.membersMax}, not ${text}`
  )
}

const getDefaultAddress = (id: number): string => `127.0.0.1:${7000 + id}`
const formatJson = (value: unknown): string => `${JSON.stringify(value, undefined, 2)}\n`

const PRIVATE_MODE = 0o600
const PUBLIC_MODE = 0o644

interface OutputFile {
  readonly file: string
  readonly text: string
  readonly mode: number
}

const createOutputDir = (folder: string): void => {
  try {
    mkdirSync(folder, { recursive: true, mode: 0o700 })
  } catch (error) {
    const why = `${formatSystemError(error)}; ${getSystemErrorHint(error)}`
    throw new CliError(1, `${folder}: it cannot be made: ${why}`)
  }
}

/** Writes all files or none: a key without its group file is useless. */
const writeFiles = (files: ReadonlyArray<OutputFile>): void => {
  for (const [i, { file, text, mode }] of files.entries()) {
    try {
      writeFileSync(file, text, { mode, flag: "wx" })
    } catch (error) {
      for (const made of files.slice(0, i)) rmSync(made.file, { force: true })
      const exists = getSystemErrorCode(error) === "EEXIST"
      const why = exists ? "it exists, and nothing is overwritten" : formatSystemError(error)
      const hint = exists ? "" : `; ${getSystemErrorHint(error)}`
      throw new CliError(1, `${file}: ${why}; nothing was made${hint}`)
    }
  }
}
