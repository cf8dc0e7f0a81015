/**
 * `npm run nemesis -- SCENARIO`: runs real processes under injected faults. The name comes from
 * Jepsen, where the nemesis is the process that injects faults.
 *
 * The simulator replaces sockets, disks and clocks, so it cannot find bugs in how nodes use the
 * real ones. Each scenario therefore starts nodes as child processes, runs clients against them
 * while faults occur, and then checks what the clients observed. See core/run.ts for the lifecycle.
 */
import { enterOwnNetwork } from "../../tools/lib/machines.ts"
import { makeUsage } from "../../tools/lib/options.ts"
import { flag, formatOptions, integer, parseOptions } from "./core/options.ts"
import { Run, type Scenario } from "./core/run.ts"

/** Scenarios are loaded on demand, because each one imports the protocol that it tests. */
const SCENARIOS: { readonly [name: string]: () => Promise<Scenario<any>> } = {
  kv: async () => (await import("./kv/scenario.ts")).kv,
  cluster: async () => (await import("./cluster/scenario.ts")).cluster,
  pbft: async () => (await import("./byzantine/scenario.ts")).pbft,
  hetpaxos: async () => (await import("./byzantine/scenario.ts")).hetpaxos,
  exhaustion: async () => (await import("./exhaustion/scenario.ts")).exhaustion,
  soak: async () => (await import("./soak/scenario.ts")).soak,
  operations: async () => (await import("./operations/scenario.ts")).operations
}

const COMMON_OPTIONS = {
  seed: integer("Seed for the faults and the workload", 1, [1, 1_000_000]),
  json: flag("Print the report as JSON"),
  help: flag("Show this help")
}

const EXIT_CODES = "Exit code: 0 if all checks passed, 1 if the run failed, 2 for invalid options."

const formatHelp = async (): Promise<string> => {
  const rows = Object.entries(SCENARIOS).map(
    async ([name, load]) => `  ${name.padEnd(12)}${(await load()).summary}`
  )
  return `Usage: npm run nemesis -- SCENARIO [options]

Run real processes under injected faults, and check what their clients observe.

Scenarios:
${(await Promise.all(rows)).join("\n")}

Options (each scenario has more; see SCENARIO --help):
${formatOptions(COMMON_OPTIONS)}

Examples:
  npm run nemesis -- kv --help
  npm run nemesis -- pbft --seconds 60 --fault kill-leader

${EXIT_CODES}`
}

const main = async ([name, ...args]: ReadonlyArray<string>): Promise<number> => {
  if (name === undefined || name === "--help") {
    console.log(await formatHelp())
    return 0
  }
  const usage = makeUsage("nemesis")
  if (!Object.hasOwn(SCENARIOS, name))
    usage(`unknown scenario "${name}": expected one of ${Object.keys(SCENARIOS).join(", ")}`)
  const scenario = await SCENARIOS[name]!()
  const specs: typeof COMMON_OPTIONS = { ...scenario.options, ...COMMON_OPTIONS }
  const options = parseOptions(specs, args, usage)
  if (options.help) {
    console.log(`Usage: npm run nemesis -- ${name} [options]\n\n${scenario.summary}.\n`)
    console.log(`Options:\n${formatOptions(specs)}\n`)
    console.log(`Example:\n  npm run nemesis -- ${name} --seed 7 --json\n\n${EXIT_CODES}`)
    return 0
  }

  if (scenario.needsOwnNetwork) enterOwnNetwork()
  const run = new Run(options.seed)
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => run.fail(signal))
  const passed = await run.execute(() => scenario.run(run, options))
  console.log(options.json ? JSON.stringify(run.report) : run.report.format())
  if (!passed) console.error(`nemesis: run failed; the logs and data directories are in ${run.dir}`)
  return passed ? 0 : 1
}

const exitCode = await main(process.argv.slice(2))
// Exit explicitly once the output is flushed. After a failure, the timers of an abandoned fault or
// client could otherwise keep the process alive.
process.stdout.write("", () => process.exit(exitCode))
