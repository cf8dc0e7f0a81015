/** Runs one experiment on each engine. test/system/kubernetes/chart.test.ts covers Kubernetes. */
import { execFile, execFileSync, spawn } from "node:child_process"
import { once } from "node:events"
import { readdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { promisify } from "node:util"
import { expect, it, onTestFinished } from "vitest"
import { Machines } from "../../../tools/lib/machines.ts"
import { ROOT } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"
import {
  checkTarget,
  listProcesses,
  makeFolder,
  POLL_MS,
  runBench,
  SHORT,
  startBench,
  TEMPLATE
} from "./benchCommand.ts"

const withDataDir = () => {
  const dataDir = makeFolder()
  return { dataDir, listLeftovers: async () => readdirSync(dataDir).join() }
}

/** Each login starts `sshd -i` inside a network namespace, so no server listens on a port. */
const openSshHosts = async (count: number): Promise<ReadonlyArray<string>> => {
  const machines = await Machines.open(count)
  onTestFinished(() => machines.close())
  expect(machines.canCut).toBe(true)
  const folder = makeFolder()
  const [key, server, client] = ["key", "sshd_config", "ssh_config"].map((it) => join(folder, it))
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-f", key!])
  // Override HOME, because the user's shell startup files can take a second to run.
  const keys = `HostKey ${key}\nAuthorizedKeysFile ${key}.pub\nStrictModes no`
  writeFileSync(server!, `${keys}\nSetEnv HOME=${folder}\n`)
  writeFileSync(join(folder, ".bashrc"), "printf 'A greeting without a newline'\n")
  const login = `sh -c 'mkdir -p /run/sshd && exec /usr/sbin/sshd -i -f ${server}'`
  const entries = machines.addresses.map(
    (_, i) => `Host host${i}\nProxyCommand ${machines.getCommandPrefix(i + 1).join(" ")} ${login}\n`
  )
  const trusting = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR"
  writeFileSync(client!, `IdentityFile ${key}\n${trusting}\n${entries.join("")}`)
  const hosts = machines.addresses.map((it, i) => `--host=host${i}=${it.split(":")[0]}`)
  return ["--target=ssh", `--option=-F${client}`, `--node=${process.execPath}`, ...hosts]
}

it("runs in virtual time", async () => {
  const args = [TEMPLATE, "--target=virtual", "--nodes=3,4,7", "--inflight=1,4", "--warmup=0.01"]
  const { results, read, stderr } = await runBench([...args, "--seconds=0.05"])
  expect(stderr).toContain("skipping bracha on 3 nodes: ")
  expect(results.map(({ nodes }) => nodes)).toEqual([4, 4, 7, 7])
  expect(read("report.html")).toMatch(
    /Skipped bracha.*Latency and throughput.*7 nodes.*Scaling.*Messages per op/s
  )
})

it("runs as local processes", () => checkTarget({ args: [], machines: 1, ...withDataDir() }))

it("leaves no paused node behind if its agent is killed", async () => {
  const { dataDir, listLeftovers } = withDataDir()
  const bench = startBench([TEMPLATE, "--nodes=4", `--data-dir=${dataDir}`])
  const find = (role: string) => listProcesses(dataDir).find((it) => it.role === role)?.pid
  await eventually(() => find("generator-1") !== undefined, POLL_MS)
  process.kill(find("node-1")!, "SIGSTOP")
  process.kill(find("agent")!, "SIGKILL")
  await bench.ended
  await eventually(
    async () => listProcesses(dataDir).length === 0 && !(await listLeftovers()),
    POLL_MS
  )
})

it("runs over SSH", async () =>
  checkTarget({ args: await openSshHosts(2), machines: 2, ...withDataDir() }))

it("emulates a wide-area network between hosts", async () => {
  const experiment = ["bench/experiments/voting.ts", "--system=all-to-all", "--site=Tokyo"]
  const { results } = await runBench([...experiment, ...SHORT, ...(await openSshHosts(2))])
  // The put travels to the leader in Ireland, then to Virginia, and from both back to Tokyo.
  expect(results[0]!.p50Us).toBeGreaterThan(1000 * (100 + 34 + 72 - 5))
})

it("refuses to measure a group with a node that the others cannot reach", async () => {
  const hosts = (await openSshHosts(2)).map((it) => it.replace("host1=10.0.0.2", "host1=10.0.0.9"))
  const { stderr } = await startBench([TEMPLATE, "--nodes=4", "--inflight=1", ...hosts]).ended
  expect(stderr).toMatch(/host\d cannot reach node-[24] at 10.0.0.9:/)
})

it("names a host that is unreachable, lacks Node.js or falls silent", async () => {
  const { dataDir, listLeftovers } = withDataDir()
  const args = [TEMPLATE, "--nodes=4", `--data-dir=${dataDir}`, ...(await openSshHosts(1))]
  const unreachable = await startBench([...args, "--host=nobody@host.invalid"]).ended
  expect(unreachable.stderr).toMatch(/failed to start on host nobody@host.invalid: .*resolve/)
  expect(await listLeftovers()).toBe("")
  const withoutNode = args.map((it) => it.replace(/^--node=.*/, "--node=/none"))
  expect((await startBench(withoutNode).ended).stderr).toMatch(/host host0: .*\/none/)

  const silent = startBench(args)
  await eventually(() => listProcesses(dataDir).some(({ role }) => role === "node-4"), POLL_MS)
  const { pid } = listProcesses(dataDir).find(({ role }) => role === "agent")!
  process.kill(pid, "SIGSTOP")
  await eventually(() => silent.child.exitCode !== null)
  process.kill(pid, "SIGCONT")
  expect((await silent.ended).stderr).toContain("lost host host0: no response for 30 s")
  await eventually(async () => listProcesses(dataDir).length === 0 && !(await listLeftovers()))
})

it("runs on Slurm", async () => {
  const script = `${ROOT}tools/slurm/localCluster.sh`
  // The kernel kills the cluster if this process dies without stopping it.
  const cluster = spawn("setpriv", ["--pdeathsig", "KILL", script, "up", "2"], {
    stdio: ["ignore", "pipe", "inherit"]
  })
  onTestFinished(() => void cluster.kill("SIGKILL"))
  await once(cluster.stdout, "data")
  const prefix = [script, "run", `${cluster.pid}`]
  const args = ["--target=slurm", `--node=${process.execPath}`]
  const { dataDir, listLeftovers: listFiles } = withDataDir()
  const squeue = [...prefix.slice(1), "squeue", "--noheader", "--states=pending,running"]
  const listLeftovers = async () =>
    (await promisify(execFile)(script, squeue)).stdout + (await listFiles())
  await checkTarget({
    args: [...args, "--machines=2"],
    prefix,
    machines: 2,
    dataDir,
    listLeftovers
  })

  const waiting = startBench([TEMPLATE, ...args, "--machines=2", "--option=--hold"], { prefix })
  await waiting.waitFor("queued and waiting")
  waiting.child.kill("SIGINT")
  expect([(await waiting.ended).code, await listLeftovers()]).toEqual([130, ""])
  const refused = await startBench([TEMPLATE, ...args, "--option=--partition=none"], { prefix })
    .ended
  expect(refused.stderr).toMatch(/invalid partition.*failed to allocate a Slurm job/is)
})
