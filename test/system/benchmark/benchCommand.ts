/** Runs `quorate bench` as a process, and checks what every target must guarantee. */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { globSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, onTestFinished } from "vitest"
import type { Result } from "../../../bench/harness/results.ts"
import { ROOT } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"

/** The experiment of a new project, which every target runs. */
export const TEMPLATE = "apps/reliable-broadcast/bench.ts"
export const SHORT = ["--repetitions=1", "--warmup=0.2", "--seconds=0.6"]

export const POLL_MS = 200

export const makeFolder = (): string => {
  const folder = mkdtempSync(join(tmpdir(), "bench-test-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}

/** @param prefix a command that runs the rest of its arguments on the engine's head node */
export const startBench = (
  args: ReadonlyArray<string>,
  { out = makeFolder(), prefix = [] as ReadonlyArray<string>, env = process.env } = {}
) => {
  const command = [process.execPath, "--conditions=quorate-source", "cli/main.ts", "bench"]
  const [program, ...rest] = [...prefix, ...command, ...args, `--out=${out}`]
  const child = spawn(program!, rest, { cwd: ROOT, env })
  onTestFinished(() => void child.kill("SIGKILL"))
  const output = { stdout: "", stderr: "" }
  for (const name of ["stdout", "stderr"] as const)
    child[name].on("data", (text) => (output[name] += text))
  return {
    child,
    out,
    ended: once(child, "exit").then(async ([code]) => {
      if (child.signalCode === null && !child.stderr.closed) await once(child, "close")
      return { code, ...output }
    }),
    read: (file: string) => readFileSync(join(out, file), "utf8"),
    /** Returns the finished runs, from the earliest. */
    listResults: (): ReadonlyArray<Result> =>
      globSync(join(out, "runs/*/result.json"))
        .map((file) => JSON.parse(readFileSync(file, "utf8")))
        .sort((a, b) => a.time.localeCompare(b.time)),
    waitFor: async (text: string) => {
      await eventually(() => output.stderr.includes(text) || child.exitCode !== null, POLL_MS)
      expect(output.stderr).toContain(text)
    }
  }
}

/** Runs the command to its end, and expects it to succeed. */
export const runBench = async (...args: Parameters<typeof startBench>) => {
  const bench = startBench(...args)
  const ended = await bench.ended
  expect(ended.code, ended.stderr).toBe(0)
  return { ...bench, ...ended, results: bench.listResults() }
}

/** Lists the agents and workers that use a data directory, in any namespace. */
export const listProcesses = (dataDir: string) =>
  readdirSync("/proc").flatMap((pid) => {
    try {
      const args = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").slice(1, -1)
      const isAgent = args[0] === "--eval" && args.at(-1) === dataDir
      if (!isAgent && !args[0]?.startsWith(dataDir)) return []
      return { pid: Number(pid), role: isAgent ? "agent" : args[1]! }
    } catch {
      return []
    }
  })

export interface Target {
  readonly args: ReadonlyArray<string>
  readonly prefix?: ReadonlyArray<string>
  readonly env?: NodeJS.ProcessEnv
  readonly machines: number
  /** The value of `--data-dir`, which no other test uses. */
  readonly dataDir: string
  /** Lists whatever is left in the engine or on the disks. */
  readonly listLeftovers: () => Promise<string>
  /** Ends one machine, if its processes may not be visible here. */
  readonly loseHost?: () => Promise<unknown>
}

/** Takes an experiment through a lost host, a killed and an interrupted command, and to its end. */
export const checkTarget = async (target: Target): Promise<void> => {
  const { dataDir, machines, prefix = [], env = process.env } = target
  const options = { out: makeFolder(), prefix, env }
  const settings = ["--nodes=4", "--inflight=4", ...SHORT.slice(1), `--data-dir=${dataDir}`]
  const start = (repetitions: number) =>
    startBench([TEMPLATE, ...target.args, ...settings, `--repetitions=${repetitions}`], options)
  const listLeftovers = async () => [await target.listLeftovers(), ...listProcesses(dataDir)]
  const waitUntilClean = () =>
    eventually(async () => expect(await listLeftovers()).toEqual([""]), POLL_MS)
  const waitForNodes = (bench: ReturnType<typeof start>) =>
    target.loseHost
      ? bench.waitFor("/1000]")
      : eventually(() => listProcesses(dataDir).some(({ role }) => role === "node-4"), POLL_MS)

  const failing = start(1_000)
  await failing.waitFor("[1/1000]")
  await waitForNodes(failing)
  if (target.loseHost) await target.loseHost()
  else process.kill(listProcesses(dataDir).find(({ role }) => role === "agent")!.pid, "SIGKILL")
  const failed = await failing.ended
  expect(failed.code).toBe(1)
  expect(failed.stderr).toMatch(/lost host \S+/)
  expect(failed.stdout).toMatch(/\d+ of 1000 runs are finished; repeat the command to resume/)
  const [first] = failing.listResults()
  await waitUntilClean()

  for (const signal of ["SIGKILL", "SIGINT"] as const) {
    const stopped = start(1_000)
    await waitForNodes(stopped)
    stopped.child.kill(signal)
    const { code } = await stopped.ended
    if (signal === "SIGKILL") await waitUntilClean()
    else expect([code, await listLeftovers()]).toEqual([130, [""]])
  }

  const finishing = start(failing.listResults().length + 1)
  const { code, stderr } = await finishing.ended
  expect([code, await listLeftovers()], stderr).toEqual([0, [""]])
  const results = finishing.listResults()
  expect(results[0]).toEqual(first)
  const last = results.at(-1)!
  expect(last).toMatchObject({
    errors: 0,
    unfinished: 0,
    bundle: expect.stringMatching(/^\w{64}$/)
  })
  expect(last.machines).toHaveLength(machines)
  const generators = last.processes.filter(({ process }) => process.startsWith("generator"))
  expect(new Set(generators.map(({ machine }) => machine)).size).toBe(machines)
  expect(finishing.read("report.html")).toContain("<svg")
  expect(globSync(join(options.out, "runs/*-run-1-*/node-?.log"))).toHaveLength(4)
}
