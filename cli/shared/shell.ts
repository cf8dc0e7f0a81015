/** A shell that executes one subcommand per line. On a terminal, it is interactive. */
import { createInterface } from "node:readline"
import type { Readable } from "node:stream"
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { CommandError, ReportedError } from "./errors.ts"
import { withHelp } from "./help.ts"
import { parseWords } from "./quoting.ts"
import { runArgs } from "./run.ts"

/** An input of lines, and the output for the prompt. */
export interface Terminal {
  readonly input: Readable
  readonly output: NodeJS.WritableStream
  /** True for a terminal: the shell has a greeting, a prompt and `quit`. */
  readonly interactive: boolean
}

interface ShellOptions {
  /** The shell's name in the greeting. */
  readonly title: string
  /** Printed after the greeting. */
  readonly suggestions?: string | undefined
  /** Tells the user how to enter data that is not valid UTF-8. */
  readonly binaryHint?: string
  /** Called with each line before it executes. */
  readonly onLine?: (line: string) => void
  /** The subcommands that the latency summary omits. */
  readonly untimed?: ReadonlyArray<string>
  /** Defaults to standard input and output. */
  readonly terminal?: Terminal | undefined
}

/** Creates the command whose subcommands a shell accepts. */
export const makeShellRoot = (program: string, summary: string, example: string) =>
  Command.make(program).pipe(
    withHelp({
      summary,
      details: 'Enter one command per line, without a program name. Add "--help" for its options.',
      examples: [example]
    })
  )

export const withShellHelp = (program: string) =>
  withHelp({
    summary: "Execute commands from standard input, interactively on a terminal.",
    examples: [`${program} shell`, `${program} shell < commands.txt`]
  })

/** Executes lines until the input ends or `quit` is entered, and then fails if any line failed. */
export const runShell = <Name extends string, Input, Context, E extends Error, R>(
  root: Command.Command<Name, Input, Context, E, R>,
  { title, suggestions, binaryHint, onLine, untimed = [], terminal = getStdio() }: ShellOptions
) =>
  Effect.gen(function* () {
    const { interactive } = terminal
    const names = root.subcommands.flatMap(({ commands }) => commands.map(({ name }) => name))
    const summary = new LatencySummary()

    const execute = Effect.fnUntraced(function* (line: string) {
      const words = line.trim() === "help" ? ["--help"] : yield* parseWords(line, binaryHint)
      const [name] = words
      if (name === undefined) return
      // The parser's own error would suggest that the program itself lacks the command.
      if (!name.startsWith("-") && !names.includes(name)) {
        const expected = `expected one of ${names.join(", ")}`
        return yield* new CommandError(`unknown command "${name}": ${expected}`)
      }
      onLine?.(line)
      const start = performance.now()
      yield* runArgs(root, words).pipe(
        Effect.catch((error) => (error instanceof ReportedError ? Effect.void : Effect.fail(error)))
      )
      if (!untimed.includes(name) && !words.includes("--help"))
        summary.add(name, performance.now() - start)
    })

    if (interactive) {
      yield* Console.log(`${title}. Type "help" to list the commands or "quit" to exit.`)
      if (suggestions !== undefined) yield* Console.log(suggestions)
    }
    const nextLine = yield* interactive ? openPrompt(terminal) : openPipe(terminal)
    for (let number = 1; ; number++) {
      const { done, value: line } = yield* Effect.tryPromise({
        try: nextLine,
        catch: (error) => new CommandError(`failed to read the input: ${(error as Error).message}`)
      })
      if (done || (interactive && line.trim() === "quit")) break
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

const getStdio = (): Terminal => ({
  input: process.stdin,
  output: process.stdout,
  interactive: process.stdin.isTTY === true
})

type NextLine = () => Promise<IteratorResult<string>>

const openPrompt = Effect.fnUntraced(function* ({ input, output }: Terminal) {
  const prompt = createInterface({ input, output, prompt: "> " })
  yield* Effect.addFinalizer(() => Effect.sync(() => prompt.close()))
  let isOpen = true
  prompt.once("close", () => void (isOpen = false))
  // In raw mode, the terminal does not raise SIGINT for Ctrl-C, so raise it here.
  prompt.on("SIGINT", () => {
    output.write("\n")
    process.kill(process.pid, "SIGINT")
  })
  const lines = prompt[Symbol.asyncIterator]()
  const nextLine: NextLine = () => {
    // Lines that were typed ahead can outlast the input.
    if (isOpen) prompt.prompt()
    return lines.next()
  }
  return nextLine
})

const openPipe = Effect.fnUntraced(function* ({ input }: Terminal) {
  yield* Effect.addFinalizer(() => Effect.sync(() => input.destroy()))
  const lines = splitLines(input)
  const nextLine: NextLine = () => lines.next()
  return nextLine
})

/**
 * The length at which a line is truncated to bound memory. A truncated line still exceeds the
 * maximum message size, so it is rejected rather than silently shortened.
 */
const LINE_CHARS_MAX = 2_097_152

/**
 * Splits a stream only at "\n", unlike `readline`, because a value may contain any other character.
 * A leading byte order mark is stripped.
 */
async function* splitLines(input: Readable): AsyncGenerator<string> {
  const decoder = new TextDecoder()
  let rest = ""
  for await (const chunk of input) {
    const [first, ...others] = decoder.decode(chunk, { stream: true }).split("\n")
    rest = (rest + first!).slice(0, LINE_CHARS_MAX)
    for (const part of others) {
      yield rest
      rest = part
    }
  }
  rest += decoder.decode()
  if (rest !== "") yield rest
}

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
    const head = "command   count     min  median     p99     max  (ms)"
    const rows = [...this.samplesMs].map(([kind, samples]) => {
      const sorted = samples.toSorted((a, b) => a - b)
      const at = (part: number): string => {
        const rank = Math.min(sorted.length - 1, Math.floor(part * sorted.length))
        return sorted[rank]!.toFixed(1).padStart(8)
      }
      const count = String(sorted.length).padStart(7)
      return `${kind.padEnd(8)}${count}${at(0)}${at(0.5)}${at(0.99)}${at(1)}`
    })
    if (this.failures > 0) rows.push(`${"failed".padEnd(8)}${String(this.failures).padStart(7)}`)
    return [head, ...rows]
  }
}
