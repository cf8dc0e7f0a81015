/**
 * The output directory of an experiment. Each run has a directory with its logs and its result. A
 * result is written atomically and last, so any run without one is repeated.
 */
import { createHash } from "node:crypto"
import {
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { join } from "node:path"
import type { LoadResult } from "../../src/telemetry/loadGenerator.ts"
import type { MachineInfo } from "./connection.ts"
import { toJson } from "./host/rpc.ts"
import { formatPoint, type Run } from "./plan.ts"
import type { Timeline } from "./timeline.ts"

/** A number is absent or NaN if it is unknown, such as CPU time in virtual time. */
export interface ProcessResult {
  readonly process: string
  readonly machine?: string
  /** The share of one core, in user and system mode. */
  readonly cpuPercent?: number
  readonly userPercent?: number
  /** The resident set size at the end of the measurement. */
  readonly rssMiB?: number
  readonly bytesPerOp: number
}

export interface Measured extends Omit<LoadResult, "completions">, Timeline {
  /** The CPU time of the nodes and the generators. */
  readonly cpuUsPerOp?: number
  readonly userUsPerOp?: number
  readonly nodesUsPerOp?: number
  /** The mean over the nodes. */
  readonly rssMiB?: number
  readonly bytesPerOp: number
  readonly busiestBytesPerOp: number
  readonly messagesPerOp: number
  /** The mean size of the decisions that contain calls. */
  readonly callsPerDecision: number
  readonly processes: ReadonlyArray<ProcessResult>
  /** The reasons to distrust this result. */
  readonly warnings: ReadonlyArray<string>
}

/** What all results in a directory have in common. */
export interface Setup {
  readonly target: string
  readonly bundle: string
  readonly settings: object
}

export interface Result extends Run, Measured, Setup {
  /** The fault model and the other settings of a Quorate group. */
  readonly group?: string | undefined
  readonly machines: ReadonlyArray<MachineInfo>
  /** The end of the run, in ISO 8601 format. */
  readonly time: string
}

const hash = (text: string): string => createHash("sha256").update(text).digest("hex").slice(0, 8)

/** Equal setups have the same directory, so an interrupted command resumes by default. */
export const getDefaultDirectory = (name: string, setup: Setup): string =>
  join("bench-results", `${name}-${setup.target}-${hash(JSON.stringify(setup))}`)

const writeAtomically = (file: string, text: string): void => {
  writeFileSync(`${file}.tmp`, text, { flush: true })
  renameSync(`${file}.tmp`, file)
}

export class ResultStore {
  readonly directory: string

  /** @throws if the directory has the results of another setup, which must not be mixed in */
  constructor(directory: string, setup: Setup) {
    this.directory = directory
    const [file, text] = [join(directory, "setup.json"), `${JSON.stringify(setup, undefined, 2)}\n`]
    const hasResults = globSync("runs/*/result.json", { cwd: directory }).length > 0
    if (hasResults && existsSync(file) && readFileSync(file, "utf8") !== text)
      throw new Error(
        `${directory} has results of other code or settings; delete it, or choose another --out`
      )
    mkdirSync(directory, { recursive: true })
    writeAtomically(file, text)
  }

  getRunDirectory(run: Run): string {
    const name = `${formatPoint(run)}, run ${run.repetition}`.replaceAll(/,? /g, "-")
    // The hash separates names that differ only in case or in characters that are replaced.
    return join(this.directory, "runs", `${name.replaceAll(/[^\w.-]/g, "_")}-${hash(name)}`)
  }

  /** Empties a run's directory, and returns a function that writes a file there. */
  begin(run: Run): (name: string, text: string) => void {
    const directory = this.getRunDirectory(run)
    rmSync(directory, { recursive: true, force: true })
    mkdirSync(directory, { recursive: true })
    return (name, text) => writeFileSync(join(directory, name), text)
  }

  save(result: Result): void {
    const file = join(this.getRunDirectory(result), "result.json")
    writeAtomically(file, `${toJson(result, 2)}\n`)
  }

  load(run: Run): Result | undefined {
    const file = join(this.getRunDirectory(run), "result.json")
    if (!existsSync(file)) return undefined
    // JSON has no NaN.
    return JSON.parse(readFileSync(file, "utf8"), (_, value) => value ?? Number.NaN)
  }
}

const RUN_COLUMNS = [
  ...["system", "nodes", "inflight", "ratePerSec", "clients", "payloadBytes", "fault", "site"],
  "repetition"
]
const RESULT_COLUMNS = [
  ...["offeredPerSec", "opsPerSec", "operations", "errors", "unfinished"],
  ...["longestGapMs", "recoveryMs"],
  ...["meanUs", "p50Us", "p99Us", "p999Us", "maxUs", "cpuUsPerOp", "userUsPerOp", "nodesUsPerOp"],
  ...["rssMiB", "bytesPerOp", "busiestBytesPerOp", "messagesPerOp", "callsPerDecision"],
  ...["warnings", "batchMax", "deadlineMs", "timeoutMs"],
  ...["group", "target", "seconds", "warmupSeconds", "bundle", "machines", "time"]
]
const PROCESS_COLUMNS = ["process", "machine", "cpuPercent", "userPercent", "rssMiB", "bytesPerOp"]

/** Formats RFC 4180, with an empty cell for an unknown value. */
const formatCsv = (columns: ReadonlyArray<string>, rows: ReadonlyArray<object>): string => {
  const formatCell = (value: unknown): string => {
    if (typeof value === "number") return Number.isNaN(value) ? "" : `${+value.toFixed(3)}`
    const text = [value ?? []].flat().join("; ")
    return /[",\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
  }
  const cells = rows.map((row) => columns.map((it) => formatCell(Reflect.get(row, it))))
  return [columns, ...cells].map((line) => `${line.join()}\n`).join("")
}

export const formatMachine = ({ cores, cpu, node, storage }: MachineInfo): string =>
  `${cores} × ${cpu}, Node.js ${node}, data ${storage === "disk" ? "on disk" : "in memory"}`

export const formatResultsCsv = (results: ReadonlyArray<Result>): string =>
  formatCsv(
    [...RUN_COLUMNS, ...RESULT_COLUMNS],
    results.map((it) => ({
      ...it.settings,
      ...it,
      machines: [...new Set(it.machines.map(formatMachine))]
    }))
  )

export const formatProcessesCsv = (results: ReadonlyArray<Result>): string =>
  formatCsv(
    [...RUN_COLUMNS, ...PROCESS_COLUMNS],
    results.flatMap((result) => {
      const run = Object.fromEntries(RUN_COLUMNS.map((it) => [it, Reflect.get(result, it)]))
      return result.processes.map((process) => ({ ...run, ...process }))
    })
  )

export const formatTimelineCsv = (results: ReadonlyArray<Result>): string =>
  formatCsv(
    [...RUN_COLUMNS, "second", "opsPerSec"],
    results.flatMap((run) =>
      run.timeline.map(([second, opsPerSec]) => ({ ...run, second, opsPerSec }))
    )
  )
