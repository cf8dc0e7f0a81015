/** Runs benchmark processes over SSH, on remote machines or in local network namespaces. */
import { execFileSync, spawn } from "node:child_process"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { Machines } from "../../tools/lib/machines.ts"

export interface Host {
  /** The `ssh` arguments for a non-interactive login, such as `me@example.org`. */
  readonly ssh: string
}

/** The contents of the file passed to `--hosts`. */
export interface Hosts {
  /** The path on every host of a clone at the same commit, in which `npm ci` has been run. */
  readonly folder: string
  readonly client: Host
  /** The nodes in ID order, each with the `host:port` at which other processes reach it. */
  readonly nodes: ReadonlyArray<Host & { readonly address: string }>
}

/** The `--hosts` value that uses local network namespaces instead of a hosts file. */
export const NAMESPACES = "namespaces"

/** @throws if the file is invalid or lists fewer than `count` nodes */
export const readHosts = (file: string, count: number): Hosts => {
  const hosts = JSON.parse(readFileSync(file, "utf8")) as Hosts
  const { folder, client, nodes = [] } = hosts
  const texts = [folder, client?.ssh, ...nodes.flatMap(({ ssh, address }) => [ssh, address])]
  if (texts.some((text) => typeof text !== "string"))
    throw new Error(
      `invalid hosts file ${file}: expected "folder", "client" with "ssh", and "nodes" ` +
        'with "ssh" and "address" (see bench/hosts.example.json)'
    )
  if (nodes.length < count)
    throw new Error(`too few nodes in hosts file ${file}: expected ${count}, found ${nodes.length}`)
  return { ...hosts, nodes: nodes.slice(0, count) }
}

/**
 * Calls `use` with hosts for `count` nodes and a client, and then removes any namespaces.
 *
 * @param name the path of a hosts file, or `NAMESPACES`
 */
export const withHosts = async <A>(
  name: string,
  count: number,
  use: (hosts: Hosts) => Promise<A>
): Promise<A> => {
  if (name !== NAMESPACES) return use(readHosts(name, count))
  const machines = await Machines.open(count + 1)
  const folder = mkdtempSync(join(tmpdir(), "quorate-hosts-"))
  try {
    if (!machines.canCut)
      throw new Error("failed to create network namespaces: they require Linux, root and iproute2")
    return await use(setUpSshHosts(machines, folder))
  } finally {
    machines.close()
    rmSync(folder, { recursive: true })
  }
}

/**
 * Writes an SSH key and configuration files to `folder`. Each login spawns its own `sshd -i` inside
 * the namespace, so no server listens on a port. Each login also mounts a private /dev/shm, because
 * real hosts do not share files.
 */
const setUpSshHosts = (machines: Machines, folder: string): Hosts => {
  const [key, server, client] = ["key", "sshd_config", "ssh_config"].map((it) => join(folder, it))
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-f", key!])
  const passed = Object.entries(process.env).filter(([name]) => /^(PATH|NODE_COMP)/.test(name))
  const env = passed.map(([name, value]) => `"${name}=${value}"`).join(" ")
  const keys = `HostKey ${key}\nAuthorizedKeysFile ${key}.pub\nStrictModes no`
  // Override HOME, because the user's shell startup files can take a second to run.
  writeFileSync(server!, `${keys}\nSetEnv HOME=${folder} ${env}\n`)
  const isolate = "mkdir -p /run/sshd && mount -t tmpfs own /dev/shm"
  const login = `sh -c '${isolate} && exec /usr/sbin/sshd -i -f ${server}'`
  const entries = machines.addresses.map(
    (_, i) =>
      `Host host${i + 1}\n  ProxyCommand ${machines.getCommandPrefix(i + 1).join(" ")} ${login}\n`
  )
  const skipHostKeyCheck = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR"
  writeFileSync(client!, `IdentityFile ${key}\n${skipHostKeyCheck}\n${entries.join("")}`)
  const all = machines.addresses.map((address, i) => ({
    ssh: `-F ${client} host${i + 1}`,
    address
  }))
  const root = fileURLToPath(new URL("../..", import.meta.url))
  return { folder: root, client: all.at(-1)!, nodes: all.slice(0, -1) }
}

/** Quotes a string as a single shell argument. */
export const quoteForShell = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`

/** Runs a shell script on a host. The script inherits this process's standard error. */
export const spawnOnHost = ({ ssh }: Host, script: string) => {
  // The child is detached so that it survives Ctrl-C, after which it is still needed for cleanup.
  const args = ["-o", "BatchMode=yes", ...ssh.split(" "), script]
  const child = spawn("ssh", args, { stdio: ["pipe", "pipe", "inherit"], detached: true })
  child.stdin.on("error", () => {})
  return child
}
