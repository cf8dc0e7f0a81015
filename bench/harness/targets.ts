/**
 * Obtains machines from an engine. All that a target must provide for a machine is its address, and
 * a command whose standard input and output reach the boot script there.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process"
import { randomBytes } from "node:crypto"
import { createInterface } from "node:readline"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { CommandError } from "../../cli/shared/errors.ts"
import { BOOT } from "./bundle.ts"
import { closeProcess, type Machine } from "./connection.ts"

export interface TargetOptions {
  readonly target: "virtual" | "local" | "ssh" | "slurm" | "kubernetes"
  /** SSH destinations, each optionally followed by `=ADDRESS`. */
  readonly hosts: ReadonlyArray<string>
  /** The number of machines to request from Slurm or Kubernetes. */
  readonly machines: number
  /** Further arguments for `ssh`, `salloc` or `kubectl`. */
  readonly options: ReadonlyArray<string>
  readonly node: string | undefined
  readonly dataDir: string | undefined
  readonly image: string | undefined
  readonly patch: string | undefined
}

type Machines = Effect.Effect<ReadonlyArray<Machine>, CommandError, Scope.Scope>

export const acquireMachines = (options: TargetOptions): Machines => {
  const { target, dataDir } = options
  const isHere = target === "local" || target === "virtual"
  const { node = isHere ? process.execPath : "node" } = options
  const boot = [node, "--eval", BOOT, ...(dataDir === undefined ? [] : [dataDir])]
  if (isHere) return Effect.succeed([{ name: "localhost", address: "127.0.0.1", command: boot }])
  return { ssh: listSshHosts, slurm: allocateSlurmJob, kubernetes: createPods }[target](
    options,
    boot
  )
}

const listSshHosts = ({ hosts, options }: TargetOptions, boot: ReadonlyArray<string>): Machines => {
  const script = `exec ${boot.map((it) => `'${it.replaceAll("'", "'\\''")}'`).join(" ")}`
  const ssh = ["ssh", ...options, "-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=30", "--"]
  return Effect.succeed(
    hosts.map((host) => {
      const [name = "", address = name.split("@").at(-1)!] = host.split("=")
      return { name, address, command: [...ssh, name, script] }
    })
  )
}

// ---------------------------------------------------------------- Slurm

/**
 * The job lasts until its input closes, so it also ends if this process is killed. Inside a batch
 * script, the script's own allocation is used.
 */
const allocateSlurmJob = Effect.fnUntraced(function* (
  { machines, options }: TargetOptions,
  boot: ReadonlyArray<string>
) {
  const salloc = ["salloc", `--nodes=${machines}`, "--exclusive", "--job-name=quorate-bench"]
  const [program, ...args] = [
    ...(process.env["SLURM_JOB_ID"] === undefined ? [...salloc, ...options] : []),
    "sh",
    "-c",
    "echo $SLURM_JOB_ID $(scontrol show hostnames); exec cat"
  ]
  let isGranted = false
  const holder = yield* Effect.acquireRelease(
    Effect.sync(() =>
      spawn(program!, args, { stdio: ["pipe", "pipe", "inherit"], detached: true })
    ),
    (child) => {
      if (!isGranted) child.kill("SIGTERM")
      return Effect.promise(() => closeProcess(child))
    }
  )
  const [job, ...names] = (yield* readLine(holder, "failed to allocate a Slurm job")).split(" ")
  isGranted = true
  const srun = ["srun", `--jobid=${job}`, "--overlap", "--nodes=1", "--ntasks=1", "--cpu-bind=none"]
  return names.map((name) => ({
    name,
    address: name,
    command: [...srun, `--nodelist=${name}`, ...boot]
  }))
})

const readLine = (child: ChildProcess, failure: string) =>
  Effect.callback<string, CommandError>((resume) => {
    const fail = (reason: string) => resume(new CommandError(`${failure}: ${reason}`))
    createInterface(child.stdout!).once("line", (line) => resume(Effect.succeed(line)))
    child.once("error", ({ message }) => fail(message))
    child.once("close", (code) => fail(`${child.spawnfile} exited with code ${code}`))
  })

// ---------------------------------------------------------------- Kubernetes

const LABEL = "quorate-bench"
const PODS_READY_MS_MAX = 300_000
/** The deadline of a Job whose pods never start. It is lifted once they run. */
const START_SECONDS_MAX = 599
const POLL_MS = 500

/**
 * A pod's agent is its main process, and exits when `kubectl attach` disconnects. Kubernetes then
 * deletes the finished Job, so nothing remains even if this process is killed. The pods satisfy the
 * `restricted` Pod Security level.
 */
