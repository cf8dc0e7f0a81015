/** `npm run bench -- NAME`: runs a benchmark and prints its result. */
import { appendFileSync, existsSync, mkdirSync, readFileSync } from "node:fs"
import { runCluster } from "./harness/cluster.ts"
import { type Command, formatHelp, readCommands, UsageError } from "./harness/options.ts"
import {
  computeMedians,
  computeRatio,
  formatComparisonRow,
  formatIntervalNote,
  formatRatio,
  formatResults,
  getMachineInfo,
  type Result,
  ROW_TITLES,
  toResult
} from "./harness/report.ts"
import type { Measurement, Points } from "./harness/types.ts"

/** Aborts on Ctrl-C, which stops the workers and deletes the run's directory. */
const interrupt = new AbortController()
process.once("SIGINT", () => interrupt.abort(new Error("interrupted")))

const machineInfo = getMachineInfo()

const print = (text: string): void => void process.stdout.write(`${text}\n`)

type Run = Command["runs"][number]

const measure = async (
  { bench, points }: Run,
  { profileFolder }: Command
): Promise<ReadonlyArray<Result>> => {
  interrupt.signal.throwIfAborted()
  const measured: Array<Measurement> = []
  // A point is one combination of settings, such as one value of `--inflight 1,16,64`. Some
  // benchmarks measure all points in one invocation, and others only the first.
  while (measured.length < points.length) {
    const remaining: Points = [points[measured.length]!, ...points.slice(measured.length + 1)]
    const pending =
      bench.kind === "local"
        ? bench.run(...remaining)
        : remaining[0].isVirtual
          ? bench.virtual!(remaining[0])
          : runCluster(bench, remaining, { profileFolder, signal: interrupt.signal })
    measured.push(...[await pending].flat())
  }
  return measured.map((measurement, i) => toResult(points[i]!, measurement))
}

/** Measures a run, unless the `--keep` file already contains its results. */
const measureOnce = async (
  run: Run,
  round: number,
  command: Command
): Promise<ReadonlyArray<Result>> => {
  const { resultsFile } = command
  if (resultsFile === undefined) return measure(run, command)
  const key = JSON.stringify([machineInfo, run.points, round])
  const lines = existsSync(resultsFile)
    ? readFileSync(resultsFile, "utf8").trimEnd().split("\n")
    : []
  const saved = lines.map((line) => JSON.parse(line)).find((line) => line.key === key)
  if (saved !== undefined) return saved.results
  const results = await measure(run, command)
  appendFileSync(resultsFile, `${JSON.stringify({ key, results })}\n`)
  return results
}

/** Runs all rounds and returns the results, indexed by point, benchmark and round. */
const measureAll = async (command: Command) => {
  const { runs, rounds, json } = command
  const results = runs[0]!.points.map(() => runs.map((): Array<Result> => []))
  for (let round = 1; round <= rounds; round++) {
    const order = [...runs.entries()]
    // Alternate the order, so that carry-over effects do not favor any one benchmark.
    for (const [i, run] of round % 2 === 1 ? order : order.toReversed()) {
      const { points, bench } = run
      const progress = rounds > 1 ? `${round}/${rounds} ` : ""
      if (!json) process.stderr.write(`${progress}${points[0].bench}: ${bench.description}\n`)
      for (const [point, result] of (await measureOnce(run, round, command)).entries()) {
        if (json) print(JSON.stringify(result))
        results[point]![i]!.push(result)
      }
    }
  }
  return results
}

/**
 * Runs a command, prints its results, and returns the number of failed operations.
 * @param isTable whether the command produces rows of the `baselines` table
 */
const run = async (command: Command, isTable: boolean): Promise<number> => {
  const { compare, json, profileFolder } = command
  if (profileFolder !== undefined) mkdirSync(profileFolder, { recursive: true })
  const points = await measureAll(command)
  if (!compare && !json) print(formatResults(points.flat(2)))
  for (const results of compare ? points : []) {
    const ratios = results.slice(1).map((other) => computeRatio(results[0]!, other))
    const medians = results.map(computeMedians)
    if (json) for (const ratio of ratios) print(JSON.stringify(ratio))
    else if (isTable) print(formatComparisonRow(medians, ratios[0]!))
    else print([formatResults(medians), ...ratios.map(formatRatio)].join("\n"))
  }
  return points.flat(2).reduce((sum, result) => sum + result.errors, 0)
}

const main = async (): Promise<number> => {
  try {
    const commands = await readCommands(process.argv.slice(2))
    if (commands.length === 0) {
      process.stdout.write(await formatHelp())
      return 0
    }
    const isTable = commands.length > 1
    if (!commands[0]!.json) {
      process.stderr.write(`${machineInfo.machine}, commit ${machineInfo.commit}\n`)
      if (isTable) print(ROW_TITLES)
    }
    let errors = 0
    for (const command of commands) errors += await run(command, isTable)
    const [{ rounds, json }] = commands as [Command]
    if (rounds > 1 && !json) print(formatIntervalNote(rounds))
    if (errors > 0) process.stderr.write(`bench: ${errors} operations failed\n`)
    return errors > 0 ? 1 : 0
  } catch (error) {
    const text = error instanceof Error ? error.message : String(error)
    const isUsageError = error instanceof UsageError
    const hint = isUsageError ? "; run with --help for usage" : ""
    process.stderr.write(`bench: ${text}${hint}\n`)
    return isUsageError ? 2 : 1
  }
}

process.exitCode = await main()
