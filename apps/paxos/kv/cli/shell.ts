/** A shell that executes one store command per line. On a terminal, it is interactive. */
import { createInterface, type Interface } from "node:readline"
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { CommandLine } from "#internal/platform-node"
import { CommandError, ReportedError } from "../../../cli/shared/errors.ts"
import { withHelp } from "../../../cli/shared/help.ts"
import { runArgs } from "../../../cli/shared/run.ts"
import { OUTPUT_FLAGS, splitArgs } from "./encoding.ts"
import { GET_LINE, RANGE } from "./readCommands.ts"
import { STATUS } from "./status.ts"
import type { Tracer } from "./trace.ts"
import { CAS, DEL, PUT, TXN } from "./writeCommands.ts"

/** An input of lines, and the output for the prompt. */
export interface Terminal {
  readonly input: NodeJS.ReadableStream
  readonly output: NodeJS.WritableStream
  /** True for a terminal: the shell has a prompt, `help` and `quit`. */
  readonly interactive: boolean
}

/** What `quorate-kv demo` adds to the shell. */
export interface Demo {
  readonly tracer: Tracer
  /** Printed after the greeting on a terminal. */
  readonly suggestions: string
}

const GREETING = 'Quorate key-value shell. Type "help" to list the commands or "quit" to exit.'

const STORE_COMMANDS = [GET_LINE, PUT, DEL, CAS, TXN, RANGE, STATUS]

const listCommands = (demo: Demo | undefined) => [
  ...STORE_COMMANDS,
  ...(demo ? [demo.tracer.command] : [])
]

const makeShellCommand = (demo: Demo | undefined) =>
  Command.make("quorate-kv").pipe(
    withHelp({
      summary: "Read and write the replicated key-value store.",
      details: 'Enter one command per line, without a program name. Add "--help" for its options.',
      examples: ["put greeting hello", "get --help"]
    }),
    Command.withSubcommands(listCommands(demo)),
    Command.withGlobalFlags(OUTPUT_FLAGS)
  )

/** Executes lines until the input ends or `quit` is entered, and then fails if any line failed. */
export const runShell = ({ input, output, interactive }: Terminal, demo?: Demo) =>
  Effect.gen(function* () {
    const command = makeShellCommand(demo)
    const names: ReadonlyArray<string> = listCommands(demo).map(({ name }) => name)
    const summary = new LatencySummary()
    let number = 0
    const prompt = interactive ? makePrompt(input, output) : undefined
    const nextLine = yield* CommandLine.readLines(
      prompt === undefined ? CommandLine.makeLineSource(input) : toLineSource(prompt)
    )

    const execute = Effect.fnUntraced(function* (line: string) {
      const words = line.trim() === "help" ? ["--help"] : yield* splitArgs(line)
      if (words.length === 0) return
      // The parser's own error would suggest that `quorate-kv` itself lacks the command.
      if (!words[0]!.startsWith("-") && !names.includes(words[0]!)) {
        const expected = `expected one of ${names.join(", ")}`
        return yield* new CommandError(`unknown command "${words[0]}": ${expected}`)
      }
      demo?.tracer.begin(line)
      const start = performance.now()
      yield* runArgs(command, words).pipe(Effect.catchTag("ReportedError", () => Effect.void))
      if (words[0] !== "trace" && !words.includes("--help"))
        summary.add(words[0]!, performance.now() - start)
    })

    if (interactive) yield* Console.log(demo ? `${GREETING}\n${demo.suggestions}` : GREETING)
    for (;;) {
      prompt?.prompt()
      const line = yield* nextLine
      number++
      if (line === undefined || (interactive && line.trim() === "quit")) break
      yield* execute(line).pipe(
        Effect.catch((error) => {
          summary.failures++
          // An interactive user does not need the line number.
          return Console.log(`error: ${error.message}${interactive ? "" : ` (line ${number})`}`)
        })
      )
    }
    yield* Console.error(summary.lines().join("\n"))
    if (summary.failures > 0) yield* new ReportedError()
  }).pipe(Effect.scoped)

/** The shell on standard input and output. */
export const stdioShell = (demo?: Demo) =>
  runShell(
    { input: process.stdin, output: process.stdout, interactive: process.stdin.isTTY === true },
    demo
  )

export const SHELL = Command.make("shell", {}, () => stdioShell()).pipe(
  withHelp({
    summary: "Execute commands from standard input, interactively on a terminal.",
    examples: ["quorate-kv shell", "quorate-kv shell < commands.txt"]
  })
)

const makePrompt = (input: NodeJS.ReadableStream, output: NodeJS.WritableStream): Interface => {
  const lines = createInterface({ input, output, prompt: "> " })
  // In raw mode, the terminal does not raise SIGINT for Ctrl-C, so raise it here.
  lines.on("SIGINT", () => {
    output.write("\n")
    process.kill(process.pid, "SIGINT")
  })
  return lines
}

const toLineSource = (lines: Interface): CommandLine.LineSource => ({
  listen: (line, end) => {
    lines.on("line", line)
    lines.once("close", end)
  },
  pause: () => {},
  resume: () => {},
  close: () => lines.close()
})

/** Collects latencies by command and formats them as a table. */
class LatencySummary {
  private readonly samplesMs = new Map<string, Array<number>>()
  /** Lines that could not be read or executed. */
  failures = 0

  add(kind: string, ms: number): void {
    const samples = this.samplesMs.get(kind)
    if (samples === undefined) this.samplesMs.set(kind, [ms])
    else samples.push(ms)
  }

  /** Returns a row of latencies for each command, and a row that counts the failed lines. */
  lines(): ReadonlyArray<string> {
    if (this.samplesMs.size === 0 && this.failures === 0) return ["no commands were executed"]
    const head = "command  count     min  median     p99     max  (ms)"
    const rows = [...this.samplesMs].map(([kind, samples]) => {
      const sorted = samples.toSorted((a, b) => a - b)
      const at = (part: number): string => {
        const rank = Math.min(sorted.length - 1, Math.floor(part * sorted.length))
        return sorted[rank]!.toFixed(1).padStart(8)
      }
      const count = String(sorted.length).padStart(7)
      return `${kind.padEnd(7)}${count}${at(0)}${at(0.5)}${at(0.99)}${at(1)}`
    })
    if (this.failures > 0) rows.push(`${"failed".padEnd(7)}${String(this.failures).padStart(7)}`)
    return [head, ...rows]
  }
}