const makeJob = (id: string, options: TargetOptions, command: ReadonlyArray<string>) => {
  const { machines, image = "node:26-slim" } = options
  const labels = { [LABEL]: id }
  const container = {
    name: "agent",
    image,
    command,
    stdin: true,
    stdinOnce: true,
    volumeMounts: [{ name: "data", mountPath: "/var/tmp" }],
    securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } }
  }
  const spread = { maxSkew: 1, topologyKey: "kubernetes.io/hostname" }
  const pod = {
    restartPolicy: "Never",
    terminationGracePeriodSeconds: 1,
    automountServiceAccountToken: false,
    containers: [container],
    volumes: [{ name: "data", emptyDir: {} }],
    securityContext: {
      runAsNonRoot: true,
      runAsUser: 1000,
      seccompProfile: { type: "RuntimeDefault" }
    },
    topologySpreadConstraints: [
      { ...spread, whenUnsatisfiable: "ScheduleAnyway", labelSelector: { matchLabels: labels } }
    ]
  }
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: { name: `${LABEL}-${id}`, labels },
    spec: {
      parallelism: machines,
      completions: machines,
      backoffLimit: 0,
      ttlSecondsAfterFinished: 0,
      activeDeadlineSeconds: START_SECONDS_MAX,
      template: { metadata: { labels }, spec: pod }
    }
  }
}

/** The fields of a pod that are read here. */
interface Pod {
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly spec: { readonly nodeName?: string }
  readonly status: {
    readonly phase: string
    readonly podIP?: string
    readonly conditions?: ReadonlyArray<{ readonly reason?: string; readonly message?: string }>
    readonly containerStatuses?: ReadonlyArray<{
      readonly state: { readonly [state: string]: { reason?: string; message?: string } }
    }>
  }
}

const createPods = Effect.fnUntraced(function* (
  options: TargetOptions,
  boot: ReadonlyArray<string>
) {
  const kubectl = (args: ReadonlyArray<string>, input = "") =>
    Effect.callback<string, CommandError>((resume) => {
      const all = [...options.options, ...args]
      const child = execFile("kubectl", all, { maxBuffer: 2 ** 28 }, (error, stdout, stderr) => {
        if (error === null) return resume(Effect.succeed(stdout))
        resume(new CommandError(`kubectl ${args[0]} failed: ${stderr.trim() || error.message}`))
      })
      child.stdin!.on("error", () => {}).end(input)
    })
  const id = randomBytes(4).toString("hex")
  const selector = `--selector=${LABEL}=${id}`
  let job = JSON.stringify(makeJob(id, options, boot))
  if (options.patch !== undefined) {
    const patch = ["patch", "--local", "--filename=-", `--patch-file=${options.patch}`]
    job = yield* kubectl([...patch, "--output=json"], job)
  }
  // The finalizer comes first, because an interrupted `kubectl create` may still have succeeded.
  yield* Effect.addFinalizer(() =>
    kubectl(["delete", "jobs,pods", selector, "--ignore-not-found", "--timeout=60s"]).pipe(
      Effect.catch(({ message }) => Console.error(`failed to delete ${LABEL}-${id}: ${message}`))
    )
  )
  yield* Effect.uninterruptible(kubectl(["create", "--filename=-"], job))
  let problem = `see "kubectl get events"`
  for (let waitedMs = 0; waitedMs < PODS_READY_MS_MAX; waitedMs += POLL_MS) {
    const listed = JSON.parse(yield* kubectl(["get", "jobs,pods", selector, "--output=json"]))
    if (listed.items.length === 0) break
    const pods: ReadonlyArray<Pod> = listed.items.filter((it: Pod) => it.kind === "Pod")
    const running = pods.filter(({ status }) => status.phase === "Running" && status.podIP)
    if (running.length === options.machines) {
      const lift = ["--type=merge", '--patch={"spec":{"activeDeadlineSeconds":null}}']
      if (JSON.parse(job).spec.activeDeadlineSeconds === START_SECONDS_MAX)
        yield* kubectl(["patch", `job/${LABEL}-${id}`, ...lift])
      return running.map(({ metadata: { name }, spec, status }) => ({
        name: `${name} on ${spec.nodeName}`,
        address: status.podIP!,
        command: ["kubectl", ...options.options, "attach", "--stdin", "--quiet", name]
      }))
    }
    const cause = pods
      .flatMap(({ status: { conditions = [], containerStatuses = [] } }) => [
        ...containerStatuses.flatMap(({ state }) => Object.values(state)),
        ...conditions
      ])
      .find(({ reason = "" }) => /Err|BackOff|Invalid|Unschedulable/.test(reason))
    if (cause !== undefined) problem = `${cause.reason}: ${cause.message}`
    // An autoscaler may still add a machine for a pod that cannot be scheduled.
    if (cause !== undefined && cause.reason !== "Unschedulable") break
    yield* Effect.sleep(POLL_MS)
  }
  return yield* new CommandError(`the pods of ${LABEL}-${id} did not start: ${problem}`)
})
