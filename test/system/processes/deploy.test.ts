/** Follows the systemd instructions of examples/deploy, on machines in separate namespaces. */
import { spawnSync } from "node:child_process"
import {
  chmodSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, parse as parsePath } from "node:path"
import { type OutputOptions, type RolldownOptions, rolldown } from "rolldown"
import { afterAll, assert, beforeAll, describe, it } from "vitest"
import quorateKv from "../../../rolldown.config.ts"
import { readSource } from "../../repository/sources.ts"
import { Program } from "../../support/processes/program.ts"

const read = (file: string): string => readSource(`examples/deploy/${file}`).text

/** Creates the machines. Each has an address, a host name and an overlay of this file system. */
const NETWORK = `set -e
mount -t tmpfs -o mode=755 machines /run
ip link add switch up type bridge
ip address add 10.0.0.254/24 dev switch
for name; do
  i=$((i + 1))
  root=/run/$i/root
  mkdir -p $root /run/$i/changes /run/$i/work
  mount -t overlay -o lowerdir=/,upperdir=/run/$i/changes,workdir=/run/$i/work machine $root
  mount --bind /dev $root/dev
  mount -t proc proc $root/proc
  mount --bind "$NODE" $root/mnt
  ip netns add $i
  ip link add port$i master switch up type veth peer name eth0 netns $i
  ip -n $i link set lo up
  ip -n $i link set eth0 up
  ip -n $i address add 10.0.0.$i/24 dev eth0
  echo 10.0.0.$i $name >> /run/hosts
done
for root in /run/*/root; do cat /run/hosts > $root/etc/hosts; done
echo ready
exec cat`
const APART = ["unshare", "--mount", "--net"] as const

class Machine {
  readonly address: string
  readonly pid: number
  readonly id: number

  constructor(pid: number, id: number) {
    this.address = `10.0.0.${id}`
    this.pid = pid
    this.id = id
  }

  /** Returns the path at which this process can access one of the machine's files. */
  path(file: string): string {
    return join(`/proc/${this.pid}/root/run/${this.id}/root`, file)
  }

  write(file: string, text: string): void {
    mkdirSync(dirname(this.path(file)), { recursive: true })
    writeFileSync(this.path(file), text)
  }

  /** @param user The user and group, each as a name or a number, separated by a colon. */
  run(command: ReadonlyArray<string>, user = "0:0"): Program {
    const inside = ["nsenter", `--target=${this.pid}`, "--mount", "ip", "netns", "exec"]
    const root = ["chroot", `--userspec=${user}`, `/run/${this.id}/root`]
    const within = [...inside, `${this.id}`, ...root, "env", "-i", `PATH=${PATH}`]
    return new Program(command[0]!, command.slice(1), { within })
  }
}
const PATH = "/mnt:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

/** The directory of the bundled programs, which npm installs. */
const PROGRAMS = mkdtempSync(join(tmpdir(), "quorate-deploy-"))
afterAll(() => rmSync(PROGRAMS, { recursive: true }))
beforeAll(async () => {
  const { output, ...input } = quorateKv as RolldownOptions
  await (await rolldown(input)).write({ ...output, dir: PROGRAMS } as OutputOptions)
  for (const file of [".", "quorate.cjs", "quorate-kv.cjs"]) chmodSync(join(PROGRAMS, file), 0o755)
})

const machines = async (names: ReadonlyArray<string>) => {
  const env = { NODE: dirname(process.execPath) }
  const network = new Program("sh", ["-c", NETWORK, "sh", ...names], {
    within: APART,
    env,
    input: "open"
  })
  await network.prints(/ready/)
  const all = names.map((_, i) => new Machine(network.pid, i + 1))
  for (const machine of all) {
    cpSync(PROGRAMS, machine.path("/opt/quorate-kv"), { recursive: true })
    for (const file of ["quorate.cjs", "quorate-kv.cjs"])
      symlinkSync(`/opt/quorate-kv/${file}`, machine.path(`/usr/local/bin/${parsePath(file).name}`))
  }
  /** Waits until every machine passes a probe. Fails if a replica exits first. */
  const answer = async (path: string, running: ReadonlyArray<Program>): Promise<void> => {
    const urls = all.map(({ address }) => `http://${address}:9464${path}`)
    const within = ["nsenter", `--target=${network.pid}`, "--net"]
    const probe = new Program(process.execPath, ["--input-type=module", "-e", PROBE, ...urls], {
      within
    })
    const ends = running.map(({ ended }) => ended.then(({ stderr }) => assert.fail(stderr)))
    await Promise.race([probe.ended, ...ends])
  }
  return { all, answer }
}
const PROBE = `
const isReady = (url) => fetch(url).then(({ ok }) => ok, () => false)
for (const url of process.argv.slice(1))
  while (!(await isReady(url))) await new Promise((again) => setTimeout(again, 20))`

const isAllowed =
  spawnSync(APART[0], [...APART.slice(1), "mount", "-t", "tmpfs", "t", "/run"]).status === 0

// Creating the machines requires root and support for namespaces.
describe.runIf(isAllowed)("the deployment examples on separate machines", () => {
  it("start replicas as systemd does, and bootstrap them", async () => {
    const { all, answer } = await machines(["one", "two", "three"])
    const unit = read("quorate-kv.service")
    const [, page] = read("README.md").split("## Deploy with systemd")
    const [prepare, bootstrap] = [...page!.matchAll(/```sh\n(.*?)```/gs)].map(([, commands]) =>
      commands!.replaceAll(/^ +/gm, "").replace("YOUR_SECRET", "0123456789abcdef")
    )
    const shell = async (machine: Machine, commands: string): Promise<string> => {
      const { code, stdout, stderr } = await machine.run(["sh", "-ec", commands]).ended
      assert.strictEqual(code, 0, stderr)
      return stdout
    }
    const getSetting = (name: string) => new RegExp(`^${name}=(.*)$`, "m").exec(unit)![1]!
    const user = getSetting("User")
    const running: Array<Program> = []
    for (const machine of all) {
      await shell(machine, prepare!.replace("QUORATE_ID=1", `QUORATE_ID=${machine.id}`))
      machine.write("/etc/systemd/system/quorate-kv.service", unit)
      await shell(machine, `install -d -o ${user} /var/lib/${getSetting("StateDirectory")}`)
      const file = readFileSync(machine.path(getSetting("EnvironmentFile")), "utf8")
      const command = `env ${file} ${getSetting("Environment")} ${getSetting("ExecStart")}`
      running.push(machine.run(command.split(/\s+/), `${user}:${user}`))
    }
    const verify = "systemd-analyze verify /etc/systemd/system/quorate-kv.service 2>&1"
    assert.notMatch(await shell(all[0]!, `! command -v systemd-analyze || ${verify}`), /quorate/)

    await answer("/healthz", running)
    await shell(all[0]!, bootstrap!)
    await answer("/readyz", running)
    const put = bootstrap!.replace("quorate bootstrap", "quorate-kv put a 1")
    assert.strictEqual(await shell(all[1]!, put), "ok\n")
  })
})
