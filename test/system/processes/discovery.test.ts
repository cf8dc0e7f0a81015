/**
 * Runs the commands in docs/operations/service-discovery.md with real multicast DNS.
 * Each machine is a network namespace, so no packet reaches the real network.
 */
import { spawnSync } from "node:child_process"
import { join } from "node:path"
import { type OutputOptions, type RolldownOptions, rolldown } from "rolldown"
import { describe, expect, it } from "vitest"
import quorateKv from "../../../rolldown.config.ts"
import { readSource } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"
import { execute, getProgramArgs, makeTempDir, Program } from "../../support/processes/program.ts"

/** Connects machines 1 to 5, at 10.0.0.1 to 10.0.0.5, to a switch that floods multicast. */
const NETWORK = `set -e
mount -t tmpfs machines /run
ip link add switch up type bridge mcast_snooping 0
for i in 1 2 3 4 5; do
  ip netns add $i
  ip link add port$i master switch up type veth peer name eth0 netns $i
  ip -n $i link set lo up
  ip -n $i link set eth0 up
  ip -n $i address add 10.0.0.$i/24 dev eth0
  ip -n $i route add 224.0.0.0/4 dev eth0
done
echo ready
exec cat`
const APART = ["unshare", "--mount", "--net"] as const
const CLIENT_MACHINE = 5

const { text: guide } = readSource("docs/operations/service-discovery.md")
/** Returns the arguments of the guide's command that starts with `prefix`. */
const documented = (prefix: string): Array<string> =>
  new RegExp(`^ +${prefix} .*`, "m").exec(guide)![0].trim().split(" ").slice(1)

const isAllowed =
  spawnSync(APART[0], [...APART.slice(1), "mount", "-t", "tmpfs", "t", "/run"]).status === 0

// Creating network namespaces requires root.
describe.runIf(isAllowed)("quorate-kv --discover", () => {
  it("serves with a quorum, adds a late node, and follows an unplugged node", async () => {
    const cwd = makeTempDir()
    const { output, ...input } = quorateKv as RolldownOptions
    await (await rolldown(input)).write({ ...output, dir: cwd } as OutputOptions)
    const network = new Program("sh", ["-c", NETWORK], { within: APART, input: "open" })
    await network.prints(/ready/)
    const inside = ["nsenter", `--target=${network.pid}`, "--mount", "--net", `--wd=${cwd}`]
    const kv = (machine: number, args: ReadonlyArray<string>) =>
      new Program(process.execPath, [join(cwd, "quorate-kv.cjs"), ...args], {
        within: [...inside, "ip", "netns", "exec", `${machine}`]
      })
    const serve = (id: number) =>
      documented("quorate-kv serve").map((it) => it.replace("N", `${id}`))
    /** Retries, because a command can time out on a slow machine. */
    const client = (args: ReadonlyArray<string>, stdout: RegExp) =>
      eventually(async () => {
        const ended = await kv(CLIENT_MACHINE, args).ended
        expect(ended, ended.stderr).toMatchObject({
          code: 0,
          stdout: expect.stringMatching(stdout)
        })
      })

    const keygen = [...getProgramArgs("cli/main.ts"), ...documented("quorate keygen")]
    await execute(process.execPath, keygen, { cwd })
    const [one, two] = [kv(1, serve(1)), kv(2, serve(2))]
    await one.prints(/member discovered: node 2 at 10\.0\.0\.2:7002/)
    await client(documented("quorate-kv put"), /^/)

    const three = kv(3, serve(3))
    await three.prints(/member discovered: node 1 at 10\.0\.0\.1:7001/)
    await client(["status", "--discover"], /node 3 \S+: (follower|leader)/)

    // The machine is unplugged first, so that the peers' connections are never reset.
    await execute("ip", ["link", "set", "port1", "down"], { within: inside })
    await one.stop("SIGKILL")
    kv(4, serve(1))
    await three.prints(/member discovered: node 1 at 10\.0\.0\.4:7001/)
    await two.stop("SIGKILL")
    await client(["put", "--discover", "size", "large"], /^/)
    await client(documented("quorate-kv get"), /^blue\n$/)
  })
})
