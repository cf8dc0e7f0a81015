/**
 * Runs what examples/deploy configures for Kubernetes and systemd, with the same commands, users,
 * files and host names, on simulated machines that each have their own address.
 */
import { spawnSync } from "node:child_process"
import {
  chmodSync,
  chownSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { basename, dirname, join, parse as parsePath } from "node:path"
import * as Yaml from "effect/encoding/Yaml"
import * as Result from "effect/Result"
import { type OutputOptions, type RolldownOptions, rolldown } from "rolldown"
import { afterAll, assert, beforeAll, describe, it } from "vitest"
import quorateKv from "../../../rolldown.config.ts"
import { compileText } from "../../repository/compile.ts"
import { readSource } from "../../repository/sources.ts"
import { execute, makeTempDir, Program } from "../../support/processes/program.ts"

const read = (file: string): string => readSource(`examples/deploy/${file}`).text
const parse = (file: string): ReadonlyArray<any> => Result.getOrThrow(Yaml.parseAll(read(file)))

const [service, budget, replicas] = parse("kubernetes/quorate-kv.yaml")
const { spec: pod } = replicas.spec.template
const [container] = pod.containers
const [generated] = parse("kubernetes/kustomization.yaml")
const [firstStart] = parse("first-start/kustomization.yaml")

it("the Kubernetes manifests contain only known fields", async () => {
  const text = `
import type { StatefulSet } from "kubernetes-types/apps/v1.js"
import type { Service } from "kubernetes-types/core/v1.js"
import type { PodDisruptionBudget } from "kubernetes-types/policy/v1.js"
export const service: Service = ${JSON.stringify(service)}
export const budget: PodDisruptionBudget = ${JSON.stringify(budget)}
export const replicas: StatefulSet = ${JSON.stringify(replicas)}`
  assert.deepEqual(await compileText("tsconfig.json", text), [])
})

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

/** The directory of the bundled programs, which npm installs and the image contains. */
const PROGRAMS = mkdtempSync(join(tmpdir(), "quorate-deploy-"))
afterAll(() => rmSync(PROGRAMS, { recursive: true }))
beforeAll(async () => {
  const { output, ...input } = quorateKv as RolldownOptions
  await (await rolldown(input)).write({ ...output, dir: PROGRAMS } as OutputOptions)
  for (const file of ["quorate.cjs", "quorate-kv.cjs"]) chmodSync(join(PROGRAMS, file), 0o755)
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

const withId = (text: string, id: number): string => text.replace("$(ID)", `${id}`)

/** Mounts a pod's volumes in its machine: the files from `quorate keygen`, and a data disk. */
const mount = (machine: Machine, id: number, keys: string): void => {
  const { fsGroup } = pod.securityContext
  const own = (path: string, mode: number): void => {
    chownSync(machine.path(path), 0, fsGroup)
    chmodSync(machine.path(path), mode)
  }
  for (const { name, mountPath, subPathExpr } of container.volumeMounts) {
    const volume = pod.volumes.find((it: any) => it.name === name)
    if (volume === undefined) {
      mkdirSync(machine.path(mountPath), { recursive: true })
      own(mountPath, 0o2775)
      continue
    }
    const [{ files }] = volume.secret ? generated.secretGenerator : generated.configMapGenerator
    for (const file of files.map((path: string) => basename(path))) {
      if (subPathExpr !== undefined && file !== withId(subPathExpr, id)) continue
      const path = subPathExpr === undefined ? join(mountPath, file) : mountPath
      machine.write(path, readFileSync(join(keys, file), "utf8"))
      own(path, volume.secret?.defaultMode ?? 0o644)
    }
  }
}

const isAllowed =
  spawnSync(APART[0], [...APART.slice(1), "mount", "-t", "tmpfs", "t", "/run"]).status === 0

// Creating the machines requires root and support for namespaces.
describe.runIf(isAllowed)("the deployment examples on separate machines", () => {
  it("start replicas as Kubernetes does, and recover from a lost volume", async () => {
    const { name, spec } = { ...replicas.metadata, ...replicas }
    const ids = Array.from({ length: spec.replicas }, (_, i) => spec.ordinals.start + i)
    const { all, answer } = await machines(ids.map((id) => `${name}-${id}.${spec.serviceName}`))
    const keys = join(makeTempDir(), "keys")
    const made = ["keygen", "--from", "examples/deploy/kubernetes/group.json", "--out", keys]
    await execute(join(PROGRAMS, "quorate.cjs"), made)

    const { fsGroup } = pod.securityContext
    const [, user] = /^USER (.*)$/m.exec(read("Dockerfile"))!
    const entry = JSON.parse(/^ENTRYPOINT (.*)$/m.exec(read("Dockerfile"))![1]!)
    const [{ value: init }] = Result.getOrThrow(Yaml.parse(firstStart.patches[0].patch)) as any
    for (const [i, machine] of all.entries()) mount(machine, ids[i]!, keys)
    const start = (i: number, ...more: ReadonlyArray<string>) => {
      const args = [...container.args, ...more].map((word) => withId(word, ids[i]!))
      return all[i]!.run([...entry, ...args], `${user}:${fsGroup}`)
    }
    const client = (...words: ReadonlyArray<string>) =>
      all[0]!.run([...entry, ...words], `${user}:${fsGroup}`)
    const file = "/etc/quorate/group.json"

    const running = ids.map((_, i) => start(i, init))
    await answer(container.startupProbe.httpGet.path, running)
    await answer(container.readinessProbe.httpGet.path, running)
    // The pods have no client key, so a client in a pod uses the node's key.
    const access = ["--group", file, "--key", "/run/quorate/node.pem"]
    assert.match((await client("put", "a", "0", "--group", file).ended).stderr, /unauthorized key/)
    assert.strictEqual((await client("put", "a", "1", ...access).ended).stdout, "ok\n")

    // Follow the README's procedure for a lost volume.
    await running[1]!.stop("SIGKILL")
    rmSync(all[1]!.path("/var/lib/quorate/data"), { recursive: true })
    const commands = read("README.md").split("### Recover from a lost volume")[1]!
    const [, words] = /quorate-kv\.cjs (members replace .*)'$/m.exec(commands)!
    cpSync(all[0]!.path(file), all[0]!.path("/tmp/group.json"))
    chownSync(all[0]!.path("/tmp/group.json"), Number(user), fsGroup)
    const replacing = client(...words!.split(" "))
    await replacing.prints(/waiting for node 2/)
    const next = readFileSync(all[0]!.path("/tmp/group.epoch-2.json"), "utf8")
    for (const i of [2, 1]) {
      all[i]!.write(file, next)
      await running[i]!.stop("SIGTERM")
      running[i] = start(i, init)
    }
    assert.deepInclude(await replacing.ended, {
      code: 0,
      stdout: "membership changed: the members are 1, 2, 3\n"
    })

    assert.strictEqual((await running[1]!.stop("SIGTERM")).code, 0)
    running[1] = start(1)
    await answer(container.readinessProbe.httpGet.path, running)
    assert.strictEqual((await client("get", "a", ...access).ended).stdout, "1\n")
  })

  it("start replicas as systemd does, after a manual first start", async () => {
    const { all, answer } = await machines(["one", "two", "three"])
    const unit = read("quorate-kv.service")
    const [, page] = read("README.md").split("## Deploy with systemd")
    const [prepare, first] = [...page!.matchAll(/```sh\n(.*?)```/gs)].map(
      ([, commands]) => commands!
    )
    const shell = (machine: Machine, commands: string) => machine.run(["sh", "-ec", commands])

    const printed = all.map((machine) => shell(machine, prepare!).prints(/\b[0-9a-f]{64}\b/))
    const keys = (await Promise.all(printed)).map(([key]) => key)
    const group = JSON.parse(read("kubernetes/group.json"))
    group.nodes = all.map(({ address, id }, i) => ({
      id,
      address: `${address}:7001`,
      key: keys[i]
    }))
    for (const machine of all) {
      machine.write("/etc/quorate/group.json", JSON.stringify(group))
      machine.write("/etc/quorate/environment", `QUORATE_ID=${machine.id}\n`)
      machine.write("/etc/systemd/system/quorate-kv.service", unit)
    }
    const verify = "systemd-analyze verify /etc/systemd/system/quorate-kv.service"
    const { code, stderr } = await shell(all[0]!, `! command -v systemd-analyze || ${verify}`).ended
    assert.deepEqual({ code, stderr }, { code: 0, stderr: "" })

    const [folder, user, byHand] = first!.split(/^ *runuser -u (\S+) -- /m)
    assert.include(unit, `\nUser=${user}\n`)
    const start = (machine: Machine, command: string) =>
      machine.run(command.trim().split(" "), `${user}:${user}`)
    const made = all.map(async (machine) => {
      assert.strictEqual((await shell(machine, folder!).ended).code, 0)
      const replica = start(machine, byHand!.replace("--id 1", `--id ${machine.id}`))
      await replica.started
      await replica.stop("SIGINT")
    })
    await Promise.all(made)

    const [, command] = /^ExecStart=(.*)$/m.exec(unit)!
    const running = all.map((machine) =>
      start(machine, command!.replace(/\$\{QUORATE_ID\}/, `${machine.id}`))
    )
    await answer("/readyz", running)
    const access = ["--group", "/etc/quorate/group.json", "--key", "/etc/quorate/node.pem"]
    const put = ["quorate-kv", "put", "a", "1", ...access]
    assert.strictEqual((await all[0]!.run(put).ended).stdout, "ok\n")
  })
})
