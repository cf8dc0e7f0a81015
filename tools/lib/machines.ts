/**
 * Emulates separate machines with network namespaces, which disappear when this process exits.
 * Namespaces require Linux, root privileges, util-linux and iproute2. Without them, the machines
 * fall back to loopback ports and cannot be partitioned.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process"
import { findFreeAddresses } from "../../bench/harness/host/freePorts.ts"

const SETUP_SCRIPT = `set -e
ip link set lo up
mount -t tmpfs machines /run
ip link add switch up type bridge
ip address add 10.0.0.254/24 dev switch
for i; do
  ip netns add $i
  ip link add port$i master switch up type veth peer name eth0 netns $i
  ip -n $i link set lo up
  ip -n $i link set eth0 up
  ip -n $i address add 10.0.0.$i/24 dev eth0
  # It leads nowhere. Some programs find their own address by it.
  ip -n $i route add default dev eth0
done
echo ready
exec cat`

/** A MAC address that no machine uses, so packets that are sent to it are lost. */
const UNUSED_MAC = "02:00:00:00:00:00"

/** Set in a process whose network namespace {@link enterOwnNetwork} has created. */
const OWN_NETWORK = "MACHINES_OWN_NETWORK"

/**
 * Restarts this program in a new network namespace, from which it can reach the machines that it
 * opens. It returns only if that has already happened, or if namespaces are unavailable.
 */
export const enterOwnNetwork = (): void => {
  const { env, execPath, execArgv, argv } = process
  if (OWN_NETWORK in env) return
  if (spawnSync("unshare", ["--mount", "--net", "ip", "link"]).status !== 0) return
  const command = ["unshare", "--net", execPath, ...execArgv, ...argv.slice(1)]
  process.execve!("/usr/bin/env", ["env", ...command], { ...env, [OWN_NETWORK]: "1" })
}

export class Machines {
  /** The addresses of machines 1, 2, 3 and so on. */
  readonly addresses: ReadonlyArray<string>
  private readonly network: ChildProcess | undefined

  private constructor(addresses: ReadonlyArray<string>, network?: ChildProcess) {
    this.addresses = addresses
    this.network = network
  }

  static async open(count: number): Promise<Machines> {
    const ids = Array.from({ length: count }, (_, i) => `${i + 1}`)
    // The switch must never appear in the host's network, where its addresses may be in use.
    const namespaces = OWN_NETWORK in process.env ? ["--mount"] : ["--mount", "--net"]
    const network = spawn("unshare", [...namespaces, "sh", "-c", SETUP_SCRIPT, "sh", ...ids], {
      stdio: ["pipe", "pipe", "ignore"]
    })
    const isOpen = await new Promise((resolve) => {
      network.stdout.once("data", () => resolve(true))
      network.once("error", () => resolve(false))
      network.once("exit", () => resolve(false))
    })
    if (!isOpen) return new Machines(await findFreeAddresses(count))
    return new Machines(
      ids.map((id) => `10.0.0.${id}:7100`),
      network
    )
  }

  /** False if namespaces are unavailable, in which case the network cannot be partitioned. */
  get canCut(): boolean {
    return this.network !== undefined
  }

  /** Returns the command prefix that runs a program on the given machine. */
  getCommandPrefix(id: number): ReadonlyArray<string> {
    return this.canCut ? [...this.nsenterPrefix, "ip", "netns", "exec", `${id}`] : []
  }

  /** Silently drops all packets from one machine to another, in that direction only. */
  cut(from: number, to: number): void {
    this.ip(from, ["neigh", "replace", `10.0.0.${to}`, "lladdr", UNUSED_MAC, "dev", "eth0"])
  }
  heal(from: number, to: number): void {
    this.ip(from, ["neigh", "del", `10.0.0.${to}`, "dev", "eth0"])
  }

  close(): void {
    this.network?.kill("SIGKILL")
  }

  private get nsenterPrefix(): ReadonlyArray<string> {
    return ["nsenter", `--target=${this.network!.pid}`, "--mount", "--net"]
  }
  private ip(id: number, args: ReadonlyArray<string>): void {
    const [command, ...commandArgs] = [...this.nsenterPrefix, "ip", "-n", `${id}`, ...args]
    const { status, stderr } = spawnSync(command!, commandArgs, { encoding: "utf8" })
    if (status !== 0) throw new Error(`failed to run "ip ${args.join(" ")}": ${stderr}`)
  }
}
