/** The command line of the programs in this folder. */
import { parseArgs } from "node:util"
import { CommandLine } from "#internal/platform-node"

const FLAGS = {
  group: "FILE     the group file",
  id: "N        which member of the group this process is",
  "data-dir": "FOLDER   the folder of this member's log",
  init: "         make that folder, for a member that has never run",
  key: "FILE     the private key of the node or client",
  ca: "FILE     TLS: the authorities that this side trusts",
  cert: "FILE     TLS: the certificate of this side",
  "cert-key": "FILE  TLS: the private key of that certificate",
  "client-ca": "FILE TLS: all who dial the node must show a certificate of these authorities",
  app: "NAME     ledger (default) or store",
  strategy: "NAME     the attack",
  file: "FILE     the backup",
  events: "FILE     record the run, for: npx quorate diagram FILE",
  metrics: " PORT    serve /metrics, /healthz and /readyz on this local port, or on HOST:PORT",
  out: "FOLDER   where the group file and the keys go",
  nodes: "N        members of the group, from 4 to 31; default 4"
} as const
type Flag = keyof typeof FLAGS
type Values = { readonly [F in Exclude<Flag, "init">]?: string } & { readonly init?: boolean }

export interface Command {
  readonly about: string
  readonly needs: ReadonlyArray<Flag>
  readonly takes: ReadonlyArray<Flag>
  readonly run: (values: Values) => void | Promise<void>
}
/** Such a command reads its own arguments. */
interface RawCommand extends Omit<Command, "run"> {
  readonly runArgs: (args: ReadonlyArray<string>) => void | Promise<void>
}
type Commands = { readonly [name: string]: Command | RawCommand }

const USAGE = "npm run --silent pbft -- COMMAND"

/** Runs the command that the arguments name. Exits with 2 where they do not fit. */
export const runCommand = async (about: string, commands: Commands): Promise<void> => {
  const altered = process.argv.find(CommandLine.hasInvalidUtf8)
  if (altered !== undefined) return failUsage(`${altered} is no UTF-8`)
  const [name, ...args] = process.argv.slice(2)
  const command = lookup(commands, name ?? "")
  if (name === undefined || name === "--help") return void console.log(formatHelp(about, commands))
  if (command === undefined) return failUsage(`there is no command ${name}`)
  if ("runArgs" in command) return command.runArgs(process.argv.slice(2))
  const allowed = [...command.needs, ...command.takes]
  let values: Values
  try {
    const type = (flag: Flag) => (flag === "init" ? "boolean" : "string")
    const options = Object.fromEntries(allowed.map((flag) => [flag, { type: type(flag) }] as const))
    values = parseArgs({ args, options }).values as Values
  } catch (cause) {
    return failUsage((cause as Error).message.split(/\.\s/)[0]!)
  }
  const missing = command.needs.filter((flag) => values[flag] === undefined)
  if (missing.length > 0) return failUsage(`${name} needs --${missing.join(" and --")}`)
  await command.run(values)
}

/** Ends the program, and says why. */
export const fail = (what: string): never => {
  console.error(`pbft: ${what}`)
  return process.exit(2)
}
const failUsage = (what: string): never =>
  fail(`${what}; see ${USAGE.replace("COMMAND", "--help")}`)

/** Finds what the command line names. */
export const lookup = <T>(table: { readonly [name: string]: T }, name: string): T | undefined =>
  Object.hasOwn(table, name) ? table[name] : undefined

/** Writes files. If that fails, it ends the program. */
export const writeOrExit = <T>(write: () => T, hint: string): T => {
  try {
    return write()
  } catch (cause) {
    return fail(`${(cause as Error).message}; ${hint}`)
  }
}

const formatHelp = (about: string, commands: Commands): string => {
  const lines = [about, "", `  ${USAGE}`]
  for (const [name, { about: does, needs, takes }] of Object.entries(commands)) {
    const flags = [...needs.map((f) => `--${f}`), ...takes.map((f) => `[--${f}]`)].join(" ")
    lines.push("", `  ${name} ${flags}`, `      ${does}`)
  }
  lines.push("", ...Object.entries(FLAGS).map(([flag, text]) => `  --${flag.padEnd(7)}${text}`))
  return lines.join("\n")
}
