/**
 * The `quorate bench` command, whose code is in bench/harness:
 *
 * - run.ts, the *coordinator*, lists the runs (plan.ts), builds their groups (group.ts) and one
 *   bundle (bundle.ts), and obtains machines (targets.ts).
 * - On each machine, the bundle runs as an *agent* (host/agent.ts), which starts a *worker* process
 *   for each node and each load generator (host/worker.ts).
 * - measureRun.ts directs the workers through one run, with addresses from network.ts. results.ts
 *   stores the outcome, and report/ presents it.
 */
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import { getErrorMessage } from "../src/base/errorMessage.ts"
import { LIMITS } from "../src/base/limits.ts"
import { CommandError, failIfInterrupted, UsageError } from "./shared/errors.ts"
import { booleanFlag, integerFlag, optional, stringArgument, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"

const TARGETS = ["virtual", "local", "ssh", "slurm", "kubernetes"] as const

const listFlag = (name: string, metavar: string, description: string) =>
  optional(Flag.map(stringFlag(name, `${metavar},...`, description), (it) => it.split(",")))
const toNumber = (text: string): number => (text.trim() === "" ? Number.NaN : Number(text))
const numbersFlag = (name: string, description: string) =>
  Flag.map(listFlag(name, "N", description), (it) => it?.map(toNumber))
const numberFlag = (name: string, metavar: string, description: string) =>
  optional(Flag.map(stringFlag(name, metavar, description), toNumber))

const FLAGS = {
  file: stringArgument("FILE", "The experiment file"),
  target: Flag.Literals("target", TARGETS).pipe(
    Flag.withDescription("Where the nodes run"),
    Flag.withDefault("local")
  ),
  out: optional(stringFlag("out", "DIR", "The output directory (default: below bench-results)")),
  profile: booleanFlag("profile", "Collect a CPU profile of each process"),
  only: listFlag("system", "NAME", "Measure only these systems"),
  overrides: {
    nodes: numbersFlag("nodes", "The sizes of the group"),
    inflight: numbersFlag("inflight", "The numbers of calls in flight, in closed loops"),
    ratePerSec: numbersFlag("rate", "The calls per second, in open loops"),
    clients: numbersFlag("clients", "The numbers of clients that share a closed loop"),
    payloadBytes: numbersFlag("payload", "The payload sizes in bytes"),
    fault: listFlag("fault", "FAULT", "The faults: none, or KIND[:NODES][@start]"),
    batchMax: numberFlag("batch", "N", "The maximum number of calls in a proposal"),
    deadlineMs: numberFlag("deadline", "MS", "The deadline of a call"),
    timeoutMs: numberFlag("timeout", "MS", "The protocols' base timeout"),
    site: listFlag("site", "NAME", "The clients' sites"),
    repetitions: optional(integerFlag("repetitions", 1, 1_000, "The number of runs of each point")),
    warmupSeconds: numberFlag("warmup", "SECONDS", "The duration of the warm-up"),
    seconds: numberFlag("seconds", "SECONDS", "The duration of each measurement")
  },
  hosts: stringFlag("host", "DESTINATION[=ADDRESS]", "An SSH host; repeat for each machine").pipe(
    Flag.atLeast(0)
  ),
  machines: optional(
    integerFlag(
      "machines",
      1,
      LIMITS.membersMax,
      "The number of Slurm nodes or pods (default: one for each node)"
    )
  ),
  options: stringFlag(
    "option",
    "ARGUMENT",
    "An argument for ssh, salloc or kubectl; repeatable"
  ).pipe(Flag.atLeast(0)),
  image: optional(stringFlag("image", "NAME", "The pods' image (default: node:26-slim)")),
  patch: optional(stringFlag("patch", "FILE", "A strategic merge patch for the Kubernetes Job")),
  node: optional(stringFlag("node", "PATH", "Node.js on the machines (default: node)")),
  dataDir: optional(stringFlag("data-dir", "DIR", "Where machines keep data (default: /var/tmp)"))
}

type Input = Command.Command.Config.Infer<typeof FLAGS>

const findMisplacedFlag = ({ target, hosts, machines, options, image, patch }: Input) => {
  if (target === "ssh" && hosts.length === 0) return "--target ssh requires --host"
  const flags: ReadonlyArray<readonly [string, unknown, ...targets: Array<string>]> = [
    ["--host", hosts[0], "ssh"],
    ["--machines", machines, "slurm", "kubernetes"],
    ["--option", options[0], "ssh", "slurm", "kubernetes"],
    ["--image", image, "kubernetes"],
    ["--patch", patch, "kubernetes"]
  ]
  const [flag, , ...targets] =
    flags.find(([, value, ...targets]) => value !== undefined && !targets.includes(target)) ?? []
  return flag && `${flag} requires --target ${targets.join(" or ")}`
}

const runBench = Effect.fnUntraced(function* (input: Input) {
  const problem = findMisplacedFlag(input)
  if (problem !== undefined) return yield* new UsageError(problem)
  const { runExperiment } = yield* Effect.tryPromise({
    try: () => import("../bench/harness/run.ts"),
    catch: (error) =>
      new CommandError(
        `${getErrorMessage(error).split("\n")[0]}; run: npm install --save-dev rolldown echarts`
      )
  })
  const { inflight, ratePerSec } = input.overrides
  const given = Object.entries(input.overrides).filter(([, value]) => value !== undefined)
  // Either flag replaces all of the file's loads.
  const loads = (inflight ?? ratePerSec) && { inflight, ratePerSec }
  yield* runExperiment({ ...input, overrides: { ...Object.fromEntries(given), ...loads } })
}, failIfInterrupted)

export const BENCH = Command.make("bench", FLAGS, runBench).pipe(
  withHelp({
    summary: "Measure the protocols of an experiment file, and write a report.",
    details: `Runs every combination of the file's settings with new processes, in interleaved
order. Flags such as --nodes replace the file's values. Writes these files to the output directory:

  report.html    charts and tables with confidence intervals
  plots/         each chart as an SVG file for one column of a paper
  results.csv    one row for each run
  timeline.csv   the throughput over time in each run
  processes.csv  the CPU, memory and bytes of each process in each run
  runs/          each run's result with its settings and machines, its logs and its profiles

A fault's KIND is crash, pause or byzantine. NODES joins IDs and "leader" with "+", or is "f" for
f nodes that include the leader (default: 1). The fault strikes when the measurement begins, or with
@start before the warm-up.

To resume an interrupted experiment, repeat the command. A machine needs only Node.js. This one also
needs the packages rolldown and echarts.`,
    examples: [
      "quorate bench bench.ts",
      "quorate bench bench.ts --target virtual --nodes 4,16,64",
      "quorate bench bench.ts --fault none,crash:leader,crash:f@start",
      "quorate bench bench.ts --target ssh --host ann@one --host ann@two=10.0.0.2",
      "quorate bench bench.ts --target slurm --option=--partition=short",
      "quorate bench bench.ts --target kubernetes --option=--namespace=ann"
    ]
  })
)
