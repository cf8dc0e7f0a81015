/** Tests operator logs, which are printed as plain text or sent to the application's loggers. */
import { assert, describe, it } from "@effect/vitest"
import { Console, Context, Effect, Logger, References } from "effect"
import { vi } from "vitest"
import { makeLogPrinter } from "../../../src/runtime/telemetry/operatorLog.ts"
import { RateLimitedLogger } from "../../../src/runtime/telemetry/rateLimitedLog.ts"
import { makeSessionKey } from "../../../src/wire/messages/laneKey.ts"

const LABELS = { group: "demo", node: 3 }

/** Strips the leading timestamp from a log line. */
const afterTime = (line: string): string => {
  const [, rest] = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z (.*)$/.exec(line)!
  return rest!
}

describe("makeLogPrinter", () => {
  it.effect("prints the time and level, with Info on stdout and other levels on stderr", () =>
    Effect.sync(() => {
      const [out, err]: [Array<string>, Array<string>] = [[], []]
      const console = {
        ...globalThis.console,
        log: (line: string) => out.push(afterTime(line)),
        error: (line: string) => err.push(afterTime(line))
      }
      const print = makeLogPrinter(Context.make(Console.Console, console), LABELS)
      print("Info", "node 3: it listens", { reason: "listening" })
      print("Warn", "node 3: something is wrong", { reason: "protocol_error" })
      print("Error", "node 3: it halts", { reason: "halted" })
      assert.deepStrictEqual(out, ["INFO node 3: it listens"])
      assert.deepStrictEqual(err, ["WARN node 3: something is wrong", "ERROR node 3: it halts"])
    })
  )

  it("prints an exception's stack as indented lines, which cannot pass for log entries", () => {
    const err: Array<string> = []
    const console = { ...globalThis.console, error: (line: string) => err.push(line) }
    const print = makeLogPrinter(Context.make(Console.Console, console), LABELS)
    print("Warn", "it threw", { reason: "handler_threw", thrown: new Error("a\r\nINFO forged") })
    const [first, ...stack] = err[0]!.split("\n")
    assert.strictEqual(afterTime(first!), "WARN it threw")
    assert.deepStrictEqual(stack.slice(0, 2), ["  Error: a", "  INFO forged"])
    assert.match(stack[2]!, /^ +at .*operatorLog\.test\.ts/)
  })

  it.effect("drops lines while more than 1 MiB of output is buffered", () =>
    Effect.sync(() => {
      const err: Array<string> = []
      const console = { ...globalThis.console, error: (line: string) => err.push(afterTime(line)) }
      const print = makeLogPrinter(Context.make(Console.Console, console), LABELS)
      const waiting = vi.spyOn(process.stderr, "writableLength", "get")
      for (const chars of [1_000_000, 2_000_000, 0]) {
        waiting.mockReturnValue(chars)
        print("Warn", `${chars} characters wait`, { reason: "protocol_error" })
      }
      waiting.mockRestore()
      assert.deepStrictEqual(err, ["WARN 1000000 characters wait", "WARN 0 characters wait"])
    })
  )

  it.effect("sends annotated entries to the application's custom loggers", () =>
    Effect.sync(() => {
      const entries: Array<object> = []
      const logger = Logger.make<unknown, void>(({ message, logLevel, fiber }) => {
        const annotations = fiber.getRef(References.CurrentLogAnnotations)
        entries.push({ message, logLevel, ...annotations })
      })
      const print = makeLogPrinter(Context.make(Logger.CurrentLoggers, new Set([logger])), LABELS)
      const reporter = new RateLimitedLogger(
        (line, about) => print("Warn", line, about),
        () => 1_000
      )
      const session = makeSessionKey(0x0102, new Uint8Array(16).fill(0xab))
      reporter.report("equivocation", "node 2 sent two values", {
        peer: 2,
        lane: session,
        index: 7
      })
      reporter.log("link refused", { reason: "wrong_group", remote: "127.0.0.1:50000" })
      const call = `000000000102${"ab".repeat(16)}/7`
      assert.deepStrictEqual(entries, [
        {
          message: ["equivocation: node 2 sent two values"],
          logLevel: "Warn",
          ...LABELS,
          reason: "equivocation",
          peer: 2,
          call
        },
        {
          message: ["link refused"],
          logLevel: "Warn",
          ...LABELS,
          reason: "wrong_group",
          remote: "127.0.0.1:50000"
        }
      ])
    })
  )
})
